package tenure_test

import (
	"context"
	"errors"
	"fmt"
	"runtime"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	tenure "tenure.dev/sdk/go"
)

func TestAShutdownHandsOverOnlyAfterTheWorkHasReturned(t *testing.T) {
	s := newStage(t)
	var stops atomic.Int32
	first := s.campaign(lasting, tenure.OnStopped(func() { stops.Add(1) }))
	term := receive(t, first.turns)
	second := s.campaign(lasting)
	s.awaitWaiters(1)
	equal(t, second.Status(), tenure.ElectionStatus{State: tenure.ElectionCampaigning})

	first.shutDown()
	term.awaitCancellation(t, tenure.ErrShutdown)
	check(term.Publish(t.Context(), []byte("leaving")))
	leader := must(second.Leader(t.Context()))
	equal(t, []any{leader.Token, string(leader.Data)}, []any{term.Token(), "leaving"})
	equal(t, []any{term.IsLeader(), first.IsLeader(), first.Status().Token}, []any{true, true, term.Token()})

	term.end <- fmt.Errorf("the query failed: %w", term.ctx.Err())
	equal(t, receive(t, first.result), nil)
	equal(t, receive(t, second.turns).Token() > term.Token(), true)
	equal(t, first.Status(), tenure.ElectionStatus{State: tenure.ElectionIdle, Terms: 1})
	equal(t, []any{term.IsLeader(), stops.Load(), s.log.count("\n")}, []any{false, int32(1), 0})
}

func TestAShutdownOrACloseWithdrawsAStandby(t *testing.T) {
	s := newStage(t)
	stopped := tenure.OnStopped(func() { t.Error("a candidate that never led has stopped") })
	ended, cancel := context.WithCancel(t.Context())
	cancel()
	election := s.client.Election("boss", lasting)
	check(election.RunUntil(ended, func(context.Context, *tenure.Term) error { return errWork }, stopped))
	equal(t, []any{s.lease().Name, must(election.Leader(t.Context()))}, []any{"", tenure.Leader{}})

	must(s.other.Acquire(t.Context(), "boss", lasting))
	stops := []func(*candidate){func(c *candidate) { c.shutDown() }, func(*candidate) { s.client.Close() }}
	for _, stop := range stops {
		standby := campaign(t, election, stopped)
		s.awaitWaiters(1)
		equal(t, kindOf(receive(t, campaign(t, election).result)), tenure.Misuse)
		stop(standby)
		equal(t, receive(t, standby.result), nil)
		s.awaitWaiters(0)
	}
}

// endsOnceLeading is a context that ends when it is first asked after its candidate has reported leading.
type endsOnceLeading struct {
	context.Context
	cancel   context.CancelFunc
	election *tenure.Election
}

func (c endsOnceLeading) Err() error {
	if c.election.IsLeader() {
		c.cancel()
	}
	return c.Context.Err()
}

func TestACandidateThatHasReportedLeadingRunsItsWorkAndOnStopped(t *testing.T) {
	election := newStage(t).client.Election("boss", lasting)
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	var events []string
	work := func(context.Context, *tenure.Term) error {
		events = append(events, "started")
		return nil
	}
	stopped := tenure.OnStopped(func() { events = append(events, "stopped") })
	check(election.RunUntil(endsOnceLeading{ctx, cancel, election}, work, stopped))
	equal(t, []any{events, election.Status().Terms}, []any{[]string{"started", "stopped"}, uint64(1)})
}

func TestAHungOnStoppedDoesNotSwallowTheShutdown(t *testing.T) {
	s := newStage(t)
	options := lasting
	options.StopBefore = 100 * time.Millisecond
	c := s.campaign(options, tenure.OnStopped(func() { <-t.Context().Done() }))
	term := receive(t, c.turns)
	c.shutDown()
	term.end <- nil
	equal(t, receive(t, c.result), nil)
	equal(t, s.log.count("callback=OnStopped"), 1)
}

