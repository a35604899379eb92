package tenure

import (
	"context"
	"sync"
)

// campaign waits until this candidate leads, or until ctx ends. releases counts the requests that are being withdrawn.
func (e *Election) campaign(ctx context.Context, request wish, releases *sync.WaitGroup) (*Lease, error) {
	e.tracker.awaitStuckWork(ctx)
	request.isUnregistered = &e.tracker.isUnregistered
	request.onQueued = func(LeaseInfo) { e.tracker.accepted() }
	request.onFailure = func(failure *Error) {
		if ctx.Err() == nil {
			e.tracker.failed(failure)
		}
	}
	for {
		lease, err := e.client.acquire(ctx, e.name, request, true, releases)
		if err == nil {
			e.tracker.accepted()
			return lease, nil
		} else if ctx.Err() != nil || err == ErrClosed {
			return nil, err
		}
		e.tracker.failed(err)
		failure := details(err)
		// A credential that the cluster accepted before is probably being replaced.
		if !failure.temporary() && !(failure.Status == "UNAUTHENTICATED" && e.tracker.wasAccepted()) {
			return nil, err
		}
		e.client.transport.warnings.warn("a candidate cannot campaign; retrying", err)
		sleep(ctx, campaignRetryDelay)
	}
}

// Leader asks the cluster who leads now. The result is the zero value if nobody does.
func (e *Election) Leader(ctx context.Context) (Leader, error) {
	if e.name == "" {
		return Leader{}, errorf(Misuse, "the name of an election must not be empty")
	}
	info, err := e.client.Get(ctx, e.name)
	if err != nil && details(err).Reason != "LEASE_NOT_FOUND" {
		return Leader{}, err
	}
	return leaderAfter(Event{Lease: info}), nil
}
