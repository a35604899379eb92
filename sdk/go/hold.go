package tenure

import (
	"cmp"
	"context"
	"math/rand/v2"
	"sync"
	"time"
)

// unanswered is the due time of a hold whose renewal is on its way.
const unanswered = noTime

const (
	// claimTime is the time for which a grant from the queue lasts without a renewal.
	claimTime = 2 * time.Second
	// claimDelay keeps the first renewal out of the way of the release of a short hold.
	claimDelay = 50 * time.Millisecond
)

// safeDuration returns the part of a duration that a holder may count on, although clocks run at different rates.
func safeDuration(duration time.Duration) time.Duration {
	return duration - duration/500 - time.Millisecond
}

type terms struct {
	stopBefore, renewEvery time.Duration
	// jitter is the share of renewEvery by which a renewal may be earlier or later.
	jitter float64
}

func newTerms(duration, stopBefore time.Duration) terms {
	return terms{stopBefore: cmp.Or(stopBefore, duration/3), renewEvery: duration * 2 / 15}
}

// interval returns the time from one renewal to the next, after a grant of this duration.
func (t terms) interval(granted time.Duration) time.Duration {
	return renewalDelay(t.renewEvery, granted, t.jitter, rand.Float64())
}

// hold is the deadline of one grant. Its times are readings of the clock, and its end is final.
type hold struct {
	terms
	ctx    context.Context
	cancel context.CancelCauseFunc
	// wanted ends with ctx, and when the holder is asked to yield. Only the latter closes yielded.
	wanted   context.Context
	unwanted context.CancelCauseFunc
	yielded  chan struct{}
	// due is the time of the next renewal, and granted the duration of the last. The mutex of the keeper guards them.
	due, granted time.Duration
	// registration is nil without a guard, and for a shard, which the registration of its worker covers.
	registration *registration

	mutex    sync.Mutex
	deadline time.Duration
	failure  error
	// isEndedLocally is set if this process has ended the lease on purpose, which is not a loss.
	isEndedLocally bool
	// yieldAt is the time after which renewals are refused. It is nil unless the holder is asked to yield.
	yieldAt *time.Duration
	facts   reportFacts
}

func newHold(terms terms, sent, duration time.Duration) *hold {
	h := &hold{terms: terms, deadline: sent + safeDuration(duration), granted: duration}
	h.due = sent + terms.interval(duration)
	h.ctx, h.cancel = context.WithCancelCause(context.Background())
	h.wanted, h.unwanted = context.WithCancelCause(h.ctx)
	h.yielded = make(chan struct{})
	h.facts = reportFacts{due: h.due, sent: noTime}
	return h
}

// unclaimedHold returns the hold of a grant from the queue if the holder may act before it claims it, or else nil.
// validFor counts from sent. More than the whole time for the claim is left only by a clock that has stood still.
func unclaimedHold(terms terms, duration, validFor, sent, at time.Duration) *hold {
	left, whole := sent+safeDuration(validFor)-at, min(duration, claimTime)
	if left < whole/2+terms.stopBefore || left > whole {
		return nil
	}
	h := newHold(terms, sent, validFor)
	h.due = at + min(claimDelay, terms.renewEvery/4)
	h.facts.due = h.due
	return h
}

// remaining returns the time for which the holder may go on, and ends the hold if there is none.
func (h *hold) remaining(at time.Duration) time.Duration {
	h.mutex.Lock()
	defer h.mutex.Unlock()
	if left := h.deadline - h.stopBefore - at; left > 0 && h.ctx.Err() == nil {
		return left
	} else if h.ctx.Err() == nil {
		h.facts.noteMissed(h.deadline-h.stopBefore, at)
	}
	h.finish(&LostError{Reason: "NOT_RENEWED", Cause: h.failure})
	return 0
}

func (h *hold) renewed(at, sent, duration time.Duration) {
	if h.remaining(at) > 0 {
		h.mutex.Lock()
		defer h.mutex.Unlock()
		h.deadline, h.failure = max(h.deadline, sent+safeDuration(duration)), nil
		h.facts.due, h.facts.lastReason = sent+h.renewEvery, ""
	}
}

func (h *hold) failed(failure error) {
	h.mutex.Lock()
	defer h.mutex.Unlock()
	h.failure = failure
	h.facts.lastReason = cmp.Or(details(failure).Reason, h.facts.lastReason)
}

// awaitsRelease tells whether the cluster rejects renewals for this reason, but keeps the lease for its holder until
// the release or the deadline.
func awaitsRelease(reason string) bool { return reason == "PREEMPTED" || reason == "REVOKED" }

// end notes that the cluster has rejected the hold.
func (h *hold) end(reason string) {
	h.mutex.Lock()
	defer h.mutex.Unlock()
	// The guard must still end a hold whose process dies while its work stops.
	if !awaitsRelease(reason) {
		h.registration.drop()
	}
	h.finish(&LostError{Reason: reason})
}

func (h *hold) finish(loss *LostError) {
	h.cancel(loss)
	h.registration.dropAtExpiry()
}

func (h *hold) apply(result renewResult, sent time.Duration) {
	if result.Lost != nil {
		h.end(result.Lost.Reason)
	} else {
		h.renewed(now(), sent, time.Duration(result.Renewed.Duration))
		h.askToYield(sent, result.Renewed.YieldIn)
	}
}