func TestWorkThatEndsByItselfEndsTheCall(t *testing.T) {
	s := newStage(t)
	for _, want := range []error{errWork, context.Canceled, nil} {
		c := s.campaign(lasting)
		term := receive(t, c.turns)
		term.end <- want
		equal(t, receive(t, c.result), want)
		info := s.lease()
		equal(t, []any{info.State, info.Results.Last.Failed}, []any{"FREE", want != nil})
		equal(t, term.ctx.Err(), context.Canceled)
		equal(t, strings.Contains(info.Results.Last.Message, errWork.Error()), false)
	}
}

func TestAPanicLeavesTheLeaseToExpire(t *testing.T) {
	for text, end := range map[string]func(){"at work": func() { panic("at work") }, "Goexit": runtime.Goexit} {
		t.Run(text, func(t *testing.T) {
			s := newStage(t)
			var leftover context.Context
			election := s.client.Election("boss", lasting)
			err := election.RunUntil(t.Context(), func(ctx context.Context, _ *tenure.Term) error {
				leftover = ctx
				end()
				return nil
			})
			equal(t, strings.Contains(err.Error(), text) && strings.Contains(err.Error(), "rununtil_test.go"), true)
			check(s.client.Close())
			equal(t, []any{s.lease().State, election.IsLeader()}, []any{"HELD", false})
			equal(t, leftover.Err(), context.Canceled)
		})
	}
}

func TestALeaderCampaignsAgainAfterALossOrAYield(t *testing.T) {
	s := newStage(t)
	leaders := make(chan uint64, 16)
	c := s.campaign(lasting,
		tenure.OnStopped(func() { panic("in OnStopped") }),
		tenure.OnNewLeader(func(leader tenure.Leader) { leaders <- leader.Token; panic("in OnNewLeader") }))
	first := receive(t, c.turns)
	equal(t, receive(t, leaders), first.Token())
	equal(t, must(s.Revoke(t.Context(), "default/boss")), first.Token())
	// Publishing is a renewal, so it brings the news at once.
	matches(t, first.Publish(t.Context(), nil), tenure.ErrLost)
	first.awaitCancellation(t, tenure.ErrLost)
	equal(t, []any{c.Status().State, c.CheckHealth(0)}, []any{tenure.ElectionStopping, nil})
	first.end <- errWork

	second := receive(t, c.turns)
	must(s.other.Yield(t.Context(), "boss", tenure.YieldOptions{}))
	check(second.Publish(t.Context(), nil))
	second.awaitCancellation(t, tenure.ErrYielded)
	equal(t, second.IsLeader(), true)
	second.end <- context.Cause(second.ctx)

	third := receive(t, c.turns)
	equal(t, []uint64{receive(t, leaders), receive(t, leaders)}, []uint64{second.Token(), third.Token()})
	c.shutDown()
	third.end <- errWork
	equal(t, receive(t, c.result), errWork)
	equal(t, []int{s.log.count("reason=REVOKED"), s.log.count(errWork.Error()), s.log.count("callback=OnStopped")},
		[]int{1, 1, 3})
}

func TestALeaderStopsInAnOutageAndLeadsAgain(t *testing.T) {
	s := newStage(t)
	s.log.panics = true
	leaders := make(chan uint64, 16)
	s.client = must(s.NewClient(tenure.Config{Logger: s.log.logger(), Timeout: time.Second}))
	c := s.campaign(brief, tenure.OnNewLeader(func(leader tenure.Leader) { leaders <- leader.Token }))
	first := receive(t, c.turns)
	s.Pause()
	first.awaitCancellation(t, tenure.ErrLost)
	first.end <- nil
	until(t, "a campaign has failed", func() bool { return c.Status().LastError != nil })
	check(c.CheckHealth(0))
	s.Resume()
	second := receive(t, c.turns)
	for receive(t, leaders) != second.Token() {
	}
	equal(t, []any{c.Status().LastError, s.log.count("reason=NOT_RENEWED") > 0}, []any{nil, true})
}

