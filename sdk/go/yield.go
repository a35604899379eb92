package tenure

import (
	"context"
	"time"
)

// YieldOptions has the settings of [Client.Yield]. Its zero value is valid.
type YieldOptions struct {
	// Token names the hold. The default is the present one.
	Token uint64
	// Drain is the time for which the hold can still be renewed. It is at most 24 h, and may be [AtOnce]. The default
	// is the Drain of the holder, or else its Duration.
	Drain time.Duration
	// Successor is the holder name of the waiter that shall be next. If none of that name waits, the call fails with
	// the reason NO_SUCH_WAITER.
	Successor string
}

// Yield asks the holder of a lease, or of a sublease such as "gpus:3", to step down. It returns false if there is no
// such hold, and does not wait for the next holder. The hold ends only by its release or at its deadline, so two never
// hold the lease at once.
func (c *Client) Yield(ctx context.Context, name string, options YieldOptions) (bool, error) {
	if err := checkDelay("Drain", options.Drain); err != nil {
		return false, err
	}
	body := object{"token": options.Token, "successor": options.Successor}
	setDelay(body, "drain", options.Drain)
	answer, err := c.write(ctx, c.path(name)+"/yield", body)
	return err == nil && answer.YieldingToken != 0, err
}

// YieldRequested returns a channel that is closed when a renewal tells that this holder shall finish its work and
// release the lease. The lease stays held for [Lease.YieldIn], and is then lost with the reason PREEMPTED. A loss does
// not close the channel, so wait for [Lease.Lost] too.
func (l *Lease) YieldRequested() <-chan struct{} { return l.hold.yielded }

// YieldIn returns the time for which the lease can still be renewed, and false if nobody has asked it to yield. After
// [ShardGroup.Leave] it counts down the Drain of the worker, and the shard is renewed beyond that.
func (l *Lease) YieldIn() (time.Duration, bool) {
	l.hold.mutex.Lock()
	defer l.hold.mutex.Unlock()
	if l.hold.yieldAt == nil {
		return 0, false
	}
	return max(*l.hold.yieldAt-now(), 0), true
}

// stepDown returns a [*LostError] if the hold is over, or if its holder is asked to yield.
func (l *Lease) stepDown() error {
	if err := l.Err(); err != nil {
		return err
	}
	return context.Cause(l.hold.wanted)
}

// askToYield takes the yieldIn of the answer to a message, which is nil unless the hold yields.
func (h *hold) askToYield(sent time.Duration, yieldIn *seconds) {
	if yieldIn == nil {
		return
	}
	h.mutex.Lock()
	defer h.mutex.Unlock()
	at := sent + time.Duration(*yieldIn)
	if h.yieldAt == nil {
		h.yieldAt = &at
		h.unwanted(&LostError{Reason: "YIELDED"})
		close(h.yielded)
	}
	*h.yieldAt = min(*h.yieldAt, at)
}
