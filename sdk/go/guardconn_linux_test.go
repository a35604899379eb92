package tenure

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"runtime"
	"slices"
	"strings"
	"testing"
	"time"
)

// hourLong is never dropped for its expiry during a test.
var hourLong = LeaseOptions{Duration: time.Hour}

func guardStage(t *testing.T) (*mockGuard, *Client, *guardLog) {
	t.Parallel()
	path := guardPath(t)
	client, log := guardedClient(t, path)
	return listenAsGuard(t, path).serve(guardAccepts), client, log
}

// flood registers requests in one burst, without sending them to the cluster.
func flood(client *Client, count int) (last *registration) {
	for i := range count {
		last = client.register(fmt.Sprint("id-", i), strings.Repeat("x", 100), "lease", wish{LeaseOptions: hourLong})
	}
	return last
}

func leadOnce(t *testing.T, election *Election) {
	check(election.RunUntil(t.Context(), func(context.Context, *Term) error { return nil }))
}

// lead returns once the candidate leads, which it does until the test ends.
func lead(t *testing.T, election *Election) {
	result := make(chan error, 1)
	go func() {
		result <- election.RunUntil(t.Context(), func(ctx context.Context, _ *Term) error { <-ctx.Done(); return nil })
	}()
	t.Cleanup(func() { check(<-result) })
	eventually(t, election.IsLeader)
}

func startBeating(t *testing.T, client *Client, options HeartbeatOptions) *Heartbeat {
	options.Namespace, options.Duration = client.namespace+"-n", time.Hour
	heartbeat := must(client.Heartbeat("node", options))
	eventually(t, func() bool { return heartbeat.Status().State == HeartbeatBeating })
	return heartbeat
}

func TestGuardGetsTheLinesOfALockBeforeTheRequestArrives(t *testing.T) {
	t.Parallel()
	path, ids := guardPath(t), &recorded[any]{}
	guard := listenAsGuard(t, path).serve(guardAccepts)
	replica := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		var body object
		if json.NewDecoder(r.Body).Decode(&body) == nil {
			eventually(t, func() bool { return len(guard.values("add")) == 1 })
			ids.add(body["requestId"])
		}
		w.Header().Set("Content-Type", "application/json")
		fmt.Fprintln(w, `{"header":{"revision":"1"},"denied":{"lease":{}}}`)
	}))
	defer replica.Close()
	client, _ := guardedClient(t, path, replica.URL)
	equal(t, failure(client.TryAcquire(t.Context(), "a", LeaseOptions{Holder: "me", Duration: time.Second})) != nil, true)
	guard.awaitDrops(t, 1)
	id, boot := ids.all()[0], strings.TrimSpace(string(must(os.ReadFile("/proc/sys/kernel/random/boot_id"))))
	socket := strings.TrimSpace(string(must(exec.Command("stat", "-c", "%d:%i", path).Output())))
	equal(t, guard.lines.all(), []object{
		{"v": 1.0, "process": guardProcessID(), "pid": float64(os.Getpid()), "boot": boot, "socket": socket},
		{"add": id, "namespace": client.namespace, "name": "a", "holder": "me", "kind": "lease"},
		{"drop": id},
	})
}

func TestGuardGetsEachKind(t *testing.T) {
	guard, client, _ := guardStage(t)
	ctx := t.Context()
	leadOnce(t, client.Election("election", hourLong))
	check(must(client.Acquire(ctx, "permit", LeaseOptions{Duration: time.Hour, Limit: 2})).Release(ctx))
	check(startBeating(t, client, HeartbeatOptions{}).Stop())
	check(must(client.Once(ctx, "job", time.Now(), OnceOptions{LeaseOptions: hourLong})).Release(ctx))
	group := must(client.ShardGroup(ctx, "group", 3, hourLong))
	pull(t, group.Shards(ctx))()
	check(group.Close())
	must(client.AcquireAll(ctx, LeaseRequest{"set-a", hourLong}, LeaseRequest{"set-b", hourLong}))
	check(client.Close())
	guard.awaitDrops(t, 7)
	equal(t, guard.values("name"), []string{"election", "permit", "node", "job", "group", "set-a", "set-b"})
	equal(t, guard.values("kind"), []string{"lease", "lease", "heartbeat", "run", "worker", "lease", "lease"})
	equal(t, guard.values("namespace")[1:3], []string{client.namespace, client.namespace + "-n"})
}

