package tenure

import (
	"cmp"
	"context"
	"crypto/rand"
	"fmt"
	"maps"
	"os"
	"sync"
	"sync/atomic"
	"time"
)

const (
	// maxWait is the longest wait of one request. Longer waits are made of several.
	maxWait = 24 * time.Hour
	// maxQueueSilence is more than two of the intervals at which a replica repeats the position.
	maxQueueSilence = 4500 * time.Millisecond
)

// LeaseOptions has the settings of a hold. Its zero value is valid.
type LeaseOptions struct {
	// Holder is the name that others see. The default is made of the host name, the process id and a random part.
	Holder string
	// Duration is the time for which others wait when this process dies. The default is 15 s.
	Duration time.Duration
	// StopBefore is the time that work has to stop: a hold that is not renewed counts as lost so long before its
	// deadline. The default and maximum is a third of Duration.
	StopBefore time.Duration
	// Data is published with the grant, and has at most 4 KiB.
	Data []byte
	// Labels are given to the lease if this call creates it.
	Labels map[string]string
	// Reclaim takes the lease at once from a holder of the same name, such as this program before a restart. That
	// holder goes on until its next renewal, so only the fencing token protects a resource. Elections refuse it.
	Reclaim bool
	// OnQueued is told each new position in the queue, where 1 is next. It must not block.
	OnQueued func(position int)
	// Limit makes the lease a semaphore: the weights of its holders add up to at most this number. If holders name
	// different limits, the smallest counts. It excludes Shared and Reclaim, and elections refuse it.
	Limit int
	// Weight is the part of Limit that this holder takes. The default is 1.
	Weight int
	// Shared makes a reader: any number of them hold the lease together, but never beside a request with neither
	// Shared nor Limit, which is the writer. It excludes Reclaim, and elections refuse it.
	Shared bool
	// Priority is the rank in the queue, where the highest is first. It may be negative.
	Priority int64
	// PreemptAfter is the wait after which a holder is asked to yield, if it has a lower priority and has set Drain.
	// It is at most 24 h, and may be [AtOnce]. The default is never.
	PreemptAfter time.Duration
	// Drain agrees to yield to a waiter of higher priority, and is the time that this holder needs to step down. It is
	// at most 24 h, and may be [AtOnce]. By default only [Client.Yield] asks this holder to yield.
	Drain time.Duration
	// ActBeforeClaim returns a grant from the queue before its first renewal, which makes a hand-over one commit
	// faster. The lease then runs out after 2 s if the program ends in its first 50 ms. It needs a StopBefore below 1 s.
	ActBeforeClaim bool
	// Unguarded does not register with the guard that TENURE_GUARD names, which ends the lease if this process dies.
	// Set it if the lease protects something that outlives this process, such as an address.
	Unguarded bool
}

// wish is what a request asks for.
type wish struct {
	LeaseOptions
	// dueTime is zero unless the request is for a run.
	dueTime time.Time
	// namespace replaces that of the client, unless it is empty.
	namespace string
	// renewEvery replaces the usual interval, and jitter is the share by which that varies. Each may be 0.
	renewEvery time.Duration
	jitter     float64
	// retention is 0 for the default of the cluster.
	retention time.Duration
	// onQueued is told of each response from the queue, and onFailure of each failed attempt. Each may be nil.
	onQueued  func(LeaseInfo)
	onFailure func(*Error)
	// isHeartbeat is set for the lease of a node.
	isHeartbeat bool
	// isUnregistered is told whether the guard had no room for the newest request. It may be nil.
	isUnregistered *atomic.Bool
}

// Acquire waits in the queue until this process holds the lease. If ctx ends or the call fails, the place or the grant
// is given up in the background. After the call, ctx has no effect on the lease.
func (c *Client) Acquire(ctx context.Context, name string, options LeaseOptions) (*Lease, error) {
	return c.acquire(ctx, name, wish{LeaseOptions: options}, true, new(sync.WaitGroup))
}

// TryAcquire acquires a lease without waiting. It fails with a [*HeldError] if somebody else holds it.
func (c *Client) TryAcquire(ctx context.Context, name string, options LeaseOptions) (*Lease, error) {
	return c.acquire(ctx, name, wish{LeaseOptions: options}, false, new(sync.WaitGroup))
}

func uniqueHolder() string {
	host, _ := os.Hostname()
	return fmt.Sprintf("%.200s-%d-%.8s", host, os.Getpid(), rand.Text())
}

