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
	// Holder is empty unless the lease is held.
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
}

// wireLease is a lease whose durations have the form of the API.
type wireLease struct {
	LeaseInfo
	Duration, ExpiresIn seconds
}

func (w wireLease) info() LeaseInfo {
	w.LeaseInfo.Duration, w.LeaseInfo.ExpiresIn = time.Duration(w.Duration), time.Duration(w.ExpiresIn)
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
	Granted, Queued, Denied, Ended *struct {
		Lease     wireLease
		MustRenew bool
		ValidFor  seconds
		Position  int
	}
	Results       []renewResult
	Lease         wireLease
	Leases        []wireLease
	NextPageToken string
	RevokedToken  uint64 `json:",string"`
	Bookmark      uint64 `json:",string"`
	Events        []struct {
		Event
		Lease wireLease
	}
}

type renewResult struct {
	Renewed *struct {
		Duration  seconds
		DataError *struct {
			Code            int
			Reason, Message string
			RetryDelay      seconds
		}
	}
	Lost *struct{ Reason string }
}

var statusNames = map[int]string{
	3: "INVALID_ARGUMENT", 4: "DEADLINE_EXCEEDED", 5: "NOT_FOUND", 6: "ALREADY_EXISTS", 7: "PERMISSION_DENIED",
	8: "RESOURCE_EXHAUSTED", 9: "FAILED_PRECONDITION", 10: "ABORTED", 11: "OUT_OF_RANGE", 12: "UNIMPLEMENTED",
	13: "INTERNAL", 14: "UNAVAILABLE", 16: "UNAUTHENTICATED",
}

// renewCall prepares a renewal, whose results are one for each item.
func renewCall(items []object, results *[]renewResult) *call {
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
		*results = answer.Results
		return true, nil
	}
	return &call{request: func() (string, object) { return "/v1/renew", object{"items": items} }, read: read}
}
