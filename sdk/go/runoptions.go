package tenure

import (
	"context"
	"time"
)

// RunOption is an option of [Election.RunUntil].
type RunOption func(*runSettings)

type runSettings struct {
	onStopped   func()
	onNewLeader func(Leader)
	check       func(context.Context) error
	// checkInterval, checkTimeout and checkFailures are the settings of check.
	checkInterval, checkTimeout time.Duration
	checkFailures               int
}

// OnStopped sets a function that is called once after each term, also before [ErrStillRunning] is returned. The next
// campaign waits for it, for as long as the work has to stop. Its panic is logged.
func OnStopped(callback func()) RunOption { return func(s *runSettings) { s.onStopped = callback } }

// OnNewLeader sets a function that is called for each new leader that the candidate sees, itself included. The calls
// come one at a time on another goroutine, and RunUntil never waits for them. A panic is logged.
func OnNewLeader(callback func(Leader)) RunOption {
	return func(s *runSettings) { s.onNewLeader = callback }
}

// HealthCheck lets the candidate campaign and lead only while check returns nil. A standby leaves the queue after one
// failure, and rejoins after one success. Only one check runs at a time, and its context ends at the timeout.
func HealthCheck(check func(context.Context) error) RunOption {
	return func(s *runSettings) { s.check = check }
}

// HealthCheckInterval sets the time from the end of one check to the start of the next. The default is 1 s.
func HealthCheckInterval(interval time.Duration) RunOption {
	return func(s *runSettings) { s.checkInterval = interval }
}

// HealthCheckTimeout sets the time after which a check has failed. The default is a third of the duration of the lease,
// and at least 1 s.
func HealthCheckTimeout(timeout time.Duration) RunOption {
	return func(s *runSettings) { s.checkTimeout = timeout }
}

// HealthCheckFailures sets the number of consecutive failures after which a leader steps down. The default is 1.
func HealthCheckFailures(count int) RunOption {
	return func(s *runSettings) { s.checkFailures = count }
}

func newRunSettings(duration time.Duration, options []RunOption) (runSettings, error) {
	s := runSettings{checkInterval: time.Second, checkTimeout: max(duration/3, time.Second), checkFailures: 1}
	for _, option := range options {
		if option == nil {
			return s, errorf(Misuse, "an option of RunUntil is nil: leave it out")
		}
		option(&s)
	}
	switch {
	case s.checkInterval < time.Millisecond:
		return s, errorf(Misuse, "HealthCheckInterval is %v, but must be 1ms or more", s.checkInterval)
	case s.checkTimeout < time.Millisecond:
		return s, errorf(Misuse, "HealthCheckTimeout is %v, but must be 1ms or more", s.checkTimeout)
	case s.checkFailures < 1:
		return s, errorf(Misuse, "HealthCheckFailures is %d, but must be 1 or more", s.checkFailures)
	}
	return s, nil
}
