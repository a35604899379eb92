package tenure

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
)

// LeaseRequest is one of the leases of [Client.AcquireAll].
type LeaseRequest struct {
	Name    string
	Options LeaseOptions
}

// AcquireAll waits until this process holds all the leases, and returns them in the order of the requests. It acquires
// them in the order of their names, so that its callers cannot deadlock with each other. If one is lost or asked to
// yield before the last is granted, it releases all and begins again.
//
// If ctx ends or the call fails, it gives up all grants and places, and waits up to 3 s for that.
func (c *Client) AcquireAll(ctx context.Context, requests ...LeaseRequest) ([]*Lease, error) {
	return c.acquireAll(ctx, requests, true)
}

// TryAcquireAll acquires all the leases without waiting, or none. It fails with a [*HeldError] if somebody else holds
// one, and with a [*LostError] if one is lost or asked to yield meanwhile.
func (c *Client) TryAcquireAll(ctx context.Context, requests ...LeaseRequest) ([]*Lease, error) {
	return c.acquireAll(ctx, requests, false)
}

func (c *Client) acquireAll(ctx context.Context, requests []LeaseRequest, wait bool) ([]*Lease, error) {
	byName, err := completeAll(requests)
	if err != nil {
		return nil, err
	}
	if !c.beginTask() {
		return nil, ErrClosed
	}
	defer c.tasks.Done()
	ctx, cancel := c.whileOpen(ctx)
	defer cancel()
	held, err := c.round(ctx, byName, wait)
	for wait && errors.As(err, new(*LostError)) {
		if ctx.Err() != nil {
			return nil, context.Cause(ctx)
		}
		held, err = c.round(ctx, byName, wait)
	}
	if err != nil {
		return nil, err
	}
	leases := make([]*Lease, len(requests))
	for i, request := range requests {
		leases[i] = held[request.Name]
	}
	return leases, nil
}

// completeAll checks the requests, and returns their complete options by name.
func completeAll(requests []LeaseRequest) (map[string]LeaseOptions, error) {
	if len(requests) == 0 {
		return nil, errorf(Misuse, "the list of requests is empty: name at least one lease")
	}
	byName := map[string]LeaseOptions{}
	for _, request := range requests {
		if _, twice := byName[request.Name]; twice {
			return nil, errorf(Misuse, "the name %q occurs twice among the requests: leave one out", request.Name)
		}
		options, err := request.Options.complete()
		if err != nil {
			return nil, fmt.Errorf("lease %q: %w", request.Name, err)
		}
		byName[request.Name] = options
	}
	return byName, nil
}

// round acquires each lease once. If it fails, it gives up what it has.
func (c *Client) round(ctx context.Context, byName map[string]LeaseOptions, wait bool) (map[string]*Lease, error) {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	held, releases, err := map[string]*Lease{}, new(sync.WaitGroup), error(nil)
	for _, name := range slices.Sorted(maps.Keys(byName)) {
		var lease *Lease
		if lease, err = c.obtain(ctx, name, wish{LeaseOptions: byName[name]}, wait, releases); err != nil {
			break
		}
		held[name] = lease
		stop := context.AfterFunc(lease.hold.wanted, func() { cancel(lease.stepDown()) })
		defer stop()
	}
	for _, lease := range held {
		err = cmp.Or(err, lease.stepDown())
	}
	if err == nil {
		return held, nil
	}
	for _, lease := range held {
		lease.end()
		c.giveUp(lease.path, object{"token": lease.token}, lease.hold.registration, releases)
	}
	awaitWithdrawal(releases)
	return nil, err
}
