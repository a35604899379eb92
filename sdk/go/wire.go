package tenure

import (
	"encoding/json"
	"fmt"
	"time"
)

// LeaseInfo describes a lease as the cluster saw it. Only a [Lease] proves that this process holds one.
type LeaseInfo struct {
	Namespace, Name string
	// State is "FREE", "HELD" or "EXPIRED".
	State string
	// Holder is empty unless the lease is held. It is "tenure.dev/shared" while subleases are held.
	Holder     string
	HolderData []byte
	// Token is the fencing token of the newest grant.
	Token               uint64 `json:",string"`
	Labels, Annotations map[string]string
	// Duration is the length of the newest grant or renewal.
	Duration time.Duration
	// ExpiresIn is the rest of the present hold. It is 0 in events.
	ExpiresIn time.Duration
	// Waiters is the number of places in the queue.
	Waiters int
	// Revision is the last change other than a renewal.
	Revision uint64 `json:",string"`
	// Number is the number of a sublease, whose Name is NAME:NUMBER. It is nil for any other lease.
	Number *int
	// Subleases is the number of subleases of this lease that are held.
	Subleases int
	// Limit and Weight are those with which a sublease is held. A reader has the Limit 0.
	Limit, Weight int
	// Priority is the one with which the present holder has asked.
	Priority int64 `json:",string"`
	// YieldIn is the time for which the present hold can still be renewed. It is nil unless the hold yields.
	YieldIn *time.Duration
	// Shards is the count of a group, on its lease and on each of its shards that is held. It is 0 for any other lease.
	Shards int
	// DueTime is that of the run for which the lease is held, and DoneUntil the newest one that was completed. Each is
	// zero if there is none.
	DueTime, DoneUntil time.Time
	// Results is nil until a hold has had a result.
	Results *Results
	// JobState is "FAILING", "OVERDUE", "WITHOUT_RUNNER", "PAUSED", "RUNNING" or "IDLE" for a job, and otherwise empty.
	JobState string
	// NextDueTime is that of the next run of a job, or zero.
	NextDueTime time.Time
	// Revoked is set if the lease only waits for its holder's release or deadline. That holder is neither a leader nor a
	// live node. It is "tenure.dev/quarantine" after a forced deletion, a restore or a recovery.
	Revoked bool
}

// wireLease is a lease whose durations and share have the form of the API.
type wireLease struct {
	LeaseInfo
	Duration, ExpiresIn    seconds
	YieldIn                *seconds
	AcquireTime, RenewTime time.Time
	Share                  struct{ Limit, Weight uint32 }
	Job                    struct {
		State string
		Next  struct{ DueTime time.Time }
	}
}

func (w wireLease) info() LeaseInfo {
	w.LeaseInfo.Duration, w.LeaseInfo.ExpiresIn = time.Duration(w.Duration), time.Duration(w.ExpiresIn)
	w.LeaseInfo.YieldIn, w.Limit, w.Weight = (*time.Duration)(w.YieldIn), int(w.Share.Limit), int(w.Share.Weight)
	w.JobState, w.NextDueTime = w.Job.State, w.Job.Next.DueTime
	return w.LeaseInfo
}

type object = map[string]any

// seconds is a duration in the form "1.5s".
type seconds time.Duration

func (s seconds) String() string { return fmt.Sprintf("%.3fs", time.Duration(s).Seconds()) }

func (s *seconds) UnmarshalText(text []byte) error {
	parsed, err := time.ParseDuration(string(text))
	*s = seconds(parsed)
	return err
}

// message has the fields of all responses that this package reads.
type message struct {
	Error  json.RawMessage
	Header *struct {
		Revision  uint64 `json:",string"`
		ClusterID string
	}
	Granted, Queued, Denied, Ended *acquireResult

	Offered       *struct{ Shards []wireLease }
	Results       []renewResult
	Overloaded    bool
	Lease         wireLease
	Leases        []wireLease
	NextPageToken string
	Outcome       string
	ReleasedAgo   *seconds
	RevokedToken  uint64 `json:",string"`
	YieldingToken uint64 `json:",string"`
	Bookmark      uint64 `json:",string"`
	Stale         bool
	Events        []struct {
		Event
		Lease wireLease
	}
}

type acquireResult struct {
	Lease     wireLease
	MustRenew bool
	ValidFor  seconds
	Position  int
	Reason    string
}

type renewResult struct {
	Renewed *renewedHold
	Lost    *struct{ Reason string }
}

type renewedHold struct {
	Duration  seconds
	YieldIn   *seconds
	DataError *struct {
		Code            int
		Reason, Message string
		RetryDelay      seconds
	}
}

var statusNames = map[int]string{
	3: "INVALID_ARGUMENT", 4: "DEADLINE_EXCEEDED", 5: "NOT_FOUND", 6: "ALREADY_EXISTS", 7: "PERMISSION_DENIED",
	8: "RESOURCE_EXHAUSTED", 9: "FAILED_PRECONDITION", 10: "ABORTED", 11: "OUT_OF_RANGE", 12: "UNIMPLEMENTED",
	13: "INTERNAL", 14: "UNAVAILABLE", 16: "UNAUTHENTICATED",
}

// renewCall prepares a renewal, whose results are one for each item.
func renewCall(items []object) *call {
	read := func(answer *message) (bool, *Error) {
		if len(answer.Results) != len(items) {
			return false, errorf(OutcomeUnknown, "%d renewals got %d results", len(items), len(answer.Results))
		}
		for _, result := range answer.Results {
			if result.Renewed == nil && result.Lost == nil {
				return false, errorf(OutcomeUnknown, "a result says neither renewed nor lost")
			}
			if result.Renewed != nil && result.Renewed.DataError != nil {
				e := result.Renewed.DataError
				return false, replicaError(statusNames[e.Code], e.Reason, e.Message, time.Duration(e.RetryDelay))
			}
		}
		return true, nil
	}
	return &call{path: "/v1/renew", body: object{"items": items}, read: read, mayTakeReserved: true}
}
