package tenure

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
)

var errCheckHangs = errors.New("an earlier check has timed out, and has not returned yet")

// healthyPeriod begins with a check that passes. Its contexts keep a failure visible, even after a quick recovery.
type healthyPeriod struct {
	// standby ends at the first failure, and leader after the number of failures at which a leader steps down.
	standby, leader context.Context
}

// healthMonitor runs the health check of a candidate.
type healthMonitor struct {
	settings runSettings
	log      func(level slog.Level, text string, attributes ...any)
	// passed has an element if a period may have begun.
	passed chan struct{}

	mutex  sync.Mutex
	period healthyPeriod

	// Only the goroutine of the monitor uses the rest.
	endStandby, endLeader context.CancelCauseFunc
	failures              int
	// hanging gets the result of the check that has timed out. It is nil if there is none.
	hanging <-chan callResult
}

// monitorHealth runs the check until ctx ends. Without a check, the candidate is always healthy.
func (e *Election) monitorHealth(ctx context.Context, settings runSettings) *healthMonitor {
	m := &healthMonitor{settings: settings, log: e.log, passed: make(chan struct{}, 1)}
	m.period.standby, m.endStandby = context.WithCancelCause(context.Background())
	m.period.leader, m.endLeader = context.WithCancelCause(context.Background())
	if settings.check != nil {
		m.endStandby(ErrUnhealthy)
		go m.run(ctx)
	}
	return m
}

func (m *healthMonitor) current() healthyPeriod {
	m.mutex.Lock()
	defer m.mutex.Unlock()
	return m.period
}

// await returns once the last check has passed, or ctx has ended.
func (m *healthMonitor) await(ctx context.Context) healthyPeriod {
	for {
		if period := m.current(); period.standby.Err() == nil || ctx.Err() != nil {
			return period
		}
		await(ctx, m.passed, noTime)
	}
}

func (m *healthMonitor) run(ctx context.Context) {
	for ; ctx.Err() == nil; sleep(ctx, m.settings.checkInterval) {
		if err := m.checkOnce(ctx); ctx.Err() != nil {
			return
		} else if err != nil {
			m.noteFailure(err)
		} else {
			m.noteSuccess()
		}
	}
}

func (m *healthMonitor) checkOnce(ctx context.Context) error {
	if m.hanging != nil && len(m.hanging) == 0 {
		return errCheckHangs
	}
	m.hanging = nil
	ctx, cancel := context.WithTimeout(ctx, m.settings.checkTimeout)
	defer cancel()
	results := goGuarded(func() error { return m.settings.check(ctx) })
	select {
	case result := <-results:
		if ctx.Err() == nil {
			return result.err
		}
	case <-ctx.Done():
		m.hanging = results
	}
	return fmt.Errorf("it did not return within %v", m.settings.checkTimeout)
}

func (m *healthMonitor) noteFailure(err error) {
	// The error is not wrapped, because a context error of the check must not look like one of the term.
	cause := fmt.Errorf("%w: %v", ErrUnhealthy, err)
	m.endStandby(cause)
	if m.failures++; m.failures >= m.settings.checkFailures {
		m.endLeader(cause)
	}
	if m.failures == 1 {
		m.log(slog.LevelWarn, "the health check failed", "cause", err)
	}
}

func (m *healthMonitor) noteSuccess() {
	m.mutex.Lock()
	if m.period.standby.Err() != nil {
		m.period.standby, m.endStandby = context.WithCancelCause(context.Background())
	}
	if m.period.leader.Err() != nil {
		m.period.leader, m.endLeader = context.WithCancelCause(context.Background())
	}
	m.mutex.Unlock()
	select {
	case m.passed <- struct{}{}:
	default:
	}
	if m.failures > 0 {
		m.log(slog.LevelInfo, "the health check passes again")
	}
	m.failures = 0
}
