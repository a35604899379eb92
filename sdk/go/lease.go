package tenure

import (
	"cmp"
	"context"
	"encoding/base64"
	"errors"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"
)

const (
	// releaseGrace is the time for which a release goes on after the end of its context.
	releaseGrace = 3 * time.Second
	// lostReleaseTimeout is short, because the program waits to be told of the loss.
	lostReleaseTimeout = time.Second
	// maxAbandonedTime bounds the repeats of a release. It is far above a usual duration, because holds outlast an
	// outage of the cluster.
	maxAbandonedTime   = time.Hour
	abandonedRetryTime = 250 * time.Millisecond
)

// Lease is a hold of this process. It is renewed in the background until it is released or lost.
type Lease struct {
	client       *Client
	name, holder string
	path         string
	duration     time.Duration
	token        uint64
	number       *int
	hold         *hold
	// publishing has an element while data is on its way, because newer data must wait for the answer.
	publishing chan struct{}
	// dataSequence is the number of the newest data, by which the cluster ignores late attempts.
	dataSequence uint64
	// set is nil unless the lease is a shard.
	set       *shardSet
	dueTime   time.Time
	completed atomic.Bool
	nextDue   atomic.Pointer[time.Time]
	result    atomic.Pointer[HoldResult]
	// followsFailure is set if the grant has shown failures in a row.
	followsFailure bool
	// isAbandoned is set once the release is repeated in the background.
	isAbandoned atomic.Bool
	// releases counts the releases that have begun.
	releases atomic.Int64
	lossLog  sync.Once
	// isLossKnown is set once the program has been told that the hold is over.
	isLossKnown atomic.Bool
	// revealedLoss is set if only the response to the release has shown a loss.
	revealedLoss atomic.Pointer[LostError]
	// mustExpire is set until the work of a run has returned. Only the goroutine of the work uses it.
	mustExpire bool
	ctx        *checkedContext
}

func (c *Client) newLease(name, holder string, token uint64, number *int, h *hold) *Lease {
	publishing := make(chan struct{}, 1)
	l := &Lease{client: c, name: name, holder: holder, token: token, number: number, hold: h, publishing: publishing}
	l.path = c.path(name)
	l.ctx = &checkedContext{h.ctx, func() { l.Remaining() }}
	return l
}

// Name returns the name that was asked for, which for a sublease is that of its lease.
func (l *Lease) Name() string { return l.name }

// Holder returns the name under which this process holds the lease.
func (l *Lease) Holder() string { return l.holder }

// Token returns the fencing token, which is larger than those of all earlier grants.
func (l *Lease) Token() uint64 { return l.token }

// Number returns the number of a sublease or a shard, which no other present holder has. It is from 0, and below Limit
// or the count of the group. The result is false for any other lease.
func (l *Lease) Number() (int, bool) {
	if l.number == nil {
		return 0, false
	}
	return *l.number, true
}

// Remaining reads the clock, and returns the time for which this process may rely on the lease. A result of 0 is final.
func (l *Lease) Remaining() time.Duration {
	left := l.hold.remaining(now())
	if left == 0 && l.hold.loss() != nil {
		l.isLossKnown.Store(true)
	}
	return left
}

// Err reads the clock, and returns a [*LostError] if the hold is over.
func (l *Lease) Err() error {
	l.Remaining()
	return context.Cause(l.hold.ctx)
}

// Context returns a context that ends with the hold. Its cause is a [*LostError]. Its methods read the clock.
// A derived context or a saved Done channel relies on a timer, which may be late after a pause of the process.
func (l *Lease) Context() context.Context {
	l.Remaining()
	return l.ctx
}

// Lost returns the Done channel of [Lease.Context].
func (l *Lease) Lost() <-chan struct{} { return l.Context().Done() }

// Publish replaces the holder data (at most 4 KiB), and keeps the token. It fails with a [*LostError] if the hold is
// over. Other errors do not end the hold.
func (l *Lease) Publish(ctx context.Context, data []byte) error {
	ctx, cancel := endingWith(ctx, l.hold.ctx)
	defer cancel()
	select {
	case l.publishing <- struct{}{}:
		defer func() { <-l.publishing }()
	case <-ctx.Done():
		return context.Cause(ctx)
	}
	if err := l.Err(); err != nil {
		return err
	}
	sent, item := now(), object{"token": l.token, "holderData": base64.StdEncoding.EncodeToString(data)}
	l.dataSequence++
	item["dataSequence"] = l.dataSequence
	answer, err := l.client.transport.unary(ctx, renewCall([]object{item}))
	if err != nil {
		return err
	}
	l.apply(answer.Results[0], sent)
	return l.Err()
}

// Release ends the hold here, and then tells the cluster, which grants the lease to the next waiter. A repeat is
// harmless. After an error the lease runs out by itself, but the release of a shard is repeated in the background.
//
// The end of ctx does not prevent the release. If ctx has ended before, as that of a deferred call often has, Release
// takes up to 3 s. If it ends during the call, the release goes on for that time in the background, and
// [Client.Close] waits for it.
//
// Release returns a [*LostError] if the lease was lost, and no method of the lease or its context has shown that yet.
// The last step of the work may then have run beside another holder. After a loss, it takes at most 1 s.
func (l *Lease) Release(ctx context.Context) error { return l.ReleaseTo(ctx, "") }

