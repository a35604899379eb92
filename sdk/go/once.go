package tenure

import (
	"cmp"
	"context"
	"errors"
	"sync"
	"time"
)

// errAlreadyDone ends a request whose due time is completed.
var errAlreadyDone = errors.New("tenure: the run is already done")

// OnceOptions has the settings of a run. Its zero value is valid.
type OnceOptions struct {
	// LeaseOptions has the settings of the hold. A run refuses Limit, Weight and Shared.
	LeaseOptions
	// AtMostOnce completes the run before the work, so that nobody repeats it after a crash.
	AtMostOnce bool
}

// Once waits until this process holds the lease for the run with this due time, or until somebody has completed that
// run or a later one. In that case it returns nil and no error. Call [Lease.Complete] after the work, and release the
// lease in any case. Without the completion, a standby runs it again.
//
// All machines must name the same due time, so take it from the schedule and not from the clock. A fraction of a
// second is cut off. The cluster refuses a time that is more than 60 s ahead.
func (c *Client) Once(ctx context.Context, name string, due time.Time, options OnceOptions) (*Lease, error) {
	if due.Unix() < 1 || due.UTC().Year() > 9999 {
		return nil, errorf(Misuse, "due is %v, but must be the time for which the run is scheduled, after 1970", due)
	} else if options.hasShare() || options.Weight != 0 {
		return nil, errorf(Misuse, "a run has one holder: leave Limit, Weight and Shared out")
	}
	request := wish{LeaseOptions: options.LeaseOptions, dueTime: time.Unix(due.Unix(), 0).UTC()}
	run, err := c.acquire(ctx, name, request, true, new(sync.WaitGroup))
	if err == errAlreadyDone {
		return nil, nil
	} else if err != nil || !options.AtMostOnce {
		return run, err
	}
	if err := run.complete(ctx, nil); err != nil {
		run.hold.setReceived(false)
		_ = run.resign("")
		return nil, err
	}
	return run, nil
}

// RunOnce calls work unless the run is done, and tells whether it has called it. It waits as [Client.Once] does. If
// work returns nil, the run is completed, even if ctx has ended. After an error the lease is only released, with a
// failure, so that a standby runs it again. After a panic it is left to expire, because goroutines of the work may
// still run, and the failure is recorded at once.
//
// The context of work ends with ctx, with the hold, and when the holder is asked to yield. Work that stops early must
// return an error. RunOnce returns that error, joined with a [*LostError] if the hold has ended before the completion.
// After a loss or a yield, the result matches [context.Canceled] only if ctx has ended.
func (c *Client) RunOnce(
	ctx context.Context, name string, due time.Time, options OnceOptions, work func(context.Context, *Lease) error,
) (ran bool, err error) {
	run, err := c.Once(ctx, name, due, options)
	if run == nil {
		return false, err
	}
	running := c.beginWork(run)
	if running == nil {
		return false, ErrClosed
	}
	defer func() {
		if running.finish(); err == nil {
			err = run.unknownLoss()
		}
	}()
	// The completion of AtMostOnce may have outlasted the hold.
	if lost := run.Err(); lost != nil {
		return false, lost
	}
	hasFailed := true
	defer func() {
		// A run that nobody repeats must still name the next one.
		if hasFailed && options.AtMostOnce && run.Err() == nil {
			_ = run.complete(context.WithoutCancel(ctx), run.result.Load())
		}
	}()
	if err := run.perform(ctx, work); err != nil {
		if run.interrupted(ctx, err) {
			return true, withLoss(run.stepDown(), notCanceled{err})
		}
		return true, withLoss(run.loss(), err)
	}
	hasFailed = false
	// Close may have ended the run, and the work may have returned early for that. A run that is completed already has
	// no completion that could show whether the cluster still counts a lost hold.
	if run.Err() != nil && (run.hold.loss() != nil) == run.completed.Load() {
		return true, run.Err()
	}
	return true, run.Complete(context.WithoutCancel(ctx))
}

// loss returns the end of the hold, unless the program has caused it by a release.
func (l *Lease) loss() error {
	if lost, _ := l.Err().(*LostError); lost != nil && lost.Reason != "RELEASED" {
		return lost
	}
	return nil
}

// DueTime returns the due time of a lease from [Client.Once], in UTC. It is zero for any other lease.
func (l *Lease) DueTime() time.Time { return l.dueTime }

// SetNextDue sets the due time of the run that follows. The completion sends it, so that the job can be overdue.
func (l *Lease) SetNextDue(due time.Time) error {
	due = time.Unix(due.Unix(), 0).UTC()
	if l.dueTime.IsZero() {
		return errorf(Misuse, "the lease %s has no due time, and so no next one: acquire it with Once", l.name)
	} else if !due.After(l.dueTime) || due.Year() > 9999 {
		return errorf(Misuse, "the next due time is %v, but must be after %v and before the year 10000", due, l.dueTime)
	}
	l.nextDue.Store(&due)
	// A run that is completed already needs another completion to send it.
	l.completed.Store(false)
	return nil
}

// Complete marks the run as done, so that nobody is granted its due time or an earlier one again. The hold goes on,
// and a repeat is harmless. It fails with a [*LostError] if the hold has ended at the cluster, so that another process
// may run it again. It reports a success, unless [Lease.SetResult] has said otherwise.
func (l *Lease) Complete(ctx context.Context) error {
	return l.complete(ctx, cmp.Or(l.result.Load(), &HoldResult{}))
}

func (l *Lease) complete(ctx context.Context, result *HoldResult) error {
	if l.dueTime.IsZero() {
		return errorf(Misuse, "the lease %s has no due time to complete: acquire it with Once", l.name)
	} else if l.completed.Load() {
		l.result.CompareAndSwap(nil, result)
		return nil
	}
	body := object{"token": l.token}
	if result != nil {
		body["result"] = result
	}
	if nextDue := l.nextDue.Load(); nextDue != nil {
		body["next"] = object{"dueTime": nextDue}
	}
	// A hold that counts as lost here may still last at the cluster, and then saves a second run.
	_, err := l.client.transport.unary(ctx, &call{path: l.client.path(l.name) + "/complete", body: body})
	switch failure := details(err); {
	case err == nil:
		l.completed.Store(true)
		// The cluster ignores the result of a second completion, so the release must bring it.
		l.result.CompareAndSwap(nil, result)
	case failure.Reason == "HOLD_ENDED":
		l.hold.end(failure.endReason)
		return l.Err()
	}
	return err
}
