package tenure

import (
	"context"
	"testing"
	"time"
)

func TestEveryQueryOfAContextReadsTheClock(t *testing.T) {
	for name, hasEnded := range map[string]func(context.Context) bool{
		"Err":   func(ctx context.Context) bool { return ctx.Err() != nil },
		"Cause": func(ctx context.Context) bool { return context.Cause(ctx) != nil },
		"Done": func(ctx context.Context) bool {
			select {
			case <-ctx.Done():
				return true
			default:
				return false
			}
		},
	} {
		for _, owner := range []string{"work", "lease"} {
			t.Run(name+" of the "+owner, func(t *testing.T) {
				// No keeper has this hold, so no timer can end it.
				lease := new(Client).newLease("a", "me", 1, nil, newHold(newTerms(time.Hour, 0), now(), time.Hour))
				check(lease.perform(t.Context(), func(ctx context.Context, _ *Lease) error {
					if owner == "lease" {
						ctx = lease.Context()
					}
					derived, cancel := context.WithCancel(ctx)
					defer cancel()
					equal(t, hasEnded(ctx), false)
					lease.hold.deadline = now()
					equal(t, hasEnded(ctx), true)
					equal(t, context.Cause(derived), lease.Err())
					return nil
				}))
			})
		}
	}
}

func TestOnlyAPanicLeavesARunToExpire(t *testing.T) {
	t.Parallel()
	client, options := connect(t), OnceOptions{LeaseOptions: LeaseOptions{Duration: time.Hour}}
	run := func(work func(context.Context, *Lease) error) error {
		return failure(client.RunOnce(t.Context(), "expiring", time.Unix(1, 0), options, work))
	}
	equal(t, run(func(context.Context, *Lease) error { return ErrClosed }), ErrClosed)
	equal(t, must(client.Get(t.Context(), "expiring")).State, "FREE")
	defer func() {
		equal(t, recover().(*Lease).Err().(*LostError).Reason, "WORK_FAILED")
		equal(t, must(client.Get(t.Context(), "expiring")).State, "HELD")
	}()
	check(run(func(_ context.Context, lease *Lease) error { panic(lease) }))
}
