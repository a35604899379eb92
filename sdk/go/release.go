package tenure

import (
	"context"
	"time"
)

// maxReleaseHedges limits the concurrent release hedges of a client, because each opens a connection.
const maxReleaseHedges = 32

// hedgedAttempt is like attempt, but hedges a release behind one address, where each attempt may meet the same frozen
// replica. The attempt itself keeps its time, so a hedge never makes a release fail on a slow cluster.
func (t *transport) hedgedAttempt(ctx context.Context, used *route, c *call, timeout time.Duration) (bool, *Error) {
	delays := releaseHedges(timeout, c.isRelease && len(t.list()) == 1 && t.lastLoad().isLight())
	if len(delays) == 0 {
		return t.attempt(ctx, used, c, timeout)
	}
	ctx, cancel := context.WithCancelCause(ctx)
	hedge, won := &call{path: c.path, body: c.body, report: c.report}, make(chan bool, 1)
	go func() {
		hasWon := t.sendHedges(ctx, used.endpoint, hedge, delays)
		if won <- hasWon; hasWon {
			cancel(errOvertaken)
		}
	}()
	heard, failure := t.attempt(ctx, used, c, timeout)
	cancel(errOvertaken)
	if <-won && failure != nil {
		if c.answer, failure = hedge.answer, nil; c.read != nil {
			_, failure = c.read(c.answer)
		}
	}
	c.inDoubt = c.inDoubt || hedge.inDoubt
	return heard, failure
}

// sendHedges makes a short attempt on a new connection after each delay, and tells whether one has succeeded.
func (t *transport) sendHedges(ctx context.Context, e *endpoint, c *call, delays []time.Duration) (hasWon bool) {
	begun := now()
	for _, delay := range delays {
		if hasWon || await(context.Background(), ctx.Done(), begun+delay-now()) {
			break
		}
		if t.openHedges.Add(1) <= maxReleaseHedges {
			t.pool.doubt(e)
			failure := t.probe(ctx, e, c, shortTimeout)
			hasWon, c.inDoubt = failure == nil, c.inDoubt || failure != nil && failure.Kind == OutcomeUnknown
		}
		t.openHedges.Add(-1)
	}
	return hasWon
}
