package tenure

import (
	"bytes"
	"context"
	"iter"
	"sync/atomic"
	"time"
)

const (
	contactAfterResponse = 12 * time.Second
	contactAfterFailure  = 5 * time.Second
	// readGrace is the time for the responses that have arrived while the program was busy, before contact is lost.
	readGrace = 100 * time.Millisecond
)

// contact has the time until which a watch counts as current.
type contact struct {
	lostAt atomic.Int64
	// givesUp is set if the watch need not outlast an outage.
	givesUp bool
}

func newContact(at time.Duration) *contact {
	c := new(contact)
	c.heard(at, false, false)
	return c
}

func (c *contact) left(at time.Duration) time.Duration { return time.Duration(c.lostAt.Load()) - at }

func (c *contact) failed(at time.Duration) {
	c.lostAt.Store(min(c.lostAt.Load(), int64(at+contactAfterFailure)))
}

// heard notes a response. One that comes before the missed changes keeps contact, but does not restore it.
func (c *contact) heard(at time.Duration, isStale, isBehind bool) {
	if isStale {
		c.failed(at)
	} else if c.left(at) > 0 || !isBehind {
		c.lostAt.Store(int64(at + contactAfterResponse))
	}
}

// WatchState is an update, and whether the watch has contact with a quorum.
type WatchState struct {
	Update
	Current bool
}

// LeaderState is the last known elected leader, and whether the observer has contact with a quorum.
type LeaderState struct {
	Leader
	Current bool
}

// WatchStates is like [Client.Watch], but outlasts any outage, and also yields a state when contact is lost. That state
// has no events.
func (c *Client) WatchStates(ctx context.Context, options WatchOptions) iter.Seq2[WatchState, error] {
	return func(yield func(WatchState, error) bool) {
		for state, err := range c.watchStates(ctx, options, newContact(now())) {
			if !yield(WatchState{state.Update, state.Current}, err) {
				return
			}
		}
	}
}

type wireState struct {
	wireUpdate
	Current bool
}

func (c *Client) watchStates(ctx context.Context, options WatchOptions, contact *contact) iter.Seq2[wireState, error] {
	type result struct {
		state wireState
		err   error
	}
	return func(yield func(wireState, error) bool) {
		ctx, cancel := context.WithCancel(ctx)
		defer cancel()
		results, ended := make(chan result), make(chan struct{})
		defer close(ended)
		go func() {
			for update, err := range c.watch(ctx, options, contact) {
				select {
				case results <- result{wireState{update, err == nil && contact.left(now()) > 0}, err}:
				case <-ended:
					return
				}
			}
		}()
		start := wireUpdate{Update: Update{Revision: options.AfterRevision}}
		for last := (result{state: wireState{start, true}}); last.err == nil; {
			var check <-chan time.Time
			if last.state.Current {
				// A failure during this wait cannot bring the loss forward to before its end.
				check = time.After(max(min(contact.left(now()), contactAfterFailure), readGrace))
			}
			select {
			case last = <-results:
			case <-check:
				if contact.left(now()) > 0 {
					continue
				}
				last.state.Events, last.state.leases, last.state.Current = nil, nil, false
			}
			if !yield(last.state, last.err) {
				return
			}
		}
	}
}

// ObserveStates yields the current leader, and then a state whenever the leader or its data changes, or contact is lost
// or restored. Quick changes may come as one. It keeps reconnecting during an outage. An error ends the sequence.
func (e *Election) ObserveStates(ctx context.Context) iter.Seq2[LeaderState, error] {
	return func(yield func(LeaderState, error) bool) {
		if e.name == "" {
			yield(LeaderState{}, errorf(Misuse, "the name of an election must not be empty"))
			return
		}
		last, hasYielded, options := LeaderState{}, false, WatchOptions{Name: e.name, SendInitial: true}
		err := e.client.follow(ctx, options, func(state wireState, isWhole bool) bool {
			next := LeaderState{last.Leader, state.Current}
			if isWhole {
				next.Leader = Leader{}
			}
			for _, event := range state.Events {
				next.Leader = leaderAfter(event)
			}
			isSame := last.Current == next.Current && last.Token == next.Token && bytes.Equal(last.Data, next.Data)
			isNews := !hasYielded || !isSame
			last, hasYielded = next, true
			return !isNews || yield(next, nil)
		})
		if err != nil {
			yield(LeaderState{}, err)
		}
	}
}

// follow reports the states of a watch until report returns false or the watch fails. If changes are forgotten, it
// begins again. The events of a state that is whole are all leases that exist, which shows what was missed.
func (c *Client) follow(ctx context.Context, options WatchOptions, report func(_ wireState, isWhole bool) bool) error {
	for contact := newContact(now()); ; {
		hasBegun := false
		for state, err := range c.watchStates(ctx, options, contact) {
			if details(err).Status == "OUT_OF_RANGE" && ctx.Err() == nil {
				break
			} else if err != nil || !report(state, !hasBegun && state.Revision > 0) {
				return err
			}
			hasBegun = hasBegun || state.Revision > 0
		}
	}
}