func TestGuardKeepsNothingAfterDenialCancellationErrorOrLoss(t *testing.T) {
	guard, client, _ := guardStage(t)
	lease := must(client.Acquire(t.Context(), "a", hourLong))
	ctx, cancel := context.WithCancel(t.Context())
	waiting, tooLarge := hourLong, hourLong
	waiting.OnQueued, tooLarge.Data = func(int) { cancel() }, make([]byte, 5000)
	equal(t, slices.Contains([]error{
		failure(client.TryAcquire(ctx, "a", hourLong)),
		failure(client.Acquire(ctx, "b", tooLarge)),
		failure(client.Acquire(ctx, "a", waiting)),
	}, nil), false)
	eventually(t, func() bool { return len(guard.values("drop")) == 3 })
	equal(t, slices.Contains(guard.values("drop"), guard.values("add")[0]), false)
	must(client.Revoke(t.Context(), "a", lease.Token()))
	equal(t, lease.Publish(t.Context(), nil) != nil, true)
	// The guard reads in order, so it would have had a drop before this registration.
	later := must(client.Acquire(t.Context(), "later", hourLong))
	eventually(t, func() bool { return len(guard.values("add")) == 5 })
	equal(t, len(guard.values("drop")), 3)
	check(lease.Release(t.Context()))
	check(later.Release(t.Context()))
	guard.awaitDrops(t, 5)
}

func TestGuardKeepsALeaseThatIsLeftToExpireUntilThen(t *testing.T) {
	guard, client, _ := guardStage(t)
	must(client.Acquire(t.Context(), "long", hourLong)).expire()
	must(client.Acquire(t.Context(), "short", LeaseOptions{Duration: 2 * time.Second})).expire()
	eventually(t, func() bool { return len(guard.values("drop")) > 0 })
	equal(t, guard.values("drop"), guard.values("add")[1:])
}

func TestGuardNeverEndsWhatMustOutliveTheProcess(t *testing.T) {
	guard, client, _ := guardStage(t)
	ctx, unguarded := t.Context(), LeaseOptions{Unguarded: true}
	election := client.Election("election", unguarded)
	lead(t, election)
	must(client.Acquire(ctx, "lock", unguarded))
	must(client.Once(ctx, "job", time.Now(), OnceOptions{LeaseOptions: unguarded}))
	must(client.ShardGroup(ctx, "group", 1, unguarded))
	must(client.Acquire(ctx, "reclaimed", LeaseOptions{Holder: "me", Reclaim: true}))
	must(client.ShardGroup(ctx, "reclaiming", 1, LeaseOptions{Reclaim: true}))
	check(startBeating(t, client, HeartbeatOptions{Unguarded: true}).Stop())
	startBeating(t, client, HeartbeatOptions{}).StopKeepingLease()
	check(must(client.ShardGroup(ctx, "kept", 1, hourLong)).CloseKeepingShards())
	guard.awaitDrops(t, 2)
	equal(t, guard.values("name"), []string{"node", "kept"})
	eventually(t, func() bool { return client.Election("other", hourLong).Status().Guarded })
	equal(t, election.Status().Guarded, false)
}

func TestGuardComesFromTheVariable(t *testing.T) {
	t.Setenv("TENURE_GUARD", "")
	equal(t, connect(t).guard == nil, true)
	equal(t, connect(t).Election("a", long).Status().Guarded, false)
	t.Setenv("TENURE_GUARD", guardPath(t))
	first := connect(t).guard
	equal(t, first != nil && first == connect(t).guard && first.conn == nil && !first.isRetryDue, true)
	equal(t, must(NewWithCredentials(Config{}, Credentials{IgnoreEnvironment: true})).guard == nil, true)
}

func TestGuardAtAnUnusablePathIsLoggedOnce(t *testing.T) {
	t.Parallel()
	file, tooLong := guardPath(t), guardPath(t)+strings.Repeat("x", 200)
	check(os.WriteFile(file, nil, 0o600))
	check(os.WriteFile(tooLong, nil, 0o600))
	for _, path := range []string{guardPath(t), file, tooLong} {
		client, log := guardedClient(t, path)
		for range 3 {
			check(must(client.Acquire(t.Context(), "a", hourLong)).Release(t.Context()))
		}
		eventually(t, func() bool { return len(log.all()) > 0 })
		equal(t, []any{len(log.all()), strings.Contains(log.all()[0], path)}, []any{1, true})
	}
}

