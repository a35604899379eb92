package tenure_test

import (
	"context"
	"sync/atomic"
	"testing"
	"time"

	tenure "tenure.dev/sdk/go"
)

// scriptedCheck returns options whose check waits for its result, and a function that sends results. That function
// returns when the next check has begun, so the results have taken effect.
func scriptedCheck(t *testing.T, failures int) ([]tenure.RunOption, func(...error)) {
	begun, results := make(chan bool, 1), make(chan error, 1)
	options := []tenure.RunOption{
		tenure.HealthCheckInterval(time.Millisecond), tenure.HealthCheckFailures(failures),
		tenure.HealthCheck(func(ctx context.Context) error {
			begun <- true
			select {
			case err := <-results:
				return err
			case <-ctx.Done():
				return nil
			}
		}),
	}
	isFirst := true
	return options, func(script ...error) {
		if isFirst {
			isFirst = !receive(t, begun)
		}
		for _, result := range script {
			results <- result
			receive(t, begun)
		}
	}
}

func TestALeaderStepsDownAfterConsecutiveFailures(t *testing.T) {
	s := newStage(t)
	options, report := scriptedCheck(t, 2)
	c := s.campaign(lasting, options...)
	report(errWork)
	until(t, "it is unhealthy", func() bool { return c.Status().State == tenure.ElectionUnhealthy })
	equal(t, []any{s.lease().Name, c.CheckHealth(0)}, []any{"", nil})

	report(nil)
	term := receive(t, c.turns)
	report(errWork, nil, errWork)
	equal(t, term.ctx.Err(), nil)
	report(errWork, errWork, nil)
	term.awaitCancellation(t, tenure.ErrUnhealthy)
	equal(t, s.lease().Token, term.Token())
	term.end <- errWork
	equal(t, receive(t, c.turns).ctx.Err(), nil)
	equal(t, []int{s.log.count("check failed"), s.log.count("passes again")}, []int{3, 3})
}

func TestAStandbyLeavesTheQueueAfterOneFailure(t *testing.T) {
	s := newStage(t)
	must(s.other.Acquire(t.Context(), "boss", lasting))
	options, report := scriptedCheck(t, 5)
	s.campaign(lasting, options...)
	for range 2 {
		report(nil)
		s.awaitWaiters(1)
		report(errWork)
		s.awaitWaiters(0)
	}
}

func TestAHungCheckFailsAndRunsAlone(t *testing.T) {
	s := newStage(t)
	var calls atomic.Int32
	var hangs atomic.Bool
	resume := make(chan struct{})
	c := s.campaign(lasting, tenure.HealthCheck(func(context.Context) error {
		if hangs.Load() {
			calls.Add(1)
			<-resume
		}
		return nil
	}), tenure.HealthCheckInterval(time.Millisecond), tenure.HealthCheckTimeout(time.Second),
		tenure.HealthCheckFailures(20))
	term := receive(t, c.turns)
	hangs.Store(true)
	term.awaitCancellation(t, tenure.ErrUnhealthy)
	term.end <- nil
	until(t, "it is unhealthy", func() bool { return c.Status().State == tenure.ElectionUnhealthy })
	equal(t, []any{calls.Load(), s.lease().State}, []any{int32(1), "FREE"})
	close(resume)
	receive(t, c.turns)
}