// ReleaseTo is [Lease.Release], but the waiter with this holder name is next, whatever its place. If none of that name
// waits, the first waiter is next. If the cluster refuses the successor, the lease is released without one, and the
// call returns the refusal.
func (l *Lease) ReleaseTo(ctx context.Context, successor string) error {
	if l.end(); l.hold.loss() != nil {
		l.releaseLost(successor)
		return l.unknownLoss()
	}
	// A Close that overtakes the goroutine below must not change the report.
	l.reportHeader()
	detached, cancel := context.WithCancelCause(context.WithoutCancel(ctx))
	stop := context.AfterFunc(ctx, func() {
		sleep(detached, releaseGrace)
		cancel(context.Cause(ctx))
	})
	ended, perReplica := ctx.Err() != nil, time.Duration(0)
	if ctx.Done() != nil {
		// A frozen replica must not use up the time after the end of ctx.
		perReplica = min(releaseGrace, l.client.transport.timeout) / 3
	}
	counted, result := l.client.beginTask(), make(chan error, 1)
	go func() {
		err := l.release(detached, perReplica, successor)
		result <- cmp.Or(l.unknownLoss(), err)
		stop()
		cancel(nil)
		if counted {
			l.client.tasks.Done()
		}
	}()
	select {
	case err := <-result:
		return err
	case <-ctx.Done():
	}
	// A context that depends on the hold ends because of this very call.
	if ended || errors.As(context.Cause(ctx), new(*LostError)) {
		return <-result
	}
	return context.Cause(ctx)
}

func (l *Lease) end() { l.hold.endLocally("RELEASED") }

// release tells the cluster that the hold has ended. A perReplica of 0 gives each replica the usual time.
func (l *Lease) release(ctx context.Context, perReplica time.Duration, successor string) error {
	defer l.logLoss()
	isFirst, begun := l.releases.Add(1) == 1, now()
	body := object{"token": l.token}
	if successor != "" {
		body["successor"] = successor
	}
	if result := l.result.Load(); result != nil {
		body["result"] = result
	}
	release := &call{
		path: l.path + "/release", body: body, attemptTimeout: perReplica, isRelease: true, report: l.reportHeader(),
	}
	release.read = func(m *message) (bool, *Error) {
		l.hold.registration.drop()
		if isFirst && !isOwnRelease(m, now()-begun) && l.hold.loss() == nil {
			l.revealedLoss.Store(&LostError{Reason: "ENDED_BEFORE_RELEASE"})
		}
		return true, nil
	}
	err := l.sendRelease(ctx, release)
	// The hold has ended here, so others must not wait for its deadline.
	if refusal := details(err); successor != "" && refusal.rejection != nil {
		return cmp.Or(l.release(ctx, perReplica, ""), err)
	} else if successor != "" && (refusal.Kind == Misuse || refusal.Kind == Refused) {
		refusal.Message = "the lease is released, but without a successor: " + refusal.Message
		return cmp.Or(l.release(ctx, perReplica, ""), err)
	}
	return err
}

func (l *Lease) sendRelease(ctx context.Context, release *call) error {
	if l.set == nil {
		return l.client.transport.run(ctx, release)
	}
	err := l.set.release(ctx, l, release)
	if isUnconfirmed(ctx, err) {
		l.abandon()
	}
	return err
}

// abandon repeats a release that no replica has confirmed, so that nobody waits for the hold to run out. A client
// repeats one release at a time, and nothing waits for that.
func (l *Lease) abandon() {
	if l.isAbandoned.Swap(true) {
		return
	}
	c, until := l.client, now()+maxAbandonedTime
	go func() {
		c.abandoned.Lock()
		defer c.abandoned.Unlock()
		for c.open.Err() == nil && now() < until && details(l.release(c.open, 0, "")).temporary() {
			sleep(c.open, abandonedRetryTime)
		}
	}()
}

// isUnconfirmed tells whether a call has ended without the word of a replica.
func isUnconfirmed(ctx context.Context, err error) bool {
	return details(err).temporary() || err != nil && ctx.Err() != nil
}

// resign releases the lease after its work. If no replica confirms that, it is repeated in the background.
func (l *Lease) resign(successor string) error {
	if l.mustExpire {
		l.expireWithReport()
		return nil
	}
	timeout := l.client.transport.timeout
	// A lease that Close has ended gets the whole time, because nothing repeats its release.
	if l.hold.loss() != nil || l.Err() != nil && l.client.open.Err() == nil {
		timeout = lostReleaseTimeout
	}
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	l.end()
	err := l.release(ctx, 0, successor)
	if isUnconfirmed(ctx, err) {
		l.abandon()
	}
	if err != nil {
		l.log(slog.LevelWarn, releaseFailed, "cause", err)
	}
	return err
}

// expire stops the renewals, and sends nothing.
func (l *Lease) expire() { l.hold.endLocally("WORK_FAILED") }

// withLoss joins the error of work with the loss that came before it.
func withLoss(loss, err error) error {
	if loss == nil || errors.Is(err, loss) {
		return err
	}
	return errors.Join(loss, err)
}

// endingWith returns a context that also ends with another, and then has its cause.
func endingWith(ctx, other context.Context) (context.Context, func()) {
	ctx, cancel := context.WithCancelCause(ctx)
	if other.Err() != nil {
		cancel(context.Cause(other))
	}
	stop := context.AfterFunc(other, func() { cancel(context.Cause(other)) })
	return ctx, func() { stop(); cancel(nil) }
}
