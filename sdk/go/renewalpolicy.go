package tenure

import (
	"slices"
	"time"
)

// This file decides when a renewal is sent, hedged, retried and given up, and where each attempt goes. Nothing here
// reads a clock, draws a random number or does I/O. Times count from any fixed moment, and random is from 0 to 1.
// All SDKs make the same decisions, which sdk-tests/renewals.json records. See docs/contributing/sdk-rules.md.
const (
	// minHedgeDelay is the shortest silence after which a renewal is hedged.
	minHedgeDelay = 20 * time.Millisecond
	// A client that can reach only one endpoint sends searchHedges hedges, at least minSearchStep apart.
	searchHedges  = 10
	minSearchStep = 100 * time.Millisecond
	// quickResponse is the slowest response after which a silence is taken for a dead replica, not for a busy cluster.
	quickResponse = time.Second
	// An overloaded cluster gets a hedge only after overloadPatience times its last response time.
	overloadPatience = 4
	// overloadTime is the time for which a client believes a report of overload.
	overloadTime   = 30 * time.Second
	minBackoff     = 10 * time.Millisecond
	maxBackoff     = 500 * time.Millisecond
	maxRejoinDelay = 10 * time.Second
)

func scale(d time.Duration, factor float64) time.Duration { return time.Duration(float64(d) * factor) }

// renewalDelay returns the time from sending a successful renewal to sending the next one.
func renewalDelay(interval, granted time.Duration, jitter, random float64) time.Duration {
	return scale(min(interval, granted/3), max(1+jitter*(2*random-1), 0))
}

// postponed returns the time of the next renewal after a report of overload: halfway to the end, or after three intervals.
func postponed(due, sent, end time.Duration) time.Duration {
	return max(due, sent+min((end-sent)/2, 3*(due-sent)))
}

// rejoinDelay returns the pause before a heartbeat asks for its lost lease again, after so many calls that have failed.
func rejoinDelay(duration time.Duration, failures int, random float64) time.Duration {
	return scale(min(duration/4, maxRejoinDelay)/(4>>min(failures, 2)), random)
}

// load is what the last renewal of a client has shown of the cluster.
type load struct {
	isSlow                        bool
	overloadedUntil, responseTime time.Duration
}

// loadOfResponse judges a response that has arrived now, for an attempt that was sent then.
func loadOfResponse(now, sent time.Duration, s schedule, isOverloaded bool) load {
	if isOverloaded {
		return load{true, now + overloadTime, now - sent}
	}
	return load{isSlow: now-sent > quickResponse || s.interval > 0 && now-sent > s.interval}
}

// isLight tells whether the cluster had time to spare, so that a client may open connections that it might not need.
func (l load) isLight() bool { return !l.isSlow }

// schedule has the times of one renewal.
type schedule struct {
	// patience is the silence after which it is hedged.
	begun, left, interval, patience time.Duration
	maySearch                       bool
}

// newSchedule plans a renewal that should succeed within the time left. A claim has an interval of 0.
func newSchedule(now, left, interval time.Duration, l load) schedule {
	patience := max(left/2, minHedgeDelay)
	if now < l.overloadedUntil {
		patience = max(patience, left-left/4, overloadPatience*l.responseTime)
	}
	return schedule{now, left, interval, patience, l.isLight()}
}

func (s schedule) step() time.Duration { return s.patience / searchHedges }

// attemptDue returns the time at which an attempt begins beside so many open ones. The third waits for one and a half
// intervals, so that slow responses at most double what a client sends.
func (s schedule) attemptDue(open int) time.Duration {
	switch open {
	case 0:
		return s.begun
	case 1:
		return s.begun + s.patience
	case 2:
		return s.begun + max(s.patience, s.interval)*3/2
	}
	return noTime
}

