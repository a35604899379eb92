package tenure

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/url"
	"os"
	"strings"
	"sync/atomic"
	"testing"
	"time"
)

// countDials returns a client whose connections pass a relay, which counts them.
func countDials(t *testing.T) (*Client, *atomic.Int64) {
	needReplicas(t)
	dials, listener := new(atomic.Int64), must(net.Listen("tcp", "127.0.0.1:0"))
	t.Cleanup(func() { listener.Close() })
	replica := must(url.Parse(strings.Split(os.Getenv("TENURE_URLS"), ",")[0])).Host
	forward := func(to, from net.Conn) {
		_, _ = io.Copy(to, from)
		to.Close()
	}
	go func() {
		for near, err := listener.Accept(); err == nil; near, err = listener.Accept() {
			dials.Add(1)
			far := must(net.Dial("tcp", replica))
			go forward(near, far)
			go forward(far, near)
		}
	}()
	return connect(t, "http://"+listener.Addr().String()), dials
}

func TestManyShardsShareFewConnections(t *testing.T) {
	t.Parallel()
	const count = 600
	ctx, shards := t.Context(), map[int]*Lease{}
	client, dials := countDials(t)
	group := must(client.ShardGroup(ctx, "many", count, long))
	next := pull(t, group.Shards(ctx))
	for range count {
		shard := next()
		shards[*shard.number] = shard
	}
	info := must(client.Get(ctx, "many"))
	equal(t, []int{len(shards), info.Shards, info.Subleases}, []int{count, count, count})

	revoked := shards[7]
	must(client.Revoke(ctx, "many:7", revoked.Token()))
	equal(t, revoked.Publish(ctx, nil) != nil && must(client.Get(ctx, "many:7")).Revoked, true)
	check(revoked.Release(ctx))
	shards[7] = next()
	equal(t, []any{*shards[7].number, revoked.Err().(*LostError).Reason}, []any{7, "REVOKED"})

	released := make(chan error)
	for _, shard := range shards {
		go func() {
			<-shard.YieldRequested()
			released <- shard.Release(ctx)
		}()
	}
	check(group.Leave())
	for range count {
		check(<-released)
	}
	equal(t, must(client.Get(ctx, "many")).State, "FREE")
	equal(t, dials.Load() < count/3, true)
}

func TestClosingTheClientClosesGroupsAndSparesKeptShards(t *testing.T) {
	t.Parallel()
	client, ctx := connect(t), t.Context()
	closed, kept := must(client.ShardGroup(ctx, "closed", 1, long)), must(client.ShardGroup(ctx, "kept", 1, long))
	pull(t, closed.Shards(ctx))()
	shard := pull(t, kept.Shards(ctx))()
	check(kept.CloseKeepingShards())
	check(shard.Release(ctx))
	check(client.Close())
	for _, err := range closed.Shards(ctx) {
		t.Fatal("the sequence has not ended:", err)
	}
	equal(t, failure(client.ShardGroup(ctx, "closed", 1, long)), ErrClosed)
	other := connect(t)
	equal(t, must(other.Get(ctx, "closed")).State, "FREE")
	equal(t, []any{shard.Err().(*LostError).Reason, must(other.Get(ctx, "kept:0")).State}, []any{"KEPT", "HELD"})
}

func TestARunIsCompletedOnlyByWorkThatSucceeds(t *testing.T) {
	client, options := connect(t), OnceOptions{LeaseOptions: long}
	due := time.Date(2024, 1, 1, 2, 30, 0, 0, time.FixedZone("", 3600))
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	run := func(work func(context.Context, *Lease) error) (err error) {
		defer func() {
			if cause := recover(); cause != nil {
				err = fmt.Errorf("panic: %v", cause)
			}
		}()
		return failure(client.RunOnce(ctx, "job", due, options, work))
	}
	equal(t, run(func(context.Context, *Lease) error { panic("at work") }).Error(), "panic: at work")
	var lost *LostError
	err := run(func(ctx context.Context, run *Lease) error {
		must(client.Yield(ctx, "job", YieldOptions{}))
		check(run.Publish(t.Context(), nil))
		<-ctx.Done()
		return context.Cause(ctx)
	})
	equal(t, errors.As(err, &lost) && lost.Reason == "YIELDED", true)
	err = run(func(ctx context.Context, run *Lease) error { return failure(client.Revoke(ctx, "job", run.Token())) })
	equal(t, errors.As(err, &lost) && lost.Reason == "REVOKED", true)
	equal(t, must(client.Get(ctx, "job")).DoneUntil.IsZero(), true)
	check(run(func(ctx context.Context, run *Lease) error {
		equal(t, run.DueTime().Equal(due) && must(client.Get(ctx, "job")).DueTime.Equal(due), true)
		cancel()
		return nil
	}))
	equal(t, must(client.Get(t.Context(), "job")).DoneUntil.Equal(due), true)
}

func TestARunNeedsADueTime(t *testing.T) {
	client := connect(t)
	refusal := details(failure(client.Once(t.Context(), "no-due", time.Time{}, OnceOptions{})))
	equal(t, refusal.Kind == Misuse && strings.HasPrefix(refusal.Message, "due is"), true)
	equal(t, details(must(client.TryAcquire(t.Context(), "no-due", long)).Complete(t.Context())).Kind, Misuse)
}
