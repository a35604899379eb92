package tenure

import (
	"net/http"
	"slices"
	"sync"
	"sync/atomic"
)

const maxIdleConnections = 16

// connection has one socket at most. Each has an http.Transport of its own, because the pool of a shared one would
// give any socket to any request.
type connection struct {
	endpoint *endpoint
	http     *http.Transport
	// socket is nil unless a response has ended on it, and no request has followed.
	socket atomic.Pointer[checkedConn]
	// doubted is set when another call has failed at the endpoint. The mutex of the pool guards it.
	doubted bool
}

func (c *connection) isIdle() bool {
	socket := c.socket.Load()
	return socket != nil && !socket.closed.Load()
}

// pool has the idle connections of a client, which lead to the current endpoint. While there are holds, the last one
// is reserved for renewals. It stays even if the client has left its endpoint, until there is a better one: the call
// that has failed there may have lacked a descriptor, and then no other connection can be made.
type pool struct {
	current func() *endpoint
	// holds counts the holds that last, and the grants that are about to become holds.
	holds atomic.Int64

	mutex sync.Mutex
	// idle ends with the newest.
	idle   []*connection
	closed bool
}

// take returns an idle connection, or one that is still to be made.
func (p *pool) take(e *endpoint, mayTakeReserved bool) *connection {
	p.mutex.Lock()
	defer p.mutex.Unlock()
	p.prune()
	last := len(p.idle) - 1
	if last < 0 || p.idle[last].endpoint != e || last == 0 && p.holds.Load() > 0 && !mayTakeReserved {
		return &connection{endpoint: e, http: e.http.Clone()}
	}
	taken := p.idle[last]
	p.idle = slices.Delete(p.idle, last, last+1)
	taken.socket.Store(nil)
	taken.doubted = false
	return taken
}

// put takes back the connection of an attempt that has ended, if it has one.
func (p *pool) put(used *route) {
	p.mutex.Lock()
	defer p.mutex.Unlock()
	if used.connection != nil {
		p.idle, used.connection = append(p.idle, used.connection), nil
		p.prune()
	}
}

// reserved returns the endpoint of the connection that the next renewal can take, or nil.
func (p *pool) reserved() *endpoint {
	p.mutex.Lock()
	defer p.mutex.Unlock()
	if p.prune(); len(p.idle) == 0 {
		return nil
	}
	return p.idle[0].endpoint
}

// doubt closes the connections to an endpoint, except one that is reserved.
func (p *pool) doubt(e *endpoint) {
	p.mutex.Lock()
	defer p.mutex.Unlock()
	for _, c := range p.idle {
		c.doubted = c.doubted || c.endpoint == e
	}
	p.prune()
}

// drop closes all connections to an endpoint.
func (p *pool) drop(e *endpoint) {
	p.mutex.Lock()
	defer p.mutex.Unlock()
	p.closeIf(func(c *connection) bool { return c.endpoint == e })
}

func (p *pool) tidy() {
	p.mutex.Lock()
	defer p.mutex.Unlock()
	p.prune()
}

// close closes the idle connections, and keeps none from now on.
func (p *pool) close() {
	p.mutex.Lock()
	defer p.mutex.Unlock()
	p.closed = true
	p.prune()
}

// prune closes the connections that are of no more use. The caller has the mutex.
func (p *pool) prune() {
	p.closeIf(func(c *connection) bool { return p.closed || !c.isIdle() })
	current := p.current()
	isGood := func(c *connection) bool { return c.endpoint == current && !c.doubted }
	var spared *connection
	if len(p.idle) > 0 && p.holds.Load() > 0 && !slices.ContainsFunc(p.idle, isGood) {
		spared = p.idle[len(p.idle)-1]
	}
	p.closeIf(func(c *connection) bool { return c != spared && !isGood(c) })
	if len(p.idle) > maxIdleConnections {
		oldest := p.idle[0]
		p.closeIf(func(c *connection) bool { return c == oldest })
	}
}

func (p *pool) closeIf(unwanted func(*connection) bool) {
	p.idle = slices.DeleteFunc(p.idle, func(c *connection) bool {
		closes := unwanted(c)
		if closes {
			c.http.CloseIdleConnections()
		}
		return closes
	})
}