func TestStuckWorkIsGivenUpAndBlocksTheNextCampaign(t *testing.T) {
	s := newStage(t)
	stopped := make(chan bool, 1)
	c := s.campaign(brief, tenure.OnStopped(func() { stopped <- true }))
	stuck := receive(t, c.turns)
	check(c.CheckHealth(0))
	c.shutDown()
	equal(t, receive(t, c.result), tenure.ErrStillRunning)
	equal(t, []any{len(stopped), stuck.IsLeader(), c.Status().State}, []any{1, false, tenure.ElectionStopping})
	matches(t, c.CheckHealth(0), tenure.ErrStillRunning)
	check(c.CheckHealth(time.Hour))

	again := campaign(t, c.Election)
	until(t, "the lease has expired", func() bool { return s.lease().State == "EXPIRED" })
	equal(t, []int{len(again.turns), s.log.count("has not stopped")}, []int{0, 1})
	stuck.end <- nil
	receive(t, again.turns)
	check(c.CheckHealth(0))
}

func TestALeaderThatYieldsKeepsTheLeaseAndSeesItsLoss(t *testing.T) {
	s := newStage(t)
	term := receive(t, s.campaign(lasting).turns)
	_, isAsked := term.YieldIn()
	equal(t, []any{isAsked, term.Holder()}, []any{false, s.lease().Holder})
	must(s.other.Yield(t.Context(), "boss", tenure.YieldOptions{Drain: time.Hour}))
	check(term.Publish(t.Context(), nil))
	term.awaitCancellation(t, tenure.ErrYielded)
	check(term.Publish(t.Context(), nil))
	left, _ := term.YieldIn()
	equal(t, []any{left > time.Minute, term.Err(), s.lease().Token}, []any{true, nil, term.Token()})

	lost := term.Lost()
	must(s.Revoke(t.Context(), "boss"))
	matches(t, term.Publish(t.Context(), nil), tenure.ErrLost)
	receive(t, lost)
	equal(t, term.Err().(*tenure.LostError).Reason, "REVOKED")
}

func TestALeaderSetsItsResultAndItsSuccessor(t *testing.T) {
	s := newStage(t)
	term := receive(t, s.campaign(lasting).turns)
	s.campaign(lasting)
	s.awaitWaiters(1)
	chosen := s.campaign(tenure.LeaseOptions{Holder: "chosen", Duration: time.Hour})
	s.awaitWaiters(2)
	result := tenure.HoldResult{Failed: true, Code: 7, Message: "disk full"}
	term.SetResult(result)
	term.SetSuccessor("chosen")
	term.end <- errWork
	receive(t, chosen.turns)
	equal(t, s.lease().Results.Last, result)
}

func TestTheChecksAllocateNothing(t *testing.T) {
	client := must(tenure.New(tenure.Config{}))
	defer client.Close()
	election := client.Election("allocations", lasting)
	check(election.RunUntil(t.Context(), func(ctx context.Context, term *tenure.Term) error {
		if testing.AllocsPerRun(10_000, func() {
			_, _, _ = ctx.Err(), ctx.Done(), context.Cause(ctx)
			_, _, _ = term.IsLeader(), election.Status(), election.CheckHealth(0)
		}) > 0 {
			return errors.New("a check allocates")
		}
		return nil
	}))
}

func TestRunUntilRejectsWrongSettings(t *testing.T) {
	s := newStage(t)
	for _, option := range []tenure.RunOption{
		nil, tenure.HealthCheckInterval(0), tenure.HealthCheckTimeout(5), tenure.HealthCheckFailures(0),
	} {
		equal(t, kindOf(receive(t, s.campaign(lasting, option).result)), tenure.Misuse)
	}
	for _, options := range []tenure.LeaseOptions{
		{Reclaim: true}, {Limit: 2}, {Duration: 15}, {StopBefore: time.Hour},
	} {
		equal(t, kindOf(receive(t, s.campaign(options).result)), tenure.Misuse)
	}
	equal(t, kindOf(receive(t, campaign(t, s.client.Election("No/name", lasting)).result)), tenure.Misuse)
	equal(t, kindOf(s.client.Election("boss", lasting).RunUntil(t.Context(), nil)), tenure.Misuse)
}
