package tenure

import (
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"time"
)

// Kind says what an [Error] lets the caller conclude.
type Kind string

const (
	// Refused means that nothing was changed, and that the same call would be refused again.
	Refused Kind = "refused"
	// Misuse means that the call or the configuration is wrong.
	Misuse Kind = "misuse"
	// NotApplied means that nothing was changed, and that the same call may succeed later.
	NotApplied Kind = "not_applied"
	// OutcomeUnknown means that the call may have taken effect.
	OutcomeUnknown Kind = "outcome_unknown"
)

// ErrClosed is the error of an acquire or a watch whose client was closed.
var ErrClosed = errors.New("tenure: the client is closed")

// Error is the failure of a call, after all retries.
type Error struct {
	Kind Kind
	// Reason is one of the reasons in docs/errors.md. It is empty if no replica gave one.
	Reason string
	// Status is the canonical code, such as "NOT_FOUND". It is empty if no replica gave one.
	Status  string
	Message string
	// RetryAfter is the time after which the same call may succeed, or 0.
	RetryAfter time.Duration
	cause      error
	// endReason says why the hold is over, if Reason is HOLD_ENDED.
	endReason string
	// rejection is the error of the last attempt, if only an earlier attempt makes the outcome unknown.
	rejection *Error
}

func (e *Error) Error() string { return fmt.Sprintf("tenure: %s (%s)", e.Message, e.Kind) }

// Unwrap returns the error of the network or the file system, if there was one.
func (e *Error) Unwrap() error { return e.cause }

func (e *Error) temporary() bool { return e.Kind == NotApplied || e.Kind == OutcomeUnknown }

func (e Error) as(kind Kind) *Error {
	e.Kind = kind
	return &e
}

// afterDoubt returns what the final error of a write means after an attempt whose outcome is unknown.
func (e *Error) afterDoubt() *Error {
	if e.Kind != Refused || e.Reason == "HOLD_ENDED" {
		return e
	}
	unknown := e.as(OutcomeUnknown)
	unknown.rejection = e
	unknown.Message = "an earlier attempt may take effect, although the last one was rejected: " + e.Message
	return unknown
}

// HeldError says that somebody else holds the lease.
type HeldError struct{ Lease LeaseInfo }

func (e *HeldError) Error() string {
	return fmt.Sprintf("tenure: %s is held by %q", e.Lease.Name, e.Lease.Holder)
}

// LostError says that a hold is over, which is final.
type LostError struct {
	// Reason is "NOT_RENEWED" if the time ran out here, or else a reason of the cluster, such as "REVOKED" or
	// "PREEMPTED". It is "YIELDED" if [Client.RunOnce] or [Client.TryAcquireAll] has stepped down at a yield, and
	// "KEPT" after [ShardGroup.CloseKeepingShards]. It is "WORK_FAILED" after a panic, and
	// "ENDED_BEFORE_RELEASE" if only the response to the release has shown the loss.
	Reason string
	// Cause is the failure of the last renewal, or nil.
	Cause error
}

func (e *LostError) Error() string {
	if e.Cause != nil {
		return fmt.Sprintf("tenure: the lease is no longer held: %s: %v", e.Reason, e.Cause)
	}
	return "tenure: the lease is no longer held: " + e.Reason
}

func errorf(kind Kind, format string, args ...any) *Error {
	err := fmt.Errorf(format, args...)
	return &Error{Kind: kind, Message: err.Error(), cause: errors.Unwrap(err)}
}

// details returns the *Error in err, or an empty one.
func details(err error) *Error {
	found := &Error{}
	errors.As(err, &found)
	return found
}

func replicaError(status, reason, message string, retryAfter time.Duration) *Error {
	kind := OutcomeUnknown
	switch status {
	case "INVALID_ARGUMENT", "UNIMPLEMENTED":
		kind = Misuse
	case "OUT_OF_RANGE", "NOT_FOUND", "ALREADY_EXISTS", "FAILED_PRECONDITION", "PERMISSION_DENIED":
		kind = Refused
	case "RESOURCE_EXHAUSTED", "ABORTED", "UNAUTHENTICATED":
		kind = Refused
		if retryAfter > 0 {
			kind = NotApplied
		}
	case "UNAVAILABLE", "DEADLINE_EXCEEDED":
		if reason != "OUTCOME_UNKNOWN" {
			kind = NotApplied
		}
	}
	return &Error{Kind: kind, Reason: reason, Status: status, Message: message, RetryAfter: retryAfter}
}

// parseError reads the error of a response. One without an ErrorInfo of Tenure comes from a proxy, and proves nothing.
// Once a replica has served the client, a missing route is no sign of a wrong port: a restarted proxy may lack it.
func parseError(httpStatus int, body []byte, wasServed bool) *Error {
	var answer struct {
		Status, Message string
		Details         []struct {
			Domain, Reason string
			RetryDelay     seconds
			Metadata       struct{ Reason string }
		}
	}
	err := json.Unmarshal(body, &answer)
	reason, endReason, retryAfter := "", "", time.Duration(0)
	for _, detail := range answer.Details {
		if detail.Domain == "tenure.dev" {
			reason, endReason = detail.Reason, detail.Metadata.Reason
		}
		retryAfter = max(retryAfter, time.Duration(detail.RetryDelay))
	}
	if reason == "" && !wasServed && (httpStatus == http.StatusNotFound || httpStatus == http.StatusMethodNotAllowed) {
		return errorf(OutcomeUnknown, "%w (HTTP status %d)", &mismatch{wrongPort, nil}, httpStatus)
	} else if err != nil || reason == "" {
		return errorf(OutcomeUnknown, "the response with HTTP status %d is not from a replica", httpStatus)
	}
	failure := replicaError(answer.Status, reason, answer.Message, retryAfter)
	failure.endReason = endReason
	return failure
}
