package tenure

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"time"
)

// supervisor runs the work of one term. It feeds events to the policy, and carries out its decisions.
type supervisor struct {
	work   *leaseWork
	lease  *Lease
	policy *termPolicy
	// shutdown is the context of RunUntil. healthy ends when the leader must step down because of its health check.
	shutdown, healthy context.Context
	// ctx is the context of the work.
	ctx    context.Context
	cancel context.CancelCauseFunc
}

func newSupervisor(shutdown, healthy context.Context, work *leaseWork) *supervisor {
	s := &supervisor{work: work, lease: work.lease, shutdown: shutdown, healthy: healthy}
	s.policy = newTermPolicy(s.lease.duration, s.lease.hold.stopBefore)
	ctx, cancel := context.WithCancelCause(context.WithoutCancel(shutdown))
	s.ctx, s.cancel = &checkedContext{ctx, s.cancelIfDue}, cancel
	return s
}

func (s *supervisor) isShuttingDown() bool {
	return s.shutdown.Err() != nil || s.lease.client.open.Err() != nil
}

// cancelIfDue reads the clock, and cancels the work if it must stop. The first cause stays.
func (s *supervisor) cancelIfDue() {
	if lost := s.lease.hold.loss(); lost != nil {
		s.cancel(lost)
	} else if s.isShuttingDown() {
		s.cancel(ErrShutdown)
	} else if s.healthy.Err() != nil {
		s.cancel(context.Cause(s.healthy))
	} else if isClosed(s.lease.hold.yielded) {
		s.cancel(ErrYielded)
	}
}

// run calls the work, ends the term, and returns what follows it. The error is set if the call fails.
func (s *supervisor) run(work func(context.Context, *Term) error) (afterTerm, error) {
	action, result := s.supervise(goGuarded(func() error {
		defer close(s.work.stopped)
		return work(s.ctx, &Term{s.work})
	}))
	s.cancel(nil)
	s.lease.hold.note(func(f *reportFacts) { f.stopCause = stopCauses[s.policy.reason] })
	if action.then == thenStillRunning {
		s.work.givenUpAt.Store(int64(now()))
	} else if result.isFatal {
		s.lease.noteFailure("panic")
		s.lease.expireWithReport()
	} else if result.err == nil {
		s.lease.noteSuccess()
		s.lease.hold.noteOutcome("FINISHED", "")
	} else if action.then == thenFail && !isClosed(s.lease.hold.yielded) {
		s.lease.noteFailure(typeName(result.err))
	}
	if !action.release {
		s.work.mustExpire.Store(true)
	}
	s.work.settle()
	s.lease.logLoss()
	switch {
	case action.then == thenStillRunning:
		return action.then, ErrStillRunning
	case result.isFatal:
		return action.then, fmt.Errorf("tenure: the leader's work did not return: %w", result.err)
	case action.then == thenFail:
		return action.then, result.err
	case action.then != thenCampaign && s.lease.revealedLoss.Load() != nil:
		return action.then, s.lease.revealedLoss.Load()
	case result.err != nil && !s.isCancellation(result.err):
		s.lease.log(slog.LevelWarn, "the leader's work failed after it was cancelled", "cause", result.err)
	}
	return action.then, nil
}

// supervise returns the action that ends the term, and the result of the work if it has ended.
func (s *supervisor) supervise(results <-chan callResult) (termAction, callResult) {
	for {
		hasStopped := isClosed(s.work.stopped)
		// Work that reads the clock may have ended because of an event that the policy does not know yet.
		s.feedEvents()
		if hasStopped {
			result := <-results
			return s.policy.onEnded(s.classify(result), !result.isFatal), result
		}
		switch action := s.policy.onTimer(now()); action.kind {
		case actionAbort:
			// A goroutine cannot be aborted. A slow logger must not delay the give-up.
			go s.lease.log(slog.LevelWarn, "the leader's work was cancelled, but has not stopped")
		case actionEnd:
			return action, callResult{}
		}
		s.wait()
	}
}

// feedEvents feeds all events that have happened. Each is final, and the policy ignores a repeat.
func (s *supervisor) feedEvents() {
	// Close ends the lease after it has closed the client, so this order never shows that loss without its shutdown.
	lost, _ := s.lease.Err().(*LostError)
	at := now()
	if s.isShuttingDown() {
		s.apply(s.policy.onShutdown(at))
	}
	if s.healthy.Err() != nil {
		s.apply(s.policy.onUnhealthy(at))
	}
	if isClosed(s.lease.hold.yielded) {
		s.apply(s.policy.onYield())
	}
	if lost != nil {
		remaining := time.Duration(0)
		// After any other loss, the cluster may have granted the lease again.
		if lost.Reason == "NOT_RENEWED" || awaitsRelease(lost.Reason) || s.lease.hold.loss() == nil {
			remaining = max(s.lease.hold.expiry()-at, 0)
		}
		s.apply(s.policy.onLost(at, remaining))
	}
}

func (s *supervisor) apply(action termAction) {
	if action.kind == actionCancel {
		s.cancelIfDue()
	}
}

// wait returns when the work ends or must be cancelled. It also returns after maxSleep, to look for further events.
func (s *supervisor) wait() {
	timeout := maxSleep
	if s.policy.timer != noTime {
		timeout = min(timeout, s.policy.timer-now())
	}
	var shutdown, closed, unhealthy, unwanted <-chan struct{}
	if s.policy.state == termWorking {
		shutdown, closed = s.shutdown.Done(), s.lease.client.open.Done()
		unhealthy, unwanted = s.healthy.Done(), s.lease.hold.yielded
	}
	var lost <-chan struct{}
	if s.policy.deadline == noTime {
		lost = s.lease.hold.ctx.Done()
	}
	select {
	case <-s.work.stopped:
	case <-shutdown:
	case <-closed:
	case <-unhealthy:
	case <-unwanted:
	case <-lost:
	case <-time.After(timeout):
	}
}

func (s *supervisor) classify(result callResult) workEnd {
	switch {
	case result.isFatal:
		return workFatal
	case result.err == nil || s.isCancellation(result.err):
		return workOK
	default:
		return workError
	}
}

// isCancellation tells whether an error of the work only repeats that the term was cancelled.
func (s *supervisor) isCancellation(err error) bool {
	if s.policy.reason == stopNone {
		return false
	}
	// The work may also use the context of RunUntil.
	signals := []error{s.ctx.Err(), context.Cause(s.ctx), s.lease.Err(), s.shutdown.Err(), context.Cause(s.shutdown)}
	return slices.ContainsFunc(signals, func(signal error) bool { return errors.Is(err, signal) })
}
