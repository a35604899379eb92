package tenure

import (
	"cmp"
	"sync"
	"sync/atomic"
	"time"
)

// docs/contributing/sdk-rules.md explains these numbers, which all SDKs share.
const (
	// The attempt timeout doubles after this many silent attempts in a row.
	silencesUntilSlow = 3
	// Behind one address, a stream that had opened within fastOpen reconnects with short attempts first.
	fastOpen      = 500 * time.Millisecond
	shortAttempts = 6
	shortTimeout  = time.Second
	// New streams begin with short attempts too, for this long after such a break or until a slow response.
	shortPeriod = 30 * time.Second
	// The delays that follow from the time that a lease has left stay within these bounds.
	minUrgentDelay = 10 * time.Millisecond
	maxUrgentDelay = 250 * time.Millisecond
)

// lookupWait returns the longest wait for the name server, if a renewal began with this much time left.
func lookupWait(left time.Duration) time.Duration {
	return min(max(left/10, minUrgentDelay), maxUrgentDelay)
}

// nextAddressDelay returns the time after which the next address of a name is tried beside one that does not respond.
func nextAddressDelay(left time.Duration) time.Duration {
	return min(max(left/4, minUrgentDelay), maxUrgentDelay)
}

// releaseHedges returns the times of the hedges of an attempt to release, counted from that attempt.
func releaseHedges(timeout time.Duration, isDense bool) (delays []time.Duration) {
	for delay := shortTimeout; isDense && delay < timeout && len(delays) < shortAttempts; delay += shortTimeout {
		delays = append(delays, delay)
	}
	return delays
}

// latency is what a client has recently seen of response times.
type latency struct {
	silences   atomic.Int64
	shortUntil atomic.Int64

	mutex       sync.Mutex
	lastSilence time.Duration
}

// noteSilence counts a silent attempt. Those that overlap count once, because one frozen replica explains them all.
func (l *latency) noteSilence(sent, at time.Duration) {
	l.mutex.Lock()
	defer l.mutex.Unlock()
	if sent >= l.lastSilence {
		l.silences.Add(1)
		l.lastSilence = at
	}
}

// pace chooses the timeouts of the attempts of one call. It reads no clock.
type pace struct {
	latency *latency
	// usual is the attempt timeout of the client. A release that has little time has its own.
	usual, own time.Duration

	sent, timeout                  time.Duration
	shortAttempts                  int
	isShort, openedFast, hasWorked bool
	// wasShed is set if a replica without a quorum has ended the stream, which is then retried beyond its timeout.
	wasShed bool
	// misses counts the attempts since a replica last responded.
	misses int
}

// maxMisses is the number of failed attempts after which a shed stream has tried every replica.
const maxMisses = 8

// begin returns the timeout of the next attempt. Each round through the replicas allows more time.
func (p *pace) begin(at, deadline time.Duration, round int) time.Duration {
	timeout, left := min(cmp.Or(p.own, p.usual)*time.Duration(round), attemptTimeout), deadline-at
	if p.isShort = p.shortAttempts > 0; p.isShort {
		p.shortAttempts--
		timeout = min(timeout, shortTimeout)
	} else if p.own == 0 && p.latency.silences.Load() >= silencesUntilSlow {
		timeout = max(timeout, 2*p.usual)
	}
	// A stream must outlast the change to slow responses, so its last attempt is not cut short.
	if p.hasWorked {
		left = max(left, 2*p.usual)
	}
	p.sent, p.timeout = at, max(min(timeout, left), time.Millisecond)
	return p.timeout
}

// answered notes the first message of an attempt, or an error from a replica.
func (p *pace) answered(at time.Duration) {
	p.openedFast = at-p.sent <= fastOpen
	if at-p.sent > shortTimeout {
		p.latency.shortUntil.Store(0)
	}
	if at-p.sent < p.usual {
		p.latency.silences.Store(0)
	}
}

// failed notes the end of an attempt, and tells whether the call gets its whole timeout again.
func (p *pace) failed(at time.Duration, failure *Error, heard, hasOneAddress bool) bool {
	// Timers run on another clock, so most of a timeout counts as all of it.
	isSilent := at-p.sent >= p.timeout*9/10
	p.misses++
	if failure.Reason != "" {
		p.misses = 0
	}
	p.wasShed = p.wasShed && (hasOneAddress || p.misses < maxMisses)
	switch {
	case heard:
		p.hasWorked, p.wasShed, p.shortAttempts = true, failure.Reason == "NO_RAFT_LEADER", 0
		if hasOneAddress && p.openedFast {
			p.shortAttempts = shortAttempts
			p.latency.shortUntil.Store(int64(at + shortPeriod))
		}
	case failure.Reason != "":
		p.answered(at)
	case p.isShort:
		return isSilent && p.hasWorked
	case isSilent && failure.Kind == OutcomeUnknown && p.timeout >= p.usual:
		p.latency.noteSilence(p.sent, at)
	}
	return heard
}