// requests numbers the requests of this process under one random name.
var requests = struct {
	client string
	count  atomic.Uint64
}{client: rand.Text()}

// numberedID returns a request id whose hold takes no room in the cluster once it has ended.
func numberedID() string {
	return fmt.Sprintf("tenure.dev/%s/%d/%s", requests.client, requests.count.Add(1), rand.Text())
}

// complete checks the options, and returns them with their defaults.
func (o LeaseOptions) complete() (LeaseOptions, error) {
	o.Holder = cmp.Or(o.Holder, uniqueHolder())
	if o.Duration != 0 && o.Duration < time.Millisecond {
		return o, errorf(Misuse, "Duration is %v, but must be 1ms or more, as 15*time.Second is", o.Duration)
	}
	o.Duration = cmp.Or(o.Duration, 15*time.Second).Truncate(time.Millisecond)
	if o.StopBefore < 0 || o.StopBefore > o.Duration/3 {
		return o, errorf(Misuse, "StopBefore is %v, but must be from 0 to a third of Duration", o.StopBefore)
	}
	return o, cmp.Or(o.checkShare(), checkDelay("PreemptAfter", o.PreemptAfter), checkDelay("Drain", o.Drain))
}

// body returns the fields of a request with complete options.
func (o LeaseOptions) body(id string) object {
	body := object{"holder": o.Holder, "requestId": id, "duration": seconds(o.Duration).String()}
	body["holderData"], body["labels"], body["reclaim"] = o.Data, o.Labels, o.Reclaim
	maps.Copy(body, o.bid())
	return body
}

func (c *Client) acquire(
	ctx context.Context, name string, options wish, wait bool, releases *sync.WaitGroup,
) (_ *Lease, err error) {
	if options.LeaseOptions, err = options.complete(); err != nil {
		return nil, err
	}
	if !c.beginTask() {
		return nil, ErrClosed
	}
	defer c.tasks.Done()
	ctx, cancel := c.whileOpen(ctx)
	defer cancel()
	return c.obtain(ctx, name, options, wait, releases)
}

// obtain sends requests with complete options until one is decided. releases counts those that it is giving up.
func (c *Client) obtain(
	ctx context.Context, name string, options wish, wait bool, releases *sync.WaitGroup,
) (*Lease, error) {
	if options.Reclaim {
		c.keeper.noteReclaim(options.path(c, name), options.Holder)
	}
	deadline := now() + c.transport.timeout
	// Further ids are free-form, so that later requests of this process cannot overtake them.
	for id := numberedID(); ; id = rand.Text() {
		if lease, err := c.request(ctx, name, id, options, wait, releases); lease != nil || err != nil {
			return lease, err
		} else if !wait && now() >= deadline {
			return nil, errorf(NotApplied, "each grant of %s had ended before it arrived: use a longer Duration", name)
		}
	}
}

// request follows one request id to its end. It returns neither a lease nor an error if a new id is needed.
func (c *Client) request(
	ctx context.Context, name, id string, o wish, wait bool, releases *sync.WaitGroup,
) (lease *Lease, err error) {
	sent, attemptSent, position, answer := now(), now(), 0, &message{}
	body := o.body(id)
	stream := &call{path: o.path(c, name) + "/acquire", body: body, onFailure: o.onFailure}
	if o.retention != 0 {
		body["retention"] = seconds(o.retention).String()
	}
	if !o.dueTime.IsZero() {
		body["dueTime"] = o.dueTime.Format(time.RFC3339)
	}
	if wait {
		body["waitFor"], stream.retryUntil, stream.maxSilence = seconds(maxWait).String(), sent+maxWait, maxQueueSilence
	}
	stream.prepare = func() { attemptSent = now() }
	stream.read = func(m *message) (bool, *Error) {
		if cmp.Or(m.Granted, m.Queued, m.Denied, m.Ended) == nil {
			return false, errorf(OutcomeUnknown, "the response is neither a grant nor a denial")
		}
		if answer = m; m.Queued != nil && m.Queued.Position != position && o.OnQueued != nil {
			position = m.Queued.Position
			o.OnQueued(position)
		}
		if m.Queued != nil && o.onQueued != nil {
			o.onQueued(m.Queued.Lease.info())
		}
		if m.Granted != nil {
			// No waiter may take this connection before the hold is kept.
			c.transport.pool.holds.Add(1)
		}
		return m.Queued == nil, nil
	}
	registered := c.register(id, name, o.kind(), o)
	defer func() {
		if answer.Granted != nil {
			c.transport.pool.holds.Add(-1)
		}
		// Even after a denial, an attempt that was cut off may still arrive and be granted.
		if lease == nil && (stream.inDoubt || answer.Granted != nil || answer.Queued != nil) {
			barred := c.giveUp(o.path(c, name), object{"holder": o.Holder, "requestId": id}, registered, releases)
			err = settleRejection(ctx, err, barred)
		} else if lease == nil {
			registered.drop()
		}
	}()
	if err := c.transport.run(ctx, stream); err != nil {
		return nil, err
	}
	if answer.Denied != nil && !wait {
		return nil, &HeldError{answer.Denied.Lease.info()}
	} else if answer.Ended != nil && answer.Ended.Reason == "ALREADY_DONE" {
		return nil, errAlreadyDone
	} else if answer.Granted == nil {
		return nil, nil
	}
	return c.accept(ctx, name, o, answer.Granted, registered, sent, attemptSent)
}

