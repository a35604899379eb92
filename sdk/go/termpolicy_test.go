package tenure

import (
	"context"
	"errors"
	"testing"
	"time"
)

func feed(t *testing.T, policy *termPolicy, step object) termAction {
	at := millis(step["at_ms"])
	switch step["event"] {
	case "shutdown":
		return policy.onShutdown(at)
	case "unhealthy":
		return policy.onUnhealthy(at)
	case "yield":
		return policy.onYield()
	case "lost":
		return policy.onLost(at, millis(step["remaining_ms"]))
	case "timer":
		return policy.onTimer(at)
	case "ended":
		return policy.onEnded(workEnd(step["result"].(string)), step["clean"].(bool))
	}
	t.Fatal("unknown event", step["event"])
	return noAction
}

func TestTermsFollowTheVectors(t *testing.T) {
	for _, c := range cases(t, "terms.json", "cases") {
		t.Run(c["name"].(string), func(t *testing.T) {
			policy := newTermPolicy(millis(c["duration_ms"]), millis(c["stop_ms"]))
			for i, step := range objects(c["steps"]) {
				action := feed(t, policy, step)
				var lease, then, timer any
				if action.kind == actionEnd {
					lease, then = map[bool]string{true: "release", false: "expire"}[action.release], string(action.then)
				}
				if policy.timer != noTime {
					timer = float64(policy.timer) / float64(time.Millisecond)
				}
				equal(t,
					[]any{i, string(action.kind), lease, then, string(policy.state), timer},
					[]any{i, step["action"], step["lease"], step["then"], step["state"], step["timer_ms"]})
			}
		})
	}
}

func TestRunUntilAndHeartbeatsHaveTheirOwnDefaults(t *testing.T) {
	election := new(Client).Election("a", LeaseOptions{})
	equal(t, must(election.termRequest()).terms(), terms{stopBefore: 5 * time.Second, renewEvery: 2 * time.Second})
	equal(t, election.options.StopBefore, 0)
	election.options.StopBefore = time.Second
	equal(t, must(election.termRequest()).terms().stopBefore, time.Second)

	heartbeat := must(HeartbeatOptions{}.request("a"))
	equal(t, []any{heartbeat.Duration, heartbeat.Holder, heartbeat.namespace}, []any{40 * time.Second, "a", "nodes"})
	for range 100 {
		equal(t, (heartbeat.terms().interval(heartbeat.Duration)-10*time.Second).Abs() <= 400*time.Millisecond, true)
	}
}

func TestALossMatchesNeitherItsCauseNorACancellation(t *testing.T) {
	lost := error(&LostError{Reason: "NOT_RENEWED", Cause: errorf(NotApplied, "%w", context.Canceled)})
	equal(t, []any{errors.Is(lost, ErrLost), errors.Is(lost, context.Canceled), errors.As(lost, new(*Error))},
		[]any{true, false, false})
}

func TestATermReadsTheClockAndItsSupervisorHearsOfTheLoss(t *testing.T) {
	client := must(New(Config{}))
	// No keeper has this lease, so no timer can end it.
	lease := client.newLease("a", "me", 1, nil, newHold(newTerms(time.Hour, 0), now(), time.Hour))
	lease.duration = time.Hour
	work := client.beginWork(lease)
	s := newSupervisor(t.Context(), t.Context(), work)
	lease.hold.deadline = now()
	equal(t, []bool{errors.Is(context.Cause(s.ctx), ErrLost), (&Term{work}).IsLeader()}, []bool{true, false})
	close(work.stopped)
	action, _ := s.supervise(goGuarded(func() error { return errors.New("the write was fenced") }))
	equal(t, action, termAction{actionEnd, true, thenCampaign})
}

func TestANewBeginningReportsOnlyTheNodesThatChanged(t *testing.T) {
	table := nodeTable{}
	apply := func(isWhole bool, kind string, revisions ...uint64) (names string) {
		var update wireUpdate
		for i, revision := range revisions {
			if info := (LeaseInfo{Name: string(rune('a' + i)), Revision: revision}); revision != 0 {
				update.Events = append(update.Events, Event{Type: kind, Lease: info})
				update.leases = append(update.leases, wireLease{LeaseInfo: info})
			}
		}
		for _, change := range table.apply(update, isWhole) {
			names += map[bool]string{true: "-"}[change.Deleted] + change.Node.Name
		}
		return names
	}
	equal(t, apply(true, "CREATED", 1, 2, 3), "abc")
	equal(t, apply(false, "ACQUIRED", 0, 4), "b")
	equal(t, apply(true, "CREATED", 0, 4, 6, 7), "cd-a")
	equal(t, apply(false, "DELETED", 8, 0, 6), "-c")
	equal(t, len(table), 2)
}
