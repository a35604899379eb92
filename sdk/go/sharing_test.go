package tenure

import (
	"context"
	"strings"
	"testing"
)

func TestACancelledAcquireAllLeavesNoHoldAndNoWaiter(t *testing.T) {
	client := connect(t)
	must(client.TryAcquire(t.Context(), "cancel-all-b", long))
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	last := LeaseRequest{Name: "cancel-all-b", Options: LeaseOptions{OnQueued: func(int) { cancel() }}}
	equal(t, failure(client.AcquireAll(ctx, last, LeaseRequest{Name: "cancel-all-a", Options: long})), context.Canceled)
	// A busy machine may not finish the releases within the call.
	client.tasks.Wait()
	equal(t, must(client.Get(t.Context(), "cancel-all-a")).State, "FREE")
	equal(t, must(client.Get(t.Context(), "cancel-all-b")).Waiters, 0)
}

func TestAWatchShowsSubleases(t *testing.T) {
	client := connect(t)
	next := pull(t, client.Watch(t.Context(), WatchOptions{SubleasesOf: "watched", SendInitial: true}))
	events := next().Events
	must(client.TryAcquire(t.Context(), "watched", LeaseOptions{Limit: 3, Weight: 2, Priority: -7}))
	for len(events) == 0 || events[len(events)-1].Lease.State != "HELD" {
		events = append(events, next().Events...)
	}
	got := events[len(events)-1].Lease
	equal(t, []any{got.Name, *got.Number, got.Limit, got.Weight, got.Priority}, []any{"watched:0", 0, 3, 2, int64(-7)})
	parent := must(client.Get(t.Context(), "watched"))
	equal(t, []any{parent.Subleases, parent.Number == nil, parent.YieldIn == nil}, []any{1, true, true})
}

func TestALeaseIsReleasedAlthoughItsSuccessorIsRefused(t *testing.T) {
	client := connect(t)
	lease := must(client.TryAcquire(t.Context(), "no-heir", long))
	refusal := details(lease.ReleaseTo(t.Context(), strings.Repeat("x", 5000)))
	equal(t, []any{refusal.Kind, strings.Contains(refusal.Message, "without a successor")}, []any{Misuse, true})
	equal(t, must(client.Get(t.Context(), "no-heir")).State, "FREE")
}
