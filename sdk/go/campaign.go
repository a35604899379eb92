package tenure

import (
	"context"
	"sync"
	"time"
)

// credentialPatience is the time for which Campaign and Run retry a credential that the cluster accepted before.
const credentialPatience = 2 * time.Minute

// rejections measures a series of UNAUTHENTICATED responses.
type rejections struct {
	hasBegun bool
	since    time.Duration
}

// add notes the failure of a campaign, and returns for how long the credential has been rejected.
func (r *rejections) add(at time.Duration, failure *Error) time.Duration {
	if isRejection := failure.Status == "UNAUTHENTICATED"; !isRejection || !r.hasBegun {
		*r = rejections{hasBegun: isRejection, since: at}
	}
	return at - r.since
}

// campaign waits until this candidate leads. patience limits the retries of a rejected credential, and releases counts
// the requests that are being withdrawn.
func (e *Election) campaign(
	ctx context.Context, request wish, patience time.Duration, releases *sync.WaitGroup,
) (*Lease, error) {
	defer e.tracker.beginCampaign()()
	ctx, cancel := e.client.whileOpen(ctx)
	defer cancel()
	e.tracker.awaitStuckWork(ctx)
	var rejected rejections
	request.isUnregistered = &e.tracker.isUnregistered
	request.onQueued = func(LeaseInfo) {
		rejected = rejections{}
		e.tracker.queued()
	}
	request.onFailure = func(failure *Error) {
		if ctx.Err() == nil {
			e.tracker.failed(failure)
		}
	}
	for {
		lease, err := e.client.acquire(ctx, e.name, request, true, releases)
		if err == nil {
			e.tracker.elected(lease)
			return lease, nil
		} else if ctx.Err() != nil || err == ErrClosed {
			return nil, err
		}
		e.tracker.failed(err)
		failure := details(err)
		isPatient := rejected.add(now(), failure) < patience && e.tracker.wasAccepted()
		if !failure.temporary() && !(failure.Status == "UNAUTHENTICATED" && isPatient) {
			return nil, err
		}
		e.client.transport.warnings.warn("a candidate cannot campaign; retrying", err)
		sleep(ctx, campaignRetryDelay)
	}
}

// beginWork is like that of the client, and also shows the work in the status.
func (e *Election) beginWork(lease *Lease) *leaseWork {
	work := e.client.beginWork(lease)
	if work != nil {
		e.tracker.addWork(work)
	}
	return work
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
