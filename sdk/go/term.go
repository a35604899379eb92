package tenure

import (
	"context"
	"errors"
	"time"
)

// These are causes of the context of a [Term], which [context.Cause] returns. The cause after a loss is a [*LostError].
var (
	// ErrShutdown means that the context of [Election.RunUntil] has ended, or that the client is closed.
	ErrShutdown = errors.New("tenure: the candidate is shutting down")
	// ErrYielded means that the leader was asked to yield.
	ErrYielded = errors.New("tenure: the leader was asked to yield")
	// ErrUnhealthy means that the [HealthCheck] has failed. Test for it with [errors.Is].
	ErrUnhealthy = errors.New("tenure: the health check failed")
)

// Term is one period of leadership under [Election.RunUntil]. To end it, return from the work.
type Term struct{ work *leaseWork }

// Holder returns the name of this candidate.
func (t *Term) Holder() string { return t.work.lease.holder }

// Token returns the fencing token, which is larger than those of all earlier terms.
func (t *Term) Token() uint64 { return t.work.lease.token }

// IsLeader reads the clock, and tells whether the lease is still valid. During a shutdown or a yield it stays true
// until the work returns. A result of false is final.
func (t *Term) IsLeader() bool { return t.Remaining() > 0 }

// Remaining reads the clock, and returns how long the term lasts if no renewal succeeds.
func (t *Term) Remaining() time.Duration {
	if isClosed(t.work.stopped) {
		return 0
	}
	return t.work.lease.Remaining()
}

// Err reads the clock, and returns a [*LostError] once the lease is no longer held.
func (t *Term) Err() error { return t.work.lease.Err() }

// Lost returns a channel that is closed when the lease is no longer held. It is for work that goes on for a while after
// a shutdown or a yield has cancelled its context.
func (t *Term) Lost() <-chan struct{} { return t.work.lease.Lost() }

// YieldIn returns what is left of the drain time, and false if nobody has asked this leader to yield.
func (t *Term) YieldIn() (time.Duration, bool) { return t.work.lease.YieldIn() }

// SetResult sets the result that the release reports.
func (t *Term) SetResult(result HoldResult) { t.work.lease.SetResult(result) }

// SetSuccessor names the waiter to which the release hands the lease. If none of that name waits, the first is next.
func (t *Term) SetSuccessor(holder string) { t.work.successor.Store(&holder) }

// Publish replaces the leader's data, as [Lease.Publish] does.
func (t *Term) Publish(ctx context.Context, data []byte) error {
	return t.work.lease.Publish(ctx, data)
}
