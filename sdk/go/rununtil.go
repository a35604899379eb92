package tenure

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"sync"
	"time"
)

// ErrStillRunning means that a leader's work has ignored its cancellation. The lease is no longer renewed, so another
// candidate will lead. [Election.RunUntil] returns it, and the error of [Election.CheckHealth] matches it.
var ErrStillRunning = errors.New("tenure: the leader's work was cancelled but is still running: end this process")

// RunUntil campaigns and leads until ctx ends or the client is closed, and then returns nil. It calls work on a new
// goroutine for each term, and campaigns again after a loss, a yield or a failed [HealthCheck].
//
// Work must return when its context ends, and must first wait for the goroutines that it has started. The methods of
// that context read the clock, and its cause is a [*LostError], [ErrShutdown], [ErrYielded] or [ErrUnhealthy]. The
// lease is released only after work has returned. Returning the error or the cause of the context is a normal return.
//
// By default the lease lasts 15 s and is renewed every 2 s. If renewals fail, work is cancelled 5 s before the lease
// expires. Both times scale with Duration, and StopBefore replaces the latter.
//
// RunUntil also ends in these cases:
//   - Work returns without having been cancelled: RunUntil returns its result.
//   - Work returns an error during a shutdown: RunUntil returns it. An error after any other cancellation is logged.
//   - Work panics: the lease is left to expire, and the error has the value and the stack.
//   - Work ignores its cancellation: the lease is left to expire, and the error is [ErrStillRunning]. No later call on
//     this election campaigns until that work has returned.
//   - The cluster rejects the campaign. A rejected credential is retried once the candidate has been queued or
//     has led.
//
// Only one RunUntil can run on an election at a time.
func (e *Election) RunUntil(
	ctx context.Context, work func(ctx context.Context, term *Term) error, options ...RunOption,
) error {
	if work == nil {
		return errorf(Misuse, "the work of RunUntil is nil: pass the function that the leader runs")
	}
	request, err := e.termRequest()
	if err != nil {
		return err
	}
	settings, err := newRunSettings(request.Duration, options)
	if err != nil {
		return err
	} else if !e.tracker.beginRun() {
		return errorf(Misuse, "RunUntil is already running on the election %q: create one Election per candidate", e.name)
	}
	defer e.tracker.endRun()
	if ctx.Err() != nil || e.client.open.Err() != nil {
		return nil
	}
	active, cancel := e.client.whileOpen(ctx)
	defer cancel()
	if settings.onNewLeader != nil {
		go e.announceLeaders(active, settings.onNewLeader)
	}
	health := e.monitorHealth(active, settings)
	for ctx.Err() == nil && e.client.open.Err() == nil {
		running, period, err := e.campaignWhileHealthy(active, request, health)
		if err != nil {
			return err
		} else if running == nil {
			continue
		}
		term := newSupervisor(ctx, period.leader, running)
		if term.isShuttingDown() || period.standby.Err() != nil || running.lease.Err() != nil {
			running.lease.hold.setReceived(false)
			running.finish()
			continue
		}
		e.tracker.beginTerm(running)
		then, err := term.run(work)
		if settings.onStopped != nil {
			e.runCallback("OnStopped", settings.onStopped, time.After(running.lease.hold.stopBefore))
		}
		if then != thenCampaign {
			return err
		}
	}
	return nil
}

// termRequest checks the options of the election, and adds their defaults.
func (e *Election) termRequest() (wish, error) {
	options, err := e.options.complete()
	return wish{LeaseOptions: options}, cmp.Or(e.checkOptions(), err)
}

// campaignWhileHealthy returns neither work nor an error after a shutdown or a failed health check.
func (e *Election) campaignWhileHealthy(
	ctx context.Context, request wish, health *healthMonitor,
) (*leaseWork, healthyPeriod, error) {
	if health.current().standby.Err() != nil {
		e.tracker.setWaiting(ElectionUnhealthy)
	}
	period := health.await(ctx)
	e.tracker.setWaiting(ElectionCampaigning)
	ctx, cancel := endingWith(ctx, period.standby)
	defer cancel()
	var releases sync.WaitGroup
	lease, err := e.campaign(ctx, request, &releases)
	if err == nil {
		return e.client.beginWork(lease), period, nil
	} else if ctx.Err() == nil && e.client.open.Err() == nil {
		return nil, period, err
	}
	awaitWithdrawal(&releases)
	return nil, period, nil
}

// announceLeaders calls the callback for each new token until ctx ends.
func (e *Election) announceLeaders(ctx context.Context, callback func(Leader)) {
	for newest := uint64(0); ctx.Err() == nil; sleep(ctx, campaignRetryDelay) {
		for state, err := range e.ObserveStates(ctx) {
			if ctx.Err() != nil {
				return
			} else if err != nil {
				e.client.transport.warnings.warn("OnNewLeader cannot watch the election; retrying", err)
			} else if state.Token != 0 && state.Token != newest {
				// Another cluster may have lower tokens.
				newest = state.Token
				e.runCallback("OnNewLeader", func() { callback(state.Leader) }, nil)
			}
		}
	}
}

// runCallback waits for a callback, but not beyond the time at which limit fires.
func (e *Election) runCallback(name string, callback func(), limit <-chan time.Time) {
	select {
	case result := <-goGuarded(func() error { callback(); return nil }):
		if result.err != nil {
			e.log(slog.LevelWarn, "a callback failed", "callback", name, "cause", result.err)
		}
	case <-limit:
		e.log(slog.LevelWarn, "a callback has not returned in time, and is no longer waited for", "callback", name)
	}
}

func (e *Election) log(level slog.Level, text string, attributes ...any) {
	e.client.transport.warnings.log(level, text, append([]any{"election", e.name}, attributes...)...)
}