func TestGuardThatStartsLateOrRestartsGetsTheOpenRequests(t *testing.T) {
	t.Parallel()
	path := guardPath(t)
	client, log := guardedClient(t, path)
	check(must(client.Acquire(t.Context(), "released", hourLong)).Release(t.Context()))
	election := client.Election("a", hourLong)
	lead(t, election)
	for range 2 {
		guard := listenAsGuard(t, path).serve(guardAccepts)
		eventually(t, func() bool { return election.Status().Guarded && len(guard.values("add")) > 0 })
		equal(t, append(guard.values("process"), guard.values("name")...), []string{guardProcessID(), "a"})
		guard.close()
		eventually(t, func() bool { return !election.Status().Guarded })
	}
	eventually(t, func() bool { return len(log.all()) == 3 })
}

func TestGuardRefusalIsLoggedOnceAndTheNewestStatusCounts(t *testing.T) {
	t.Parallel()
	path, refusal := guardPath(t), `{"guarded":false,"reason":"no\nproof"}`+"\n"
	guard := listenAsGuard(t, path).serve(refusal + refusal)
	client, log := guardedClient(t, path)
	election := client.Election("a", hourLong)
	lead(t, election)
	eventually(t, func() bool { return len(log.all()) > 0 })
	equal(t, election.Status().Guarded, false)
	junk := "\xff\n[]\n{}\n" + strings.Repeat(" ", 9000) + refusal
	must(guard.conns.all()[0].Write([]byte(guardAccepts + junk + guardAccepts)))
	eventually(t, func() bool { return election.Status().Guarded })
	must(guard.conns.all()[0].Write([]byte(strings.Replace(refusal, "proof", "room", 1))))
	eventually(t, func() bool { return strings.Contains(strings.Join(log.all(), ""), `\nroom`) })
	equal(t, []any{len(log.all()), election.Status().Guarded, len(guard.conns.all())}, []any{2, false, 1})
}

func TestGuardThatIsFrozenFailsNoCallAndCatchesUp(t *testing.T) {
	t.Parallel()
	path := guardPath(t)
	guard := listenAsGuard(t, path)
	client, log := guardedClient(t, path)
	flood(client, 5000)
	eventually(t, func() bool { return len(log.all()) > 0 })
	equal(t, strings.Contains(log.all()[0], "stopped reading"), true)
	check(must(client.Acquire(t.Context(), "a", hourLong)).Release(t.Context()))
	guard.serve(guardAccepts)
	eventually(t, func() bool { return len(slices.Compact(slices.Sorted(slices.Values(guard.values("add"))))) >= 5000 })
}

func TestGuardThatIsFrozenLetsTheProcessExit(t *testing.T) {
	if os.Getenv("TEST_FLOOD_GUARD") != "" {
		flood(connect(t), 5000)
		return
	}
	t.Parallel()
	path := guardPath(t)
	listenAsGuard(t, path)
	child := exec.CommandContext(t.Context(), os.Args[0], "-test.run=^"+t.Name()+"$")
	child.Env = append(os.Environ(), "TEST_FLOOD_GUARD=1", "TENURE_GUARD="+path)
	check(child.Run())
}

func TestGuardGetsABurstWholeUpToTheLimit(t *testing.T) {
	guard, client, log := guardStage(t)
	last := flood(client, maxGuardRequests)
	eventually(t, func() bool { return len(slices.Compact(slices.Sorted(slices.Values(guard.values("add"))))) == 10_000 })
	eventually(t, client.guard.isGuarded.Load)
	election := client.Election("over", hourLong)
	for range 2 {
		leadOnce(t, election)
		equal(t, election.Status().Guarded, false)
	}
	eventually(t, func() bool { return strings.Count(strings.Join(log.all(), ""), "limit=10000") == 1 })
	last.drop()
	lead(t, election)
	eventually(t, func() bool { return election.Status().Guarded && slices.Contains(guard.values("name"), "over") })
}

func TestGuardConnectionOutlivesItsClientsAndTheCollector(t *testing.T) {
	t.Parallel()
	path := guardPath(t)
	guard := listenAsGuard(t, path).serve(guardAccepts)
	for i := range 2 {
		client := must(New(Config{}))
		client.guard = guardAt(path)
		must(client.Acquire(t.Context(), "guard-collected", hourLong))
		check(client.Close())
		guard.awaitDrops(t, i+1)
		runtime.GC()
		runtime.GC()
	}
	equal(t, []int{len(guard.conns.all()), len(guard.ended.all())}, []int{1, 0})
}
