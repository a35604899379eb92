package tenure

import (
	"net/http"
	"net/netip"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"tenure.dev/sdk/go/internal/descriptors"
)

// docs/contributing/sdk-rules.md has the rules for a standby connection, which all SDKs share.
const (
	standbyHeader = "Tenure-Standby"
	markPath      = "/livez"
	markTimeout   = 5 * time.Second
	// A process has at most maxStandbys, or defaultStandbys if its limit of descriptors is unknown.
	maxStandbys     = 4096
	defaultStandbys = 128

	maxStandbyDoublings = 4
)

var (
	// firstStandby is the delay after the first announced renewal. A short-lived command ends before it.
	firstStandby = span{2 * time.Second, 10 * time.Second}
	// laterStandby keeps the handshakes of new standbys out of a failover.
	laterStandby   = span{30 * time.Second, time.Minute}
	spareStandby   = span{time.Second, 2 * time.Second}
	standbyRefresh = span{time.Minute, 2 * time.Minute}
	// standbys counts those that the clients of this process have, or are opening.
	standbys atomic.Int64
)

// standbyCap returns the most standbys of a process with this soft limit of descriptors, which is 0 if it is unknown.
func standbyCap(limit uint64) int64 {
	if limit == 0 {
		return defaultStandbys
	}
	return int64(min(limit/8, maxStandbys))
}

// standbyBackoff returns the factor of the delay after so many consecutive tries that no replica has accepted. It grows
// because each costs a handshake, and a cluster can stay full.
func standbyBackoff(rejections int) time.Duration {
	return 1 << min(max(rejections-1, 0), maxStandbyDoublings)
}

// isDirect tells whether a replica has announced an address of its endpoint, so that no proxy stands between them.
func isDirect(announced string, known []netip.Addr, port int) bool {
	address, err := netip.ParseAddrPort(announced)
	return err == nil && int(address.Port()) == port && slices.Contains(known, address.Addr())
}

// nextStandby returns the endpoint after the one that has failed, or else the first.
func nextStandby[T comparable](others []T, failed T) T {
	return others[(slices.Index(others, failed)+1)%len(others)]
}

func (e *endpoint) isDirect(announced string) bool {
	port, _ := strconv.Atoi(e.port)
	return e.secure && isDirect(announced, e.addresses.list(), port)
}

// standby keeps one idle connection to the replica that a holder would use next, so that a failover needs no handshake.
//
// Invariant: no call waits for it, and its failure never counts against an endpoint.
type standby struct {
	transport *transport

	mutex sync.Mutex
	// inUse is the announcement of the last renewal. It is empty unless that has proved a direct connection.
	inUse string
	// connection counts among the standbys of the process, unless it is nil. No renewal takes it while it is marked.
	connection       *connection
	isMarking, isOff bool
	// tried is the endpoint of the last try, or nil.
	tried      *endpoint
	rejections int
	// timer begins the next try or refresh. It is nil while no standby is wanted.
	timer *time.Timer
}

// renewed notes the response to a renewal. If that shows a light load, it ends the spares.
func (s *standby) renewed(e *endpoint, announced string) {
	s.mutex.Lock()
	defer s.mutex.Unlock()
	if s.inUse = ""; e.isDirect(announced) {
		s.inUse = announced
	}
	if c := s.connection; c != nil && !s.isMarking && (c.endpoint == e || !c.isIdle()) {
		s.discard()
	}
	if t := s.transport; t.lastLoad().isLight() {
		wanted := filter(t.list(), func(it *endpoint) bool { return it != e && s.connection == nil && s.isWanted() })
		if c := t.pool.endSpares(wanted); c != nil && s.adopt(c) {
			s.plan(spareStandby.pick())
		}
	}
	if s.timer == nil {
		s.plan(firstStandby.pick())
	}
}

// take returns the standby if it leads to this endpoint and is open, or else nil.
func (s *standby) take(e *endpoint) *connection {
	s.mutex.Lock()
	defer s.mutex.Unlock()
	if c := s.connection; c == nil || s.isMarking || c.endpoint != e || !c.isIdle() {
		return nil
	}
	return s.withdraw()
}

func (s *standby) close() {
	s.mutex.Lock()
	defer s.mutex.Unlock()
	s.isOff = true
	s.discard()
}

// isWanted tells whether the client may have a standby now. Its caller has the mutex, as do those of the next methods.
func (s *standby) isWanted() bool {
	return s.inUse != "" && !s.isOff && s.transport.pool.holds.Load() > 0 && len(s.transport.list()) > 1
}

// adopt makes a connection the standby, and tells whether the process has room for it.
func (s *standby) adopt(c *connection) bool {
	if s.connection, s.tried = c, c.endpoint; standbys.Add(1) > standbyCap(descriptors.Limit()) {
		s.discard()
	}
	return s.connection != nil
}

// withdraw returns the connection, or nil, and plans the next try.
func (s *standby) withdraw() (c *connection) {
	if c, s.connection = s.connection, nil; c != nil {
		standbys.Add(-1)
	}
	s.plan(laterStandby.pick() * standbyBackoff(s.rejections))
	return c
}

// discard closes a standby that no renewal has taken. Its replica may have failed, and so loses its preference.
func (s *standby) discard() {
	if c := s.withdraw(); c != nil {
		c.close()
	}
	s.transport.prefer(nil)
}

func (s *standby) plan(delay time.Duration) {
	if s.timer != nil {
		s.timer.Stop()
	}
	if s.timer = nil; s.connection != nil || s.isWanted() {
		s.timer = time.AfterFunc(delay, s.refresh)
	}
}

// refresh opens a standby, or marks the present one again.
func (s *standby) refresh() {
	s.mutex.Lock()
	defer s.mutex.Unlock()
	c, endpoints := s.connection, s.transport.list()
	switch {
	case s.isMarking:
	case !s.isWanted() || len(endpoints) < 2 || c != nil && !(c.isIdle() && slices.Contains(endpoints, c.endpoint)):
		s.discard()
	case c == nil && !s.transport.lastLoad().isLight():
		s.plan(laterStandby.pick())
	// If the client has moved to the endpoint of the last try, that is not among the others.
	case c != nil || s.adopt(newConnection(nextStandby(endpoints[1:], s.tried))):
		c, s.isMarking = s.connection, true
		s.mutex.Unlock()
		announced := s.mark(c)
		s.mutex.Lock()
		if s.isMarking = false; c.isIdle() && c.endpoint.isDirect(announced) && announced != s.inUse {
			s.rejections = 0
			s.transport.prefer(c.endpoint)
			s.plan(standbyRefresh.pick())
		} else {
			s.rejections++
			s.discard()
		}
	}
}

// mark returns the announcement with which a replica accepts the connection as a standby, or "". It sends no token.
func (s *standby) mark(c *connection) string {
	c.expiry.Reset(markTimeout)
	defer c.expiry.Stop()
	request := encodeRequest(c.endpoint.url+markPath, http.Header{standbyHeader: {"keep"}}, nil)
	if c.socket == nil && s.transport.open(c, noTime) != nil || c.send(request) != nil {
		return ""
	}
	c.drain()
	return c.response.Header.Get(standbyHeader)
}