// searchDue returns the time of another attempt at the only reachable endpoint, given the sending of the newest.
func (s schedule) searchDue(open int, newest time.Duration) time.Duration {
	if open > searchHedges {
		return noTime
	}
	return newest + max(s.step(), minSearchStep)
}

// step is the next thing to do for a renewal. Its zero value means to give up.
type step[E any] struct {
	// send is the endpoint for an attempt, on a connection that no other attempt uses. Ask again after sending it.
	send *E
	// waitUntil is the time at which to ask again, unless an attempt ends before.
	waitUntil time.Duration
}

// race has the attempts of a renewal. An attempt is named by its index among the open ones.
type race[E comparable] struct {
	// open has the endpoint of each open attempt, and sent the time of its sending. The oldest comes first.
	open []E
	sent []time.Duration
	// unreachable has the endpoints whose last attempt could not connect.
	unreachable []E
	failures    int
	// resumeAt is the end of the backoff after a failure.
	resumeAt time.Duration
}

// step decides the next step. A response is of use until end. There is at least one endpoint, the preferred first.
func (r *race[E]) step(now time.Duration, s schedule, end time.Duration, endpoints []E) step[E] {
	if now >= end {
		return step[E]{}
	}
	due := r.resumeAt
	if len(r.open) > 0 {
		// Attempts that fail at once are not silent, and hedges would only multiply them.
		due = max(due, s.attemptDue(1), r.sent[0]+s.step())
	}
	if now >= due {
		var endpoint E
		if due, endpoint = r.nextAttempt(now, s, endpoints); due <= now {
			r.open, r.sent = append(r.open, endpoint), append(r.sent, now)
			return step[E]{send: &endpoint}
		}
	}
	return step[E]{waitUntil: min(due, end)}
}

func (r *race[E]) openAt(e E) int { return len(filter(r.open, func(its E) bool { return its == e })) }

// nextAttempt returns the earlier of two attempts: at an endpoint that is silent, and at one that has no attempt.
func (r *race[E]) nextAttempt(now time.Duration, s schedule, all []E) (time.Duration, E) {
	reachable := filter(all, func(e E) bool { return !slices.Contains(r.unreachable, e) })
	if len(reachable) == 0 {
		reachable = all
	}
	silent, newest := 0, time.Duration(0)
	for i, e := range r.open {
		if slices.Contains(reachable, e) {
			silent, newest = silent+1, r.sent[i]
		}
	}
	due := s.attemptDue(silent)
	endpoint := slices.MinFunc(reachable, func(a, b E) int { return r.openAt(a) - r.openAt(b) })
	if r.openAt(endpoint) == 0 {
		due = noTime
	} else if s.maySearch && len(reachable) == 1 {
		due = s.searchDue(silent, newest)
	}
	free := filter(all, func(e E) bool { return r.openAt(e) == 0 })
	if freeDue := s.attemptDue(len(all) - len(free)); len(free) > 0 && max(freeDue, now) < due {
		return freeDue, free[0]
	}
	return due, endpoint
}

// failed ends an attempt, and begins the backoff. A short lease gets as many attempts as a long one.
func (r *race[E]) failed(
	now time.Duration, s schedule, attempt int, hasConnected bool, retryAfter time.Duration, random float64,
) {
	endpoint := r.open[attempt]
	r.open, r.sent = slices.Delete(r.open, attempt, attempt+1), slices.Delete(r.sent, attempt, attempt+1)
	if r.unreachable = filter(r.unreachable, func(e E) bool { return e != endpoint }); !hasConnected {
		r.unreachable = append(r.unreachable, endpoint)
	}
	backoff := min(max(minBackoff<<min(r.failures, 6), retryAfter), max(s.left/10, minBackoff), maxBackoff)
	r.failures, r.resumeAt = r.failures+1, now+scale(backoff, (1+random)/2)
}

func filter[T any](all []T, keeps func(T) bool) []T {
	return slices.DeleteFunc(slices.Clone(all), func(each T) bool { return !keeps(each) })
}
