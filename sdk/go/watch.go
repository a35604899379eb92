package tenure

import (
	"context"
	"iter"
	"time"
)

// maxWatchSilence is the time after which a stream is dead. A replica sends a bookmark at least every 5 s.
const maxWatchSilence = 8 * time.Second

// WatchOptions selects leases, and the beginning of a watch.
type WatchOptions struct {
	// Name selects one lease.
	Name string
	// LabelSelector has the syntax of Kubernetes: "app=web,tier in (a,b)".
	LabelSelector string
	AllNamespaces bool
	// AfterRevision is the revision after which the watch begins. The default is the present one.
	AfterRevision uint64
	// SendInitial puts all leases that exist into the first update, as CREATED. It is ignored with AfterRevision.
	SendInitial bool
	// SubleasesOf selects the subleases of the lease of this name, and excludes Name. Other watches leave subleases
	// out, unless Name is that of one.
	SubleasesOf string
}

// Event is one change of one lease.
type Event struct {
	// Type is "CREATED", "ACQUIRED", "RELEASED", "EXPIRED", "UPDATED" or "DELETED".
	Type string
	// Lease is the lease after the change, or before its deletion.
	Lease          LeaseInfo
	PreviousHolder string
	// Reason says why the hold before the change ended, if one did.
	Reason   string
	Revision uint64 `json:",string"`
	// Result tells how the work of that hold went. It is nil unless its holder has said it.
	Result *HoldResult
}

// Update has the next changes of a watch. It has none if it only tells that the watch has begun or is alive.
type Update struct {
	Events []Event
	// Revision is the AfterRevision with which another watch would go on from here.
	Revision uint64
}

// Watch yields changes in their order, without gaps or repeats, and resumes at another replica when one fails.
//
// An error ends the sequence. [NotApplied] means that the watch has no contact with a quorum, which it reports within
// 15 s. The status OUT_OF_RANGE means that changes are forgotten, or that the watch has reached another cluster: begin
// again with SendInitial.
func (c *Client) Watch(ctx context.Context, options WatchOptions) iter.Seq2[Update, error] {
	return func(yield func(Update, error) bool) {
		contact, hasBegun := newContact(now()), false
		contact.givesUp = true
		for state, err := range c.watchStates(ctx, options, contact) {
			if err == nil && !state.Current && len(state.Events) == 0 {
				if !hasBegun {
					// The first attempts have the whole timeout, and their error names the cause.
					hasBegun = true
					continue
				}
				err = errorf(NotApplied, "the watch has lost contact with a quorum: watch again from its revision")
			}
			hasBegun = true
			handedOver := now()
			if !yield(state.Update, err) || err != nil {
				return
			}
			// The watch could not reconnect while the program was busy.
			contact.lostAt.Add(int64(now() - handedOver))
		}
	}
}

// wireUpdate is an update with the lease of each event as the API has it.
type wireUpdate struct {
	Update
	leases []wireLease
}

// watch keeps a contact up to date.
func (c *Client) watch(ctx context.Context, options WatchOptions, contact *contact) iter.Seq2[wireUpdate, error] {
	return func(yield func(wireUpdate, error) bool) {
		ctx, cancel := c.whileOpen(ctx)
		defer cancel()
		seen, events, leases := options.AfterRevision, []Event(nil), []wireLease(nil)
		stream, clusterID := &call{maxSilence: maxWatchSilence}, ""
		stream.onFailure = func(*Error) { contact.failed(now()) }
		if !contact.givesUp {
			stream.timeout, stream.retryUntil = noTime/2, noTime
		}
		stream.prepare = func() {
			events, leases = nil, nil
			query := object{
				"name": options.Name, "labelSelector": options.LabelSelector,
				"afterRevision": seen, "sendInitial": options.SendInitial && seen == 0,
			}
			if options.SubleasesOf != "" {
				query["subleasesOf"] = options.SubleasesOf
			}
			stream.path = c.queryPath("watch", options.AllNamespaces, query)
		}
		stream.read = func(answer *message) (bool, *Error) {
			if reached := answer.Header.ClusterID; seen > 0 && clusterID != "" && reached != clusterID {
				text := "the watch has reached the cluster " + reached + " instead of " + clusterID + ": list again"
				return false, replicaError("OUT_OF_RANGE", "REVISION_UNKNOWN", text, 0)
			}
			clusterID = answer.Header.ClusterID
			for _, event := range answer.Events {
				event.Event.Lease = event.Lease.info()
				events, leases = append(events, event.Event), append(leases, event.Lease)
			}
			// The initial state has no bookmark until it is complete, and a watch cannot resume in the middle of it.
			if answer.Bookmark == 0 {
				return false, nil
			}
			contact.heard(now(), answer.Stale, answer.Bookmark <= seen && seen < answer.Header.Revision)
			update := wireUpdate{Update{events, max(seen, answer.Bookmark)}, leases}
			events, leases, seen = nil, nil, update.Revision
			return !yield(update, nil), nil
		}
		if err := c.transport.run(ctx, stream); err != nil {
			yield(wireUpdate{Update: Update{Revision: seen}}, err)
		}
	}
}
