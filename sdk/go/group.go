package tenure

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"iter"
	"time"
)

const (
	maxShards = 131_072
	// maxOffers bounds the offers that wait for the next claim. The cluster has at most 256 open for a worker.
	maxOffers = 1024
	// defaultShardDrain is the Drain that the cluster gives a worker.
	defaultShardDrain = 30 * time.Second
)

// These are the causes with which a program ends its group.
var (
	errLeft = errors.New("tenure: the worker has left its group")
	errKept = errors.New("tenure: the worker has left its group, and keeps its shards")
)

// ShardGroup is the place of this process among the workers that divide the shards of a lease. The cluster decides who
// gets which shard. All shards of a client are renewed together, whether or not the program has taken them.
type ShardGroup struct {
	client *Client
	place  *place
	shards *shardSet
	// active ends when the worker leaves or fails.
	active context.Context
	stop   context.CancelCauseFunc
	// left is closed when the place is given up. leaveErr is set before.
	left     chan struct{}
	leaveErr error
}

// ShardGroup joins the workers that divide the shards 0 to count - 1 of a lease, and returns once the cluster has
// confirmed the place. After the call, ctx has no effect on the group. The call fails with the reason SHARDS_MISMATCH
// if the lease is in use with another count, or with none.
//
// No two workers may have the same Holder. Drain is the time to give up a shard that moves, and 30 s by default. With
// Reclaim, the worker gets the shards that its Holder has from before. It refuses Limit, Weight, Shared, Priority,
// PreemptAfter and OnQueued.
func (c *Client) ShardGroup(ctx context.Context, name string, count int, options LeaseOptions) (*ShardGroup, error) {
	if err := options.checkWorker(count); err != nil {
		return nil, err
	}
	options, err := options.complete()
	if err != nil {
		return nil, err
	}
	g := &ShardGroup{client: c, left: make(chan struct{})}
	g.active, g.stop = context.WithCancelCause(context.Background())
	g.shards = newShardSet(g.active)
	g.place = &place{
		client: c, name: name, id: rand.Text(), count: count, options: options,
		joined: make(chan struct{}), known: map[int]uint64{},
	}
	// The shards of a worker that reclaims must outlast its restart.
	if !options.Reclaim {
		g.place.registration = c.register(g.place.id, name, "worker", wish{LeaseOptions: options})
	}
	if !c.addGroup(g) {
		g.place.registration.drop()
		return nil, ErrClosed
	}
	go g.run()
	select {
	case <-g.place.joined:
		return g, nil
	case <-g.active.Done():
		err = cmp.Or(g.failure(), ErrClosed)
	case <-ctx.Done():
		err = context.Cause(ctx)
	}
	go g.Close()
	return nil, err
}

func (o LeaseOptions) checkWorker(count int) error {
	switch {
	case count < 1 || count > maxShards:
		return errorf(Misuse, "count is %d, but a group must have from 1 to %d shards", count, maxShards)
	case o.hasShare() || o.Weight != 0:
		return errorf(Misuse, "each shard has one holder: leave Limit, Weight and Shared out")
	case o.Priority != 0 || o.PreemptAfter != 0 || o.OnQueued != nil:
		return errorf(Misuse, "workers have no rank: leave Priority, PreemptAfter and OnQueued out")
	}
	return nil
}

// Shards yields each shard that this worker is granted. Stop the work on a shard and release it when
// [Lease.YieldRequested] or [Lease.Lost] tells so. A shard that moves on before it is taken is never yielded.
//
// The sequence ends when the worker leaves. It ends with an error when ctx ends, which changes nothing, or when the
// group fails, which has the effect of [ShardGroup.Leave]. The reason RECLAIMED means that another process has joined
// with this Holder. While no replica answers, the worker goes on trying, and logs why.
func (g *ShardGroup) Shards(ctx context.Context) iter.Seq2[*Lease, error] {
	return func(yield func(*Lease, error) bool) {
		for ctx.Err() == nil && g.active.Err() == nil {
			if shard := g.shards.take(ctx); shard != nil && !yield(shard, nil) {
				return
			}
		}
		if g.active.Err() == nil {
			yield(nil, context.Cause(ctx))
		} else if err := g.failure(); err != nil {
			yield(nil, err)
		}
	}
}

