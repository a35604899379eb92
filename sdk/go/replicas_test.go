package tenure

import (
	"context"
	"errors"
	"os"
	"strings"
	"testing"
	"time"
)

func TestALeaseHasOneHolderWhoPublishesAndReleases(t *testing.T) {
	client, ctx := connect(t), t.Context()
	equal(t, details(failure(client.Get(ctx, "one"))).Reason, "LEASE_NOT_FOUND")
	equal(t, details(failure(client.TryAcquire(ctx, "No/name", long))).Kind, Misuse)
	lease := must(client.TryAcquire(ctx, "one", LeaseOptions{Data: []byte("first")}))
	equal(t, string(failure(client.TryAcquire(ctx, "one", long)).(*HeldError).Lease.HolderData), "first")
	for _, data := range []string{"\xff\xfe", ""} {
		check(lease.Publish(ctx, []byte(data)))
		info := must(client.Get(ctx, "one"))
		equal(t, []any{string(info.HolderData), info.Token}, []any{data, lease.Token()})
	}
	late := object{"token": lease.Token(), "holderData": "late", "dataSequence": 1}
	check(client.transport.run(ctx, renewCall([]object{late})))
	equal(t, len(must(client.Get(ctx, "one")).HolderData), 0)
	check(lease.Release(ctx))
	equal(t, lease.Remaining(), 0)
	equal(t, lease.Publish(ctx, nil).(*LostError).Reason, "RELEASED")
	equal(t, must(client.Get(ctx, "one")).State, "FREE")
}

func TestAListHasAllPagesAndClosingReleases(t *testing.T) {
	client := connect(t)
	for _, name := range []string{"a", "b", "c"} {
		must(client.TryAcquire(t.Context(), name, LeaseOptions{Labels: map[string]string{"app": "list"}}))
	}
	check(client.Close())
	equal(t, failure(client.TryAcquire(t.Context(), "a", long)), ErrClosed)
	options := ListOptions{LabelSelector: "app in (list)", PageSize: 2, AllNamespaces: true}
	leases, _, err := connect(t).List(t.Context(), options)
	check(err)
	equal(t, []any{len(leases), leases[2].State}, []any{3, "FREE"})
}

func TestAGrantFromTheQueueIsRenewedBeforeItIsReturned(t *testing.T) {
	client := connect(t)
	first := must(client.TryAcquire(t.Context(), "claim", long))
	waiter := enqueue(t, client, "claim", 1)
	check(first.Release(t.Context()))
	lease := <-waiter
	equal(t, lease.Token() > first.Token(), true)
	equal(t, lease.Remaining() > claimTime, true)
}

func TestWithActBeforeClaimAGrantIsReturnedAtOnceAndRenewedSoon(t *testing.T) {
	client, options := connect(t), long
	lease := must(client.TryAcquire(t.Context(), "act", long))
	options.StopBefore = 250 * time.Millisecond
	options.ActBeforeClaim, options.OnQueued = true, func(int) { check(lease.Release(t.Context())) }
	// A grant that comes late, as on a busy machine, is claimed first all the same.
	for round := 0; lease.Remaining() > claimTime; round++ {
		equal(t, round < 20, true)
		lease = must(client.Acquire(t.Context(), "act", options))
	}
	for lease.Remaining() <= claimTime {
		equal(t, lease.Remaining() > 0, true)
		time.Sleep(10 * time.Millisecond)
	}
	equal(t, must(client.Get(t.Context(), "act")).ExpiresIn > 10*time.Second, true)
}

func TestACancelledWaiterLeavesTheQueue(t *testing.T) {
	client, waiter := connect(t), connect(t)
	must(client.TryAcquire(t.Context(), "cancel", long))
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	equal(t, failure(waiter.Acquire(ctx, "cancel", LeaseOptions{OnQueued: func(int) { cancel() }})), context.Canceled)
	check(waiter.Close())
	equal(t, must(client.Get(t.Context(), "cancel")).Waiters, 0)
}

func TestAnElectedLeaderIsObservedAndStopsWhenRevoked(t *testing.T) {
	client := connect(t)
	election := client.Election("vote", LeaseOptions{Holder: "me", Duration: 5 * time.Second})
	next := pull(t, election.ObserveStates(t.Context()))
	equal(t, next(), LeaderState{Current: true})
	ctx, shutDown := context.WithCancel(t.Context())
	defer shutDown()
	check(election.RunUntil(ctx, func(ctx context.Context, term *Term) error {
		equal(t, next().Holder, "me")
		check(term.Publish(ctx, []byte("here")))
		equal(t, next().Leader, Leader{"me", term.Token(), []byte("here")})
		equal(t, must(client.Revoke(t.Context(), "vote", term.Token())), true)
		<-ctx.Done()
		equal(t, context.Cause(ctx).(*LostError).Reason, "REVOKED")
		return nil
	}, OnStopped(shutDown)))
	equal(t, next(), LeaderState{Current: true})
	info := must(client.Get(t.Context(), "vote"))
	equal(t, []string{info.State, info.Labels["tenure.dev/kind"]}, []string{"FREE", "election"})
}

