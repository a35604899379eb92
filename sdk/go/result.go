package tenure

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"
)

// maxMessageBytes is the part of the message of a result that the cluster keeps.
const maxMessageBytes = 256

// HoldResult tells how the work of a hold went. Its zero value is a success.
type HoldResult struct {
	Failed bool `json:"failed"`
	// Code is a number of the holder's choice.
	Code int32 `json:"code"`
	// Message is cut to 256 bytes. Everybody who may read the lease sees it.
	Message string `json:"message"`
}

// Results sums up the results of a lease.
type Results struct {
	// Failures is the number of failures in a row.
	Failures int
	// Last is the newest result, which was reported at LastTime.
	Last     HoldResult
	LastTime time.Time
	// LastSuccessTime is zero if there was no success.
	LastSuccessTime time.Time
}

// SetResult says how the work went. The completion or the release sends it, and the cluster keeps the first it gets.
func (l *Lease) SetResult(result HoldResult) {
	result.Message = truncated(result.Message)
	l.result.Store(&result)
}

// truncated returns the part of a message that the cluster keeps, as valid text.
func truncated(message string) string {
	return strings.ToValidUTF8(message[:min(len(message), maxMessageBytes)], "")
}

// perform calls work, and makes its error or panic the failure of the hold, unless the work was asked to stop. The
// failure names only the type of the error, whose text may have secrets.
func (l *Lease) perform(ctx context.Context, work func(context.Context, *Lease) error) error {
	wanted, cancel := l.workContext(ctx)
	defer cancel()
	failure := "panic"
	defer func() {
		if failure != "" {
			l.noteFailure(failure)
		}
	}()
	l.mustExpire = true
	err := work(wanted, l)
	failure, l.mustExpire = "", false
	if err != nil && l.stepDown() == nil && ctx.Err() != context.Canceled && !errors.Is(err, context.Canceled) {
		failure = typeName(err)
	} else if ctx.Err() == context.Canceled {
		l.hold.noteOutcome("SHUTDOWN", "")
	} else if err == nil {
		l.hold.noteOutcome("FINISHED", "")
	}
	return err
}

// noteFailure makes the type of an error the result, unless the work has set a failure itself.
func (l *Lease) noteFailure(errorType string) {
	l.hold.noteOutcome("FAILED", errorType)
	if own := l.result.Load(); own == nil || !own.Failed {
		l.SetResult(HoldResult{Failed: true, Message: errorType})
	}
}

// noteSuccess makes a success the result of work that has returned under the lease. Without failures to end, it would
// only cost the cluster memory.
func (l *Lease) noteSuccess() {
	if l.followsFailure && l.Err() == nil {
		l.result.CompareAndSwap(nil, &HoldResult{})
	}
}

// typeName returns the type of an error, below the wrappers of fmt.Errorf.
func typeName(err error) string {
	name := fmt.Sprintf("%T", err)
	if inner := errors.Unwrap(err); inner != nil && strings.HasPrefix(name, "*fmt.") {
		return typeName(inner)
	}
	return name
}
