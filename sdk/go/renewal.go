package tenure

import (
	"cmp"
	"context"
	"math/rand/v2"
	"slices"
	"sync/atomic"
	"time"
)

// renewal sends a renewal or a claim as the policy decides.
type renewal struct {
	transport *transport
	items     []object
	schedule  schedule
	// end returns the time until which a response is of use.
	end func() time.Duration
	// endsAfter is told of each failure and of a long silence, and returns whether the renewal is given up.
	endsAfter func(*Error) bool
	winner    atomic.Pointer[renewalAttempt]
}

type renewalAttempt struct {
	route
	sent    time.Duration
	answer  *message
	failure *Error
}

// run returns the attempt that gets the first response, or nil.
func (r *renewal) run(ctx context.Context) *renewalAttempt {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(errSilent)
	t, ended, silentAt := r.transport, make(chan *renewalAttempt), r.schedule.begun+r.schedule.left/2
	var policy race[*endpoint]
	var open []*renewalAttempt
	for endpoints := t.renewalOrder(); ctx.Err() == nil; endpoints = t.list() {
		at, end := now(), r.end()
		if len(open) > 0 && at >= max(silentAt, open[0].sent+r.schedule.step()) {
			silentAt = noTime
			r.endsAfter(errorf(OutcomeUnknown, "%s: %w", open[0].endpoint.url, errSilent))
		}
		next := policy.step(at, r.schedule, end, endpoints)
		if next.send != nil {
			// The connections and the address of a silent attempt may be to blame.
			for _, silent := range filter(open, func(a *renewalAttempt) bool { return a.endpoint == *next.send }) {
				silent.avoidAddress()
				t.pool.drop(silent.endpoint)
			}
			a := &renewalAttempt{route: route{endpoint: *next.send, isRenewal: true, left: r.schedule.left}, sent: at}
			open = append(open, a)
			go r.send(ctx, a, max(end-at, time.Millisecond), ended)
			continue
		} else if next.waitUntil == 0 {
			return nil
		}
		select {
		case a := <-ended:
			if a.failure == nil {
				cancel(errOvertaken)
				t.load.Store(loadOfResponse(now(), a.sent, r.schedule, a.answer.Overloaded))
				t.standby.renewed(a.endpoint, a.announcement)
				return a
			} else if r.endsAfter(a.failure) && len(open) == 1 {
				return nil
			}
			index := slices.Index(open, a)
			open = slices.Delete(open, index, index+1)
			policy.failed(now(), r.schedule, index, a.hasConnected, a.failure.RetryAfter, rand.Float64())
		case <-time.After(min(next.waitUntil-at, maxSleep)):
		case <-ctx.Done():
		}
	}
	return nil
}

// send makes an attempt, and reports its end unless another has got a response before it.
func (r *renewal) send(ctx context.Context, a *renewalAttempt, timeout time.Duration, ended chan<- *renewalAttempt) {
	t, c := r.transport, renewCall(r.items)
	check, leads := c.read, a.endpoint != t.current()
	c.read = func(answer *message) (bool, *Error) {
		if _, failure := check(answer); failure != nil {
			return false, failure
		}
		// The pool keeps the connection only if the client has moved to its endpoint.
		if a.answer, a.isLate = answer, !r.winner.CompareAndSwap(nil, a); leads && !a.isLate {
			t.follow(a.endpoint)
		}
		return true, nil
	}
	if _, a.failure = t.attempt(ctx, &a.route, c, timeout); a.failure != nil || !a.isLate {
		select {
		case ended <- a:
		case <-ctx.Done():
		}
	}
}

// claim sends the first renewal of grants of this duration, and waits for a response until the deadline. After an
// error, each result is empty.
func (t *transport) claim(
	ctx context.Context, items []object, duration, deadline time.Duration,
) (results []renewResult, sent time.Duration, err error) {
	last := errorf(OutcomeUnknown, "no replica has confirmed the grant in time: use a longer Duration")
	mayRefreshToken := t.tokenSource != nil
	r := &renewal{transport: t, items: items, schedule: newSchedule(now(), min(claimTime, duration), 0, t.lastLoad())}
	r.end = func() time.Duration { return deadline }
	r.endsAfter = func(failure *Error) bool {
		if last = failure; mayRefreshToken && failure.Status == "UNAUTHENTICATED" {
			mayRefreshToken = false
			return !t.tokenSource.awaitRefresh(ctx, deadline)
		}
		return !failure.temporary()
	}
	if won := r.run(ctx); won != nil {
		return won.answer.Results, won.sent, nil
	} else if last.temporary() {
		last = last.as(OutcomeUnknown)
	}
	return make([]renewResult, len(items)), now(), cmp.Or(context.Cause(ctx), error(last))
}