// Leave gives up the place, releases the shards that the program has not taken, and asks it to yield the others. Those
// are renewed until they are released. If the call fails, the place runs out by itself.
func (g *ShardGroup) Leave() error {
	g.stop(errLeft)
	<-g.left
	return g.leaveErr
}

// Close leaves the group, and releases all shards that are left. Stop the work on them first. If a release fails, the
// remaining shards run out by themselves.
func (g *ShardGroup) Close() error {
	defer g.client.forgetGroup(g)
	err := g.Leave()
	shards := g.shards.unreleased()
	for _, shard := range shards {
		shard.hold.noteOutcome("SHUTDOWN", "")
	}
	return cmp.Or(err, releaseAll(shards))
}

// CloseKeepingShards leaves the group and stops renewing, but releases nothing. The shards are lost with the reason
// KEPT, and releasing them has no effect any more. A worker that joins with the same Holder and Reclaim before they
// run out gets them back.
func (g *ShardGroup) CloseKeepingShards() error {
	defer g.client.forgetGroup(g)
	g.place.registration.drop()
	g.stop(errKept)
	<-g.left
	for _, shard := range g.shards.unreleased() {
		shard.hold.endLocally(keptReason)
	}
	return g.leaveErr
}

// failure returns the error that has ended the group, or nil.
func (g *ShardGroup) failure() error {
	if cause := context.Cause(g.active); cause != errLeft && cause != errKept {
		return cause
	}
	return nil
}

func (g *ShardGroup) run() {
	defer close(g.left)
	offers := make(chan offer, maxOffers)
	go func() {
		g.stop(g.place.follow(g.active, offers))
		close(offers)
	}()
	// The offers that arrive during one claim share the next, so that none waits for more than one.
	for first := range offers {
		batch := []offer{first}
		for range len(offers) {
			batch = append(batch, <-offers)
		}
		g.claim(batch)
	}
	// The place ends first, or the cluster would grant the released shards to it again.
	g.leaveErr = g.place.giveUp()
	if context.Cause(g.active) != errKept {
		drain := seconds(max(cmp.Or(g.place.options.Drain, defaultShardDrain), 0))
		for _, shard := range g.shards.unreleased() {
			shard.hold.note(func(f *reportFacts) { f.isLeaving = shard.hold.yieldAt == nil })
			shard.hold.askToYield(now(), &drain)
		}
		g.leaveErr = cmp.Or(g.leaveErr, releaseAll(g.shards.takeAll()))
	}
}

// claim renews offers in one message. An offer that is not known to be renewed makes a hold that is over at once, so
// that it is released like any other shard that the program has not taken.
func (g *ShardGroup) claim(batch []offer) {
	t, o, items := g.client.transport, g.place.options, make([]object, len(batch))
	for i, each := range batch {
		items[i] = object{"token": each.token}
	}
	results, sent, err := t.claim(g.active, items, o.Duration, now()+t.timeout)
	if details(err).temporary() {
		t.warnings.warn("a worker cannot claim its shards, so they are granted again", err)
	} else if err != nil {
		g.stop(err)
	}
	for i, each := range batch {
		renewed := cmp.Or(results[i].Renewed, &renewedHold{})
		h := newHold(newTerms(o.Duration, o.StopBefore), sent, time.Duration(renewed.Duration))
		h.askToYield(sent, renewed.YieldIn)
		shard := g.client.newLease(g.place.name, o.Holder, each.token, &each.number, h)
		if results[i].Renewed == nil {
			// The worker never had this shard, so there is no loss to log.
			shard.lossLog.Do(func() {})
		}
		g.shards.add(shard)
		g.client.keeper.keep(shard)
	}
}
