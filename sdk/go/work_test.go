package tenure

import (
	"context"
	"errors"
	"os"
	"testing"
	"time"
)

func TestAPanicHandsOverOnlyAfterTheTimeThatTheWorkWasPromised(t *testing.T) {
	t.Parallel()
	client, options := connect(t), LeaseOptions{Duration: 6 * time.Second, StopBefore: 2 * time.Second}
	var held *Lease
	var promised time.Duration
	func() {
		defer func() { equal(t, recover(), "at work") }()
		_ = client.Election("panic", options).Run(t.Context(), func(_ context.Context, lease *Lease) error {
			held, promised = lease, now()+lease.Remaining()
			panic("at work")
		})
	}()
	equal(t, held.Context().Err(), context.Canceled)
	must(client.Acquire(t.Context(), "panic", long))
	equal(t, now() >= promised, true)
	equal(t, must(client.Get(t.Context(), "panic")).Results.Last, HoldResult{Failed: true, Message: "panic"})
}

func TestTheErrorOfARunAfterItsLossIsThatLoss(t *testing.T) {
	t.Parallel()
	client, options := connect(t), OnceOptions{LeaseOptions: long}
	work := func(ctx context.Context, run *Lease) error {
		must(client.Revoke(ctx, "lost-run", run.Token()))
		equal(t, run.Publish(t.Context(), nil), run.Err())
		return os.ErrClosed
	}
	err := failure(client.RunOnce(t.Context(), "lost-run", time.Unix(1, 0), options, work))
	var lost *LostError
	equal(t, errors.As(err, &lost) && lost.Reason == "REVOKED" && errors.Is(err, os.ErrClosed), true)
}