// settleRejection waits for the release of a request that was rejected after an attempt in doubt. The rejection is the
// whole truth only if that release has barred the request.
func settleRejection(ctx context.Context, err error, barred <-chan bool) error {
	if rejection := details(err).rejection; rejection != nil {
		select {
		case isBarred := <-barred:
			if isBarred {
				return rejection
			}
		case <-ctx.Done():
		}
	}
	return err
}

// accept returns the lease of a grant, which is then being renewed, or nil if the grant is over.
func (c *Client) accept(
	ctx context.Context, name string, o wish, grant *acquireResult, registered *registration,
	sent, attemptSent time.Duration,
) (_ *Lease, err error) {
	granted := grant.Lease.info()
	var h *hold
	if validFor := time.Duration(grant.ValidFor); o.ActBeforeClaim {
		h = unclaimedHold(o.terms(), o.Duration, validFor, attemptSent, now())
	}
	if h == nil {
		if h, err = c.claim(ctx, granted.Token, o, sent, grant.MustRenew); h == nil {
			return nil, err
		}
	}
	h.registration = registered
	h.askToYield(attemptSent, grant.Lease.YieldIn)
	lease := c.newLease(name, o.Holder, granted.Token, granted.Number, h)
	lease.dueTime = o.dueTime
	lease.path, lease.duration = o.path(c, name), o.Duration
	lease.followsFailure = granted.Results != nil && granted.Results.Failures > 0
	c.keeper.keep(lease)
	return lease, nil
}

// claim renews a grant if the cluster demands it, or if little of it is left. It returns nil if the grant is over.
func (c *Client) claim(ctx context.Context, token uint64, o wish, sent time.Duration, due bool) (*hold, error) {
	duration := o.Duration
	var yieldIn *seconds
	for deadline := now() + c.transport.timeout; due || now()-sent > duration/2; due = false {
		results, claimed, err := c.transport.claim(ctx, []object{{"token": token}}, o.Duration, deadline)
		if failure, ok := err.(*Error); ok {
			// The grant has taken effect, so no failure of its claim means that nothing was changed.
			return nil, failure.afterDoubt()
		} else if err != nil || results[0].Lost != nil {
			return nil, err
		}
		sent, duration, yieldIn = claimed, time.Duration(results[0].Renewed.Duration), results[0].Renewed.YieldIn
	}
	h := newHold(o.terms(), sent, duration)
	h.askToYield(sent, yieldIn)
	return h, nil
}

// withdraw releases a request id or a token. If that fails, the place or the grant runs out.
func (c *Client) withdraw(path string, body object, registered *registration) (*message, error) {
	registered.dropAtExpiry()
	answer, err := c.transport.unary(context.Background(), &call{path: path + "/release", body: body, isRelease: true})
	if err == nil {
		registered.drop()
	}
	return answer, err
}

// giveUp withdraws in the background. The channel tells whether the release has barred the request.
func (c *Client) giveUp(path string, body object, registered *registration, releases *sync.WaitGroup) <-chan bool {
	barred := make(chan bool, 1)
	c.tasks.Add(1)
	releases.Add(1)
	go func() {
		defer c.tasks.Done()
		defer releases.Done()
		answer, err := c.withdraw(path, body, registered)
		barred <- err == nil && answer.Outcome == "BARRED"
	}()
	return barred
}
