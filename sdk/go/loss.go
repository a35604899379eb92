package tenure

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"time"
)

const (
	leaseLost     = "the lease was lost"
	releaseFailed = "the release failed, so the next holder may have to wait until the lease expires"
)

// ErrLost matches every [*LostError] in [errors.Is].
var ErrLost = errors.New("tenure: the lease was lost")

// Is tells whether target is [ErrLost].
func (e *LostError) Is(target error) bool { return target == ErrLost }

// notCanceled matches all that its error matches, except context.Canceled, which programs take for a shutdown.
type notCanceled struct{ error }

func (e notCanceled) Is(target error) bool {
	return target != context.Canceled && errors.Is(e.error, target)
}

func (e notCanceled) As(target any) bool { return errors.As(e.error, target) }

// interrupted tells whether work has returned a cancellation that came from a loss or a yield, and not from ctx.
func (l *Lease) interrupted(ctx context.Context, err error) bool {
	isCause := l.hold.loss() != nil || l.Err() == nil && isClosed(l.hold.yielded)
	return isCause && ctx.Err() == nil && errors.Is(err, context.Canceled)
}

// endLocally ends the lease on purpose. A loss that came before stays a loss.
func (h *hold) endLocally(reason string) {
	h.remaining(now())
	h.mutex.Lock()
	defer h.mutex.Unlock()
	if h.ctx.Err() == nil {
		h.isEndedLocally = true
		h.finish(&LostError{Reason: reason})
	}
}

// loss reads the clock. It returns nil if the lease is still valid, or if this process has ended it.
func (h *hold) loss() *LostError {
	h.remaining(now())
	h.mutex.Lock()
	defer h.mutex.Unlock()
	if h.isEndedLocally {
		return nil
	}
	lost, _ := context.Cause(h.ctx).(*LostError)
	return lost
}

// expiry returns the time until which the last renewal is valid.
func (h *hold) expiry() time.Duration {
	h.mutex.Lock()
	defer h.mutex.Unlock()
	return h.deadline
}

func (l *Lease) log(level slog.Level, text string, attributes ...any) {
	l.client.transport.warnings.log(level, text, append([]any{"lease", l.name, "token", l.token}, attributes...)...)
}

// logLoss logs the loss of the lease, if there is one that is not logged yet.
func (l *Lease) logLoss() {
	lost := cmp.Or(l.hold.loss(), l.revealedLoss.Load())
	if lost == nil {
		return
	}
	attributes := []any{"reason", lost.Reason}
	if lost.Cause != nil {
		attributes = append(attributes, "cause", lost.Cause)
	}
	l.lossLog.Do(func() { l.log(slog.LevelWarn, leaseLost, attributes...) })
}

func logLosses(leases []*Lease) {
	for _, lease := range leases {
		lease.logLoss()
	}
}

// isOwnRelease tells whether a release that has taken elapsed has ended the hold, by any of its attempts or a proxy's
// copy of one. The slack covers rounding and a slewed clock.
func isOwnRelease(m *message, elapsed time.Duration) bool {
	limit := elapsed + elapsed/10 + 5*time.Millisecond
	return m.Outcome == "RELEASED" || m.ReleasedAgo != nil && time.Duration(*m.ReleasedAgo) <= limit
}

// unknownLoss returns the loss of a released lease, unless the program has been told of it.
func (l *Lease) unknownLoss() error {
	if lost := cmp.Or(l.hold.loss(), l.revealedLoss.Load()); lost != nil && !l.isLossKnown.Swap(true) {
		return lost
	}
	return nil
}

// releaseLost releases a lost lease, which the cluster may still count as held. It waits only briefly, so that the
// caller soon gets to handle the loss. Close waits for the rest.
func (l *Lease) releaseLost(successor string) {
	l.logLoss()
	counted, done := l.client.beginTask(), make(chan struct{})
	go func() {
		defer close(done)
		if counted {
			defer l.client.tasks.Done()
		}
		ctx, cancel := context.WithTimeout(context.Background(), releaseGrace)
		defer cancel()
		if err := l.release(ctx, min(releaseGrace, l.client.transport.timeout)/3, successor); err != nil {
			l.log(slog.LevelWarn, releaseFailed, "cause", err)
		}
	}()
	await(context.Background(), done, lostReleaseTimeout)
}
