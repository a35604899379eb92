package tenure

import (
	"context"
	"errors"
	"math/rand/v2"
	"slices"
	"time"
)

// errOvertaken ends the attempts of a call that another attempt has won. It says nothing about their replicas.
var errOvertaken = errors.New("another attempt got a response first")

// renewal is a hedged request for a batch of holds. See docs/contributing/sdk-rules.md.
type renewal struct {
	transport *transport
	holds     []*hold
	items     []object
	// hedges has the times at which further lanes begin.
	hedges []time.Duration
	// interval and firstLeft are the shortest renewal interval of the holds, and their shortest time left at the start.
	interval, firstLeft time.Duration
	// pause is the longest time between the sending of an attempt that fails at once and that of the next.
	pause time.Duration
	lanes []*lane
	// ended gets each lane whose attempt has ended.
	ended chan *lane
	// unreachable has the endpoints whose last attempt could not connect.
	unreachable map[*endpoint]bool
}

// lane is a series of attempts, of which each replaces one that has failed.
type lane struct {
	endpoint *endpoint
	route    *route
	// due is the time of the next attempt, or unanswered.
	sent, due time.Duration
	results   []renewResult
	failure   *Error
	// isFallback is set for a single attempt at the only reachable endpoint.
	isFallback bool
}

func newRenewal(t *transport, holds []*hold, items []object, at time.Duration) *renewal {
	interval, left := noTime, noTime
	for _, h := range holds {
		interval, left = min(interval, h.renewEvery), min(left, h.remaining(at))
	}
	hedges := hedgeDelays(interval, left, t.hedgesDensely())
	for i := range hedges {
		hedges[i] += at
	}
	return &renewal{
		transport: t, holds: holds, items: items, hedges: hedges,
		interval: interval, firstLeft: left, pause: min(interval/10, maxBackoff(left)),
		lanes: []*lane{{}}, ended: make(chan *lane), unreachable: map[*endpoint]bool{},
	}
}

// run returns the lane that is answered first, or nil when all holds are over.
func (r *renewal) run() *lane {
	ctx, cancel := context.WithCancelCause(context.Background())
	defer cancel(nil)
	for left := r.left(); left > 0; left = r.left() {
		if now() >= r.hedgeDue() {
			r.noteFailure(errorf(OutcomeUnknown, "%s: %w", r.lanes[0].endpoint.url, errSilent))
			r.hedges = r.hedges[1:]
			// Further lanes would only multiply the retries of attempts that fail at once.
			isRetrying := slices.ContainsFunc(r.lanes, func(l *lane) bool { return l.due != unanswered })
			if len(r.lanes) <= usualHedges || !isRetrying {
				r.lanes = append(r.lanes, &lane{})
			}
		}
		wakeAt := now() + maxSleep
		for _, l := range r.lanes {
			if now() >= l.due {
				r.send(ctx, l, max(left, time.Millisecond))
			}
			wakeAt = min(wakeAt, l.due)
		}
		select {
		case l := <-r.ended:
			if l.failure == nil {
				cancel(errOvertaken)
				r.transport.latency.wasRenewalSlow.Store(isRenewalSlow(now()-l.sent, r.interval))
				r.transport.standby.renewed(l.endpoint, l.route.announcement)
				return l
			}
			r.noteFailure(l.failure)
			// Clients that have lost the same replica come back at different times.
			l.due = l.sent + r.pause/2 + rand.N(1+r.pause/2)
			if l.route.blamesStandby {
				l.due = l.sent
			}
			r.fallBack(l)
		case <-time.After(min(wakeAt, r.hedgeDue()) - now()):
		}
	}
	return nil
}

// fallBack notes a failure. It adds a lane for the only reachable endpoint, if that has been silent for long enough.
func (r *renewal) fallBack(failed *lane) {
	r.lanes = slices.DeleteFunc(r.lanes, func(l *lane) bool { return l == failed && l.isFallback })
	r.unreachable[failed.endpoint] = failed.failure.Kind == NotApplied && failed.failure.Reason == ""
	reachable := slices.DeleteFunc(r.transport.list(), func(e *endpoint) bool { return r.unreachable[e] })
	if !r.unreachable[failed.endpoint] || len(reachable) != 1 {
		return
	}
	pending, silence := 0, noTime
	for _, l := range r.lanes {
		if l.endpoint == reachable[0] && l.due == unanswered {
			pending, silence = pending+1, min(silence, now()-l.sent)
		}
	}
	if pending > 0 && isFallbackDue(pending, silence, r.left(), r.transport.latency.wasRenewalSlow.Load()) {
		r.lanes = append(r.lanes, &lane{endpoint: reachable[0], isFallback: true})
	}
}

// left returns the time for which an answer is of use.
func (r *renewal) left() (longest time.Duration) {
	at := now()
	for _, h := range r.holds {
		longest = max(longest, h.remaining(at))
	}
	return longest
}

// hedgeDue returns the time of the next hedge. Attempts that fail at once are not silent, and so put it off.
func (r *renewal) hedgeDue() time.Duration {
	oldest := noTime
	for _, l := range r.lanes {
		if l.due == unanswered {
			oldest = min(oldest, l.sent)
		}
	}
	if len(r.hedges) == 0 || oldest == noTime {
		return noTime
	}
	return max(r.hedges[0], oldest+r.pause)
}

func (r *renewal) noteFailure(failure error) {
	for _, h := range r.holds {
		h.failed(failure)
	}
}

func (r *renewal) send(ctx context.Context, l *lane, timeout time.Duration) {
	t := r.transport
	if !l.isFallback {
		l.endpoint = r.choose(l)
	}
	for _, other := range r.lanes {
		// The connection and the address of a silent attempt may be to blame.
		if other.endpoint == l.endpoint && other.due == unanswered {
			other.route.avoidAddress(l.endpoint)
			t.pool.drop(l.endpoint)
		}
	}
	l.route = &route{isRenewal: true, leads: l.endpoint != t.current(), left: r.firstLeft}
	l.sent, l.due = now(), unanswered
	go func() {
		_, l.failure = t.attempt(ctx, l.endpoint, l.route, renewCall(r.items, &l.results), timeout)
		select {
		case r.ended <- l:
		case <-ctx.Done():
		}
	}()
}

// choose returns the first of the endpoints that the fewest other lanes have.
func (r *renewal) choose(l *lane) *endpoint {
	endpoints := r.transport.list()
	if r.lanes[0].endpoint == nil {
		if reserved := r.transport.pool.reserved(); slices.Contains(endpoints, reserved) {
			return reserved
		}
	}
	taken := map[*endpoint]int{}
	for _, other := range r.lanes {
		if other != l {
			taken[other.endpoint]++
		}
	}
	return slices.MinFunc(endpoints, func(a, b *endpoint) int { return taken[a] - taken[b] })
}