func TestASilentEndpointIsSkippedAndProvesNothing(t *testing.T) {
	silent := os.Getenv("TEST_SILENT_URL")
	lease := must(connect(t, silent, os.Getenv("TENURE_URLS")).TryAcquire(t.Context(), "silent", long))
	// The duration counts from the send to the silent endpoint.
	equal(t, lease.Remaining() < long.Duration-attemptTimeout, true)
	alone := must(New(Config{URLs: []string{silent}, Timeout: time.Second}))
	equal(t, details(failure(alone.TryAcquire(t.Context(), "silent", long))).Kind, OutcomeUnknown)
}

func TestShortHoldsAndWaitersOutliveAFrozenReplica(t *testing.T) {
	urls := fault(t, "choose_follower")
	defer fault(t, "heal")
	client, short := connect(t, urls...), LeaseOptions{Duration: 3 * time.Second}
	first := must(client.TryAcquire(t.Context(), "frozen", short))
	second := must(client.TryAcquire(t.Context(), "frozen-too", short))
	waiter := enqueue(t, connect(t, urls...), "frozen", 1)
	fault(t, "freeze")
	sleep(first.Context(), 4*time.Second)
	equal(t, errors.Join(first.Err(), second.Err()), nil)
	check(first.Release(t.Context()))
	equal(t, (<-waiter).Err(), nil)
}

func TestACutOffHolderIsToldBeforeAnotherIsGranted(t *testing.T) {
	urls := fault(t, "choose_follower")
	defer fault(t, "heal")
	options := LeaseOptions{Duration: 3 * time.Second, StopBefore: time.Second}
	held := must(connect(t, urls[0]).TryAcquire(t.Context(), "cut", options)).Context()
	fault(t, "freeze")
	must(connect(t, urls[1:]...).Acquire(t.Context(), "cut", long))
	equal(t, held.Err(), context.Canceled)
	equal(t, context.Cause(held).(*LostError).Reason, "NOT_RENEWED")
}

func TestHoldsQueuesAndWatchesOutliveTheRaftLeader(t *testing.T) {
	urls := fault(t, "choose_raft_leader")
	defer fault(t, "heal")
	client := connect(t, urls...)
	first := must(client.TryAcquire(t.Context(), "kill", long))
	next := pull(t, client.Watch(t.Context(), WatchOptions{Name: "kill", SendInitial: true}))
	equal(t, len(next().Events), 1)
	waiter := enqueue(t, client, "kill", 1)
	fault(t, "kill")
	check(first.Publish(t.Context(), []byte("alive")))
	equal(t, must(client.Get(t.Context(), "kill")).Waiters, 1)
	check(first.Release(t.Context()))
	second, events := <-waiter, []Event(nil)
	for len(events) == 0 || events[len(events)-1].Lease.Token != second.Token() {
		events = append(events, next().Events...)
	}
	equal(t, []string{events[0].Type, events[1].Reason}, []string{"UPDATED", "RELEASED"})
}

func TestTLSChecksBothSides(t *testing.T) {
	needReplicas(t)
	dir := os.Getenv("TEST_SECRETS") + "/"
	try := func(config Config) error {
		config.URLs = strings.Split(os.Getenv("TEST_SECURE_URLS"), ",")
		client := must(New(config))
		defer client.Close()
		return failure(client.TryAcquire(t.Context(), "secure", long))
	}
	equal(t, details(try(Config{TokenFile: dir + "token", Timeout: 300 * time.Millisecond})).Kind, NotApplied)
	equal(t, details(failure(New(Config{BearerToken: "without-tls"}))).Kind, Misuse)
	t.Setenv("TENURE_CA", dir+"ca.pem")
	equal(t, try(Config{TokenFile: dir + "token"}), nil)
	equal(t, try(Config{CertFile: dir + "user-alice.pem", KeyFile: dir + "user-alice.key"}), nil)
	equal(t, details(try(Config{BearerToken: "wrong"})).Reason, "CREDENTIALS_INVALID")
}
