package tenure

import (
	"context"
	"io"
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
	if !e.secure || announced == "" {
		return false
	}
	port, err := strconv.Atoi(e.port)
	if err != nil {
		port = 443 // The URL has no port.
	}
	return isDirect(announced, e.addresses.list(), port)
}

// standby keeps one idle connection to the replica that a holder would use next, so that a failover needs no handshake.
//
// Invariant: no call waits for it, and its failure never counts against an endpoint.
type standby struct {
	transport *transport
	// open ends when the client is closed.
	open context.Context

	mutex sync.Mutex
	// inUse is the announcement of the last renewal. It is empty unless that has proved a direct connection.
	inUse     string
	isRunning bool
	// offered is the connection while a renewal may take it, and withdrawn is closed when that time ends.
	offered   *connection
	withdrawn chan struct{}
}

// renewed notes the response to a renewal. The receiver is nil if the option is off.
func (s *standby) renewed(e *endpoint, announced string) {
	if s == nil {
		return
	}
	if !e.isDirect(announced) {
		announced = ""
	}
	s.mutex.Lock()
	defer s.mutex.Unlock()
	s.inUse = announced
	if s.offered != nil && (s.offered.endpoint == e || !s.offered.isIdle()) {
		s.discard(s.withdraw())
	}
	if !s.isRunning && s.isWanted() {
		s.isRunning = true
		go s.run()
	}
}

// take returns the standby if it leads to this endpoint and is open, or else nil. The receiver may be nil.
func (s *standby) take(e *endpoint) *connection {
	if s == nil {
		return nil
	}
	s.mutex.Lock()
	defer s.mutex.Unlock()
	if s.offered == nil || s.offered.endpoint != e || !s.offered.isIdle() {
		return nil
	}
	return s.withdraw()
}

// withdraw ends the offer, and returns its connection. The caller has the mutex.
func (s *standby) withdraw() (offered *connection) {
	offered, s.offered = s.offered, nil
	close(s.withdrawn)
	return offered
}

// discard closes a standby that no renewal has taken. Its replica may have failed, and so loses its preference.
func (s *standby) discard(c *connection) {
	c.http.CloseIdleConnections()
	s.transport.prefer(nil)
}

// isWanted tells whether the client may have a standby now. The caller has the mutex.
func (s *standby) isWanted() bool {
	return s.inUse != "" && s.open.Err() == nil && s.transport.pool.holds.Load() > 0 && len(s.transport.list()) > 1
}

// goesOn is like isWanted, but takes the mutex. After a result of false, the next renewal may start another run.
func (s *standby) goesOn() bool {
	s.mutex.Lock()
	defer s.mutex.Unlock()
	s.isRunning = s.isWanted()
	return s.isRunning
}

func (s *standby) run() {
	var failed *endpoint
	rejections := 0
	for sleep(s.open, firstStandby.pick()); s.goesOn(); sleep(s.open, laterStandby.pick()*standbyBackoff(rejections)) {
		others := s.transport.list()[1:]
		if standbys.Add(1) <= standbyCap(descriptors.Limit()) && len(others) > 0 {
			e := nextStandby(others, failed)
			rejections++
			if wasAccepted := s.keep(e); wasAccepted {
				rejections = 0
			}
			// If the client has moved there, the endpoint is not among the others of the next try.
			failed = e
		}
		standbys.Add(-1)
	}
}

// keep opens a standby, and refreshes it until it is taken, has failed, or is not wanted any more.
func (s *standby) keep(e *endpoint) (wasAccepted bool) {
	c := &connection{endpoint: e, http: e.http.Clone()}
	c.http.IdleConnTimeout = standbyRefresh.most + markTimeout
	for s.mark(c) {
		wasAccepted = true
		s.transport.prefer(e)
		if isWithdrawn := s.offer(c); isWithdrawn {
			return true
		}
		s.mutex.Lock()
		isWanted := s.isWanted()
		s.mutex.Unlock()
		if !isWanted || !c.isIdle() || !slices.Contains(s.transport.list(), e) {
			break
		}
	}
	s.discard(c)
	return wasAccepted
}

// offer lets renewals take the connection until the next refresh. It tells whether a renewal has taken or closed it.
func (s *standby) offer(c *connection) bool {
	withdrawn := make(chan struct{})
	s.mutex.Lock()
	s.offered, s.withdrawn = c, withdrawn
	s.mutex.Unlock()
	select {
	case <-withdrawn:
	case <-s.open.Done():
	case <-time.After(standbyRefresh.pick()):
	}
	s.mutex.Lock()
	defer s.mutex.Unlock()
	if s.offered == nil {
		return true
	}
	s.withdraw()
	return false
}

// mark tells whether another replica than the one in use accepts the connection as a standby. It sends no token.
func (s *standby) mark(c *connection) bool {
	ctx, cancel := context.WithTimeout(s.open, markTimeout)
	defer cancel()
	ctx, _ = (&route{}).begin(ctx, c)
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, c.endpoint.url+markPath, nil)
	if err != nil {
		return false
	}
	request.Header.Set("User-Agent", userAgent)
	request.Header.Set(standbyHeader, "keep")
	response, err := c.http.RoundTrip(request)
	if err != nil {
		return false
	}
	defer response.Body.Close()
	_, _ = io.Copy(io.Discard, io.LimitReader(response.Body, maxErrorBytes))
	announced := response.Header.Get(standbyHeader)
	s.mutex.Lock()
	defer s.mutex.Unlock()
	return c.isIdle() && c.endpoint.isDirect(announced) && announced != s.inUse
}
