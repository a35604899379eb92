package tenure

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

const (
	maxIdleConnections   = 16
	maxParkedConnections = 4
	// keepTime is the time for which a connection stays idle or parked.
	keepTime = 30 * time.Second
)

// phase is what a connection is doing when its attempt ends. A parked one then goes on until it is a spare.
type phase int

const (
	opening phase = iota
	responding
	streaming
	spare
)

// pool has the connections of a client that no attempt uses. See docs/contributing/sdk-rules.md.
//
// The idle ones lead to the current endpoint. While there are holds, the last one is reserved for renewals. It stays
// even if the client has left its endpoint, until there is a better one: the call that has failed there may have lacked
// a descriptor, and then no other connection can be made.
type pool struct {
	current func() *endpoint
	// holds counts the holds that last, and the grants that are about to become holds.
	holds atomic.Int64

	mutex sync.Mutex
	// Both lists end with the newest.
	idle, parked []*connection
	closed       bool
}

// update makes a change with the mutex, and closes the connections that are of no more use before and after it.
func (p *pool) update(change func()) {
	p.mutex.Lock()
	defer p.mutex.Unlock()
	p.prune()
	change()
	p.prune()
}

func (p *pool) prune() {
	closeIf(&p.parked, func(c *connection) bool { return p.closed || c.phase == spare && !c.isIdle() })
	closeIf(&p.idle, func(c *connection) bool { return p.closed || !c.isIdle() })
	current := p.current()
	isGood := func(c *connection) bool { return c.endpoint == current && !c.doubted }
	var reserved *connection
	if len(p.idle) > 0 && p.holds.Load() > 0 && !slices.ContainsFunc(p.idle, isGood) {
		reserved = p.idle[len(p.idle)-1]
	}
	closeIf(&p.idle, func(c *connection) bool { return c != reserved && !isGood(c) })
}

// closeIf also forgets the connections that are closed already.
func closeIf(list *[]*connection, unwanted func(*connection) bool) {
	*list = slices.DeleteFunc(*list, func(c *connection) bool {
		if unwanted(c) {
			c.close()
		}
		return c.ctx.Err() != nil
	})
}

func remove(list *[]*connection, at int) *connection {
	c := (*list)[at]
	*list = slices.Delete(*list, at, at+1)
	c.expiry.Stop()
	return c
}

// take returns an idle connection, or else a spare, or else nil.
func (p *pool) take(e *endpoint, mayTakeReserved bool) (taken *connection) {
	p.update(func() {
		last := len(p.idle) - 1
		if last >= 0 && p.idle[last].endpoint == e && (last > 0 || p.holds.Load() == 0 || mayTakeReserved) {
			taken = remove(&p.idle, last)
		} else if at := p.findSpare(e); at >= 0 {
			taken = remove(&p.parked, at)
		}
	})
	return taken
}

// put takes back the connection of an attempt that has ended, if it is fit for another request.
func (p *pool) put(used *route) {
	if c := used.connection.Load(); used.isReusable && used.isLate {
		p.park(c, spare)
	} else if used.isReusable {
		p.update(func() {
			c.expiry.Reset(keepTime)
			if c.doubted, p.idle = false, append(p.idle, c); len(p.idle) > maxIdleConnections {
				p.idle[0].close()
			}
		})
	}
}

// await runs a step of an attempt that waits for the network. If the attempt times out or is overtaken first, the step
// goes on, and its connection is parked. After any other error, the connection is closed.
func (p *pool) await(ctx context.Context, c *connection, during phase, step func() error) (err error) {
	done := make(chan error, 1)
	go func() { done <- step() }()
	select {
	case err = <-done:
	case <-ctx.Done():
		if err = context.Cause(ctx); during != streaming && (err == errSilent || err == errOvertaken) {
			p.park(c, during)
			go func() {
				if <-done != nil {
					c.close()
				} else if during == responding {
					c.drain()
				}
				p.update(func() { c.phase = spare })
			}()
			return err
		}
	}
	if err != nil {
		c.close()
	}
	return err
}

func (p *pool) park(c *connection, during phase) {
	p.update(func() {
		c.expiry.Reset(keepTime)
		if c.phase, p.parked = during, append(p.parked, c); len(p.parked) > maxParkedConnections {
			c.close()
		}
	})
}

// findSpare returns the index of a spare at one of these endpoints, or -1. The caller has the mutex.
func (p *pool) findSpare(at ...*endpoint) int {
	isWanted := func(c *connection) bool { return c.phase == spare && slices.Contains(at, c.endpoint) }
	return slices.IndexFunc(p.parked, isWanted)
}

// withSpare returns one of these endpoints that has a spare, or nil.
func (p *pool) withSpare(endpoints []*endpoint) (found *endpoint) {
	p.update(func() {
		if at := p.findSpare(endpoints...); at >= 0 {
			found = p.parked[at].endpoint
		}
	})
	return found
}

// endSpares returns a spare at one of these endpoints, or nil, and closes all others.
func (p *pool) endSpares(wanted []*endpoint) (kept *connection) {
	p.update(func() {
		if at := p.findSpare(wanted...); at >= 0 {
			kept = remove(&p.parked, at)
		}
		closeIf(&p.parked, func(c *connection) bool { return c.phase == spare })
	})
	return kept
}

func (p *pool) abandonHandshakes() {
	p.update(func() { closeIf(&p.parked, func(c *connection) bool { return c.phase == opening }) })
}

// reserved returns the endpoint of the connection that the next renewal can take, or nil.
func (p *pool) reserved() (found *endpoint) {
	p.update(func() {
		if len(p.idle) > 0 {
			found = p.idle[0].endpoint
		}
	})
	return found
}

// doubt closes the idle connections to an endpoint, except one that is reserved.
func (p *pool) doubt(e *endpoint) {
	p.update(func() {
		for _, c := range p.idle {
			c.doubted = c.doubted || c.endpoint == e
		}
	})
}

// drop closes all idle connections to an endpoint.
func (p *pool) drop(e *endpoint) {
	p.update(func() { closeIf(&p.idle, func(c *connection) bool { return c.endpoint == e }) })
}

// close closes all connections, and keeps none from now on.
func (p *pool) close() { p.update(func() { p.closed = true }) }
