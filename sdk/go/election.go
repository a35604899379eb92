package tenure

import (
	"bytes"
	"cmp"
	"context"
	"iter"
	"maps"
	"sync"
	"time"
)

const campaignRetryDelay = 500 * time.Millisecond

// Election is one candidate in an election. The holder of the lease of the same name is the elected leader.
type Election struct {
	client  *Client
	name    string
	options LeaseOptions
	tracker *tracker
}

// Leader is an elected leader. Its zero value means that nobody leads.
type Leader struct {
	Holder string
	Token  uint64
	Data   []byte
}

// Election prepares a candidate, and sends nothing. No two candidates may have the same holder name.
func (c *Client) Election(name string, options LeaseOptions) *Election {
	labels := map[string]string{"tenure.dev/kind": "election"}
	maps.Copy(labels, options.Labels)
	options.Labels, options.Holder = labels, cmp.Or(options.Holder, uniqueHolder())
	return &Election{c, name, options, &tracker{}}
}

// Campaign waits until this candidate leads. Releasing the lease resigns. It goes on while no replica answers, and
// logs why. It fails only with [Refused], [Misuse], [ErrClosed] or the cause of ctx. Once this candidate has been
// queued or has led, a rejected credential is retried for 2 minutes.
func (e *Election) Campaign(ctx context.Context) (*Lease, error) {
	if err := e.checkOptions(); err != nil {
		return nil, err
	}
	return e.campaign(ctx, wish{LeaseOptions: e.options}, credentialPatience, new(sync.WaitGroup))
}

func (e *Election) checkOptions() error {
	if e.options.Reclaim {
		return errorf(Misuse, "an election cannot reclaim, because two candidates would lead: leave Reclaim out")
	} else if e.options.hasShare() || e.options.Weight != 0 {
		return errorf(Misuse, "an election has one elected leader: leave Limit, Weight and Shared out")
	}
	return nil
}

// Run campaigns, calls work once, and resigns when work has returned. The context of work ends with ctx, with the hold,
// and when the elected leader is asked to yield. Work must then return, and the lease is renewed until it has done so.
//
// Run returns the error of the campaign or of work, joined with a [*LostError] if the hold ended or yielded first. The
// reason for a yield is YIELDED. A panic releases the lease at once, unless ExpireOnPanic is set. After a loss or a
// yield, the result matches [context.Canceled] only if ctx has ended.
//
// Prefer [Election.RunUntil], which has safer defaults and campaigns again.
func (e *Election) Run(ctx context.Context, work func(context.Context, *Lease) error) error {
	lease, err := e.Campaign(ctx)
	if err != nil {
		return err
	}
	running := e.beginWork(lease)
	if running == nil {
		return ErrClosed
	}
	defer running.finish()
	if lost := lease.Err(); lost != nil {
		return lost
	}
	if err = lease.perform(ctx, work); err == nil {
		lease.noteSuccess()
	} else if lease.interrupted(ctx, err) {
		err = notCanceled{err}
	}
	return withLoss(lease.stepDown(), err)
}

// Observe yields the present elected leader, and then each change of it or of its data. An error ends the sequence.
// [NotApplied] means that no replica served it within the timeout, so that the elected leader is not known.
func (e *Election) Observe(ctx context.Context) iter.Seq2[Leader, error] {
	return func(yield func(Leader, error) bool) {
		if e.name == "" {
			yield(Leader{}, errorf(Misuse, "the name of an election must not be empty"))
			return
		}
		var last *Leader
		for {
			first := true
			for update, err := range e.client.Watch(ctx, WatchOptions{Name: e.name, SendInitial: true}) {
				if details(err).Status == "OUT_OF_RANGE" && ctx.Err() == nil {
					break
				} else if err != nil {
					yield(Leader{}, err)
					return
				}
				if first && len(update.Events) == 0 {
					update.Events = []Event{{Type: "DELETED"}}
				}
				first = false
				for _, event := range update.Events {
					next := leaderAfter(event)
					changed := last == nil || last.Token != next.Token || !bytes.Equal(last.Data, next.Data)
					if last = &next; changed && !yield(next, nil) {
						return
					}
				}
			}
		}
	}
}

func leaderAfter(event Event) Leader {
	if event.Type == "DELETED" || event.Lease.State != "HELD" {
		return Leader{}
	}
	return Leader{event.Lease.Holder, event.Lease.Token, event.Lease.HolderData}
}
