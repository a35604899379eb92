package tenure

import (
	"cmp"
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"time"
)

// ElectionState tells what a candidate is doing.
type ElectionState string

const (
	// ElectionIdle means that it neither campaigns nor leads.
	ElectionIdle ElectionState = "idle"
	// ElectionCampaigning means that it waits in the queue, or is trying to reach the cluster.
	ElectionCampaigning ElectionState = "campaigning"
	// ElectionLeading means that it holds the lease.
	ElectionLeading ElectionState = "leading"
	// ElectionStopping means that it no longer leads, but its work has not returned yet.
	ElectionStopping ElectionState = "stopping"
	// ElectionUnhealthy means that it waits for its [HealthCheck] to pass.
	ElectionUnhealthy ElectionState = "unhealthy"
)

// ElectionStatus is a snapshot of a candidate.
type ElectionStatus struct {
	State ElectionState
	// Token is the fencing token, and Remaining is how long it leads if no renewal succeeds. Both are 0 unless it
	// leads.
	Token     uint64
	Remaining time.Duration
	// Terms is the number of terms that it has begun.
	Terms uint64
	// LastError says why its last attempt to campaign failed. It is cleared when the candidate is queued or elected.
	LastError error
	// Guarded is true if the candidate registers with `tenure guard`, and the guard has confirmed that it watches this
	// process.
	Guarded bool
}

// Status returns the state of this candidate, for metrics. It reads the clock, and sends nothing.
func (e *Election) Status() ElectionStatus {
	t := e.tracker
	t.mutex.Lock()
	defer t.mutex.Unlock()
	status := ElectionStatus{State: cmp.Or(t.waiting, ElectionIdle), Terms: t.terms, LastError: t.lastError}
	if guard := e.client.guard; guard != nil && !e.options.Unguarded {
		status.Guarded = guard.isGuarded.Load() && !t.isUnregistered.Load()
	}
	if t.work != nil {
		status.Remaining = t.work.lease.Remaining()
	}
	switch {
	case status.Remaining > 0:
		status.State, status.Token = ElectionLeading, t.work.lease.token
	case t.isWorking():
		status.State = ElectionStopping
	}
	return status
}

// IsLeader tells whether this candidate holds the lease. It reads the clock, and sends nothing.
func (e *Election) IsLeader() bool { return e.Status().State == ElectionLeading }

// CheckHealth is for a liveness probe. It fails if work is still running more than tolerance after its lease has
// expired, or after [Election.RunUntil] has given it up. An outage or a failing [HealthCheck] alone does not fail it.
func (e *Election) CheckHealth(tolerance time.Duration) error {
	t := e.tracker
	t.mutex.Lock()
	defer t.mutex.Unlock()
	if t.work == nil {
		return nil
	}
	// The clock is read first, so that a pause of this goroutine cannot make a renewed lease look expired.
	at := now()
	overdue := at - min(t.work.lease.hold.expiry(), time.Duration(t.work.givenUpAt.Load()))
	if overdue > max(tolerance, 0) && t.isWorking() {
		return fmt.Errorf("%w (the term of %q with token %d ended %v ago)",
			ErrStillRunning, e.name, t.work.lease.token, overdue.Round(time.Millisecond))
	}
	return nil
}

// tracker has the local state of a candidate.
type tracker struct {
	mutex     sync.Mutex
	terms     uint64
	lastError error
	// work is that of the last term, or nil. No term begins before it has returned.
	work *leaseWork
	// isAccepted is set once the candidate was queued or elected, which proves its credential right.
	isAccepted bool
	// isRunning is set during RunUntil.
	isRunning bool
	// waiting is ElectionCampaigning or ElectionUnhealthy while RunUntil waits for a term, and otherwise empty.
	waiting ElectionState
	// isUnregistered is set if the guard had no room for the newest request.
	isUnregistered atomic.Bool
}

func (t *tracker) update(change func()) {
	t.mutex.Lock()
	defer t.mutex.Unlock()
	change()
}

// beginRun returns false if another RunUntil is running.
func (t *tracker) beginRun() (ok bool) {
	t.update(func() { ok, t.isRunning = !t.isRunning, true })
	return ok
}

func (t *tracker) endRun() { t.update(func() { t.isRunning, t.waiting = false, "" }) }

func (t *tracker) setWaiting(state ElectionState) { t.update(func() { t.waiting = state }) }

func (t *tracker) failed(err error) { t.update(func() { t.lastError = err }) }

func (t *tracker) accepted() { t.update(func() { t.isAccepted, t.lastError = true, nil }) }

// beginTerm shows the candidate as the leader. OnStopped must follow.
func (t *tracker) beginTerm(work *leaseWork) {
	t.update(func() { t.work, t.terms, t.waiting = work, t.terms+1, "" })
}

func (t *tracker) wasAccepted() bool {
	t.mutex.Lock()
	defer t.mutex.Unlock()
	return t.isAccepted
}

// isWorking tells whether the work of the last term is running. The caller has the mutex.
func (t *tracker) isWorking() bool { return t.work != nil && !isClosed(t.work.stopped) }

// awaitStuckWork waits until work that RunUntil has given up has returned, or until ctx ends.
func (t *tracker) awaitStuckWork(ctx context.Context) {
	var work *leaseWork
	if t.update(func() { work = t.work }); work != nil {
		await(ctx, work.stopped, noTime)
	}
}
