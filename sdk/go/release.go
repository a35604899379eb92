package tenure

import (
	"context"
	"time"
)

// maxReleaseHedges limits the concurrent release hedges of a client, because each opens a connection.
const maxReleaseHedges = 32

// release is like unary, for a release.
func (t *transport) release(ctx context.Context, path string, body object) (answer *message, err error) {
	read := func(m *message) (bool, *Error) { answer = m; return true, nil }
	err = t.run(ctx, &call{request: func() (string, object) { return path, body }, read: read, isRelease: true})
	return answer, err
}

// hedgedAttempt is like attempt, but hedges a release behind one address, where each attempt may meet the same frozen
// replica. The attempt itself keeps its time, so a hedge never makes a release fail on a slow cluster.
func (t *transport) hedgedAttempt(
	ctx context.Context, e *endpoint, used *route, c *call, timeout time.Duration,
) (bool, *Error) {
	delays := releaseHedges(timeout, c.isRelease && t.hedgesDensely())
	if len(delays) == 0 {
		return t.attempt(ctx, e, used, c, timeout)
	}
	ctx, cancel := context.WithCancelCause(ctx)
	var answer *message
	hedge := &call{request: c.request, read: func(m *message) (bool, *Error) { answer = m; return true, nil }}
	hedge.report = c.report
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		if t.sendHedges(ctx, e, hedge, delays) {
			cancel(errOvertaken)
		}
	}()
	heard, failure := t.attempt(ctx, e, used, c, timeout)
	cancel(errOvertaken)
	<-ended
	c.inDoubt = c.inDoubt || hedge.inDoubt
	if failure != nil && answer != nil {
		_, failure = c.read(answer)
	}
	return heard, failure
}

// sendHedges makes a short attempt on a new connection after each delay, and tells whether one has succeeded.
func (t *transport) sendHedges(ctx context.Context, e *endpoint, c *call, delays []time.Duration) bool {
	begun := now()
	for _, delay := range delays {
		if sleep(ctx, begun+delay-now()); ctx.Err() != nil {
			break
		}
		if t.openHedges.Add(1) > maxReleaseHedges {
			t.openHedges.Add(-1)
			continue
		}
		t.pool.doubt(e)
		used := &route{}
		_, failure := t.exchange(ctx, e, used, c, shortTimeout)
		t.pool.put(used)
		t.openHedges.Add(-1)
		if failure == nil {
			return true
		}
		c.inDoubt = c.inDoubt || failure.Kind == OutcomeUnknown
	}
	return false
}
