package tenure

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"io"
	"math/rand/v2"
	"net/http"
	"net/http/httptrace"
	"sync/atomic"
	"time"
)

const (
	// attemptTimeout is the time that one replica has for its first message.
	attemptTimeout = 3 * time.Second
	// drainTimeout is the time for the end of a response after its last message. Only then is a connection reused.
	drainTimeout  = 50 * time.Millisecond
	maxErrorBytes = 64 << 10
	// streamSpread is the time within which streams are opened again. All streams of a replica break at once.
	streamSpread = 250 * time.Millisecond
)

var errSilent = errors.New("the replica did not answer in time")

// transport sends calls to one replica until that fails, and then to the next.
type transport struct {
	urls    []string
	current atomic.Int64
	http    *http.Transport
	token   func() (string, error)
	timeout time.Duration
}

// call is a request that is harmless to repeat.
type call struct {
	// request returns the path and the body of the next attempt. A nil body means GET.
	request func() (string, object)
	// read takes a message, and tells whether it was the last one.
	read func(*message) (bool, *Error)
	// attemptTimeout replaces the constant of that name.
	attemptTimeout time.Duration
	// maxSilence is the longest time between two messages of a stream that works.
	maxSilence time.Duration
	// retryUntil is a reading of the clock before which the call is not given up.
	retryUntil time.Duration
	// inDoubt is set once a failed attempt may have taken effect.
	inDoubt bool
}

func (t *transport) unary(ctx context.Context, path string, body object) (answer *message, err error) {
	read := func(m *message) (bool, *Error) { answer = m; return true, nil }
	err = t.run(ctx, &call{request: func() (string, object) { return path, body }, read: read})
	return answer, err
}

// run repeats a call until it ends, is refused, or has had no answer for the timeout of the client.
func (t *transport) run(ctx context.Context, c *call) error {
	deadline := now() + t.timeout
	for failures := 0; ctx.Err() == nil; failures++ {
		// Each round through the replicas allows more time, so that a slow cluster is still of use.
		timeout := cmp.Or(c.attemptTimeout, min(attemptTimeout, t.timeout/3)) * time.Duration(1+failures/len(t.urls))
		heard, failure := t.attempt(ctx, c, max(min(timeout, attemptTimeout, deadline-now()), time.Millisecond))
		if failure == nil {
			return nil
		}
		c.inDoubt = c.inDoubt || heard || failure.Kind == OutcomeUnknown
		if ctx.Err() != nil {
			break
		}
		// WAIT_MOVED means that a late attempt of this very call has taken the place in the queue.
		if !failure.temporary() && failure.Reason != "WAIT_MOVED" {
			return failure
		}
		if heard {
			deadline, failures = max(now()+t.timeout, c.retryUntil), 0
		}
		backoff := 10 * time.Millisecond << min(failures, 5)
		delay := max(failure.RetryAfter, backoff) + rand.N(backoff)
		if heard {
			delay += rand.N(1 + min(streamSpread, t.timeout/10))
		}
		if now()+delay >= deadline {
			failure.Kind = NotApplied
			if _, body := c.request(); body != nil && c.inDoubt {
				failure.Kind = OutcomeUnknown
			}
			return failure
		}
		sleep(ctx, delay)
	}
	return context.Cause(ctx)
}

// attempt sends a call to one replica, and tells whether any message came before the failure.
func (t *transport) attempt(ctx context.Context, c *call, timeout time.Duration) (heard bool, failure *Error) {
	index := t.current.Load()
	if heard, failure = t.exchange(ctx, t.urls[index], c, timeout); failure == nil {
		return heard, nil
	}
	failure.Message = t.urls[index] + ": " + failure.Message
	// A caller whose deadlines are shorter than an attempt must get away from a frozen replica, too.
	if failure.temporary() && (ctx.Err() == nil || !heard) {
		t.current.CompareAndSwap(index, (index+1)%int64(len(t.urls)))
	}
	return heard, failure
}

func (t *transport) exchange(ctx context.Context, url string, c *call, timeout time.Duration) (bool, *Error) {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	timer := time.AfterFunc(timeout, func() { cancel(errSilent) })
	defer timer.Stop()
	response, failure := t.send(ctx, url, c, timeout)
	if failure != nil {
		return false, failure
	}
	defer response.Body.Close()
	if response.StatusCode != http.StatusOK {
		body, _ := io.ReadAll(io.LimitReader(response.Body, maxErrorBytes))
		return false, parseError(response.StatusCode, body)
	}
	decoder := json.NewDecoder(response.Body)
	for heard := false; ; heard = true {
		var answer message
		if err := decoder.Decode(&answer); err != nil {
			return heard, errorf(OutcomeUnknown, "the answer broke off: %w", err)
		}
		if answer.Error != nil || answer.Header == nil {
			return heard, parseError(response.StatusCode, []byte(`{"error":`+string(answer.Error)+`}`))
		}
		timer.Stop()
		if last, failure := c.read(&answer); last || failure != nil {
			timer.Reset(drainTimeout)
			_, _ = io.Copy(io.Discard, response.Body)
			return heard, failure
		}
		timer.Reset(c.maxSilence)
	}
}

func (t *transport) send(ctx context.Context, url string, c *call, timeout time.Duration) (*http.Response, *Error) {
	path, body := c.request()
	method, content := http.MethodGet, []byte(nil)
	if body != nil {
		method = http.MethodPost
		content, _ = json.Marshal(body) // Strings, integers and bytes always have a JSON form.
	}
	var connected atomic.Bool
	trace := &httptrace.ClientTrace{GotConn: func(httptrace.GotConnInfo) { connected.Store(true) }}
	ctx = httptrace.WithClientTrace(ctx, trace)
	request, err := http.NewRequestWithContext(ctx, method, url+path, bytes.NewReader(content))
	if err != nil {
		return nil, errorf(Misuse, "%w", err)
	}
	request.Header.Set("Content-Type", "application/json")
	request.Header.Set("Tenure-Timeout", seconds(timeout).String())
	if t.token != nil {
		token, err := t.token()
		if err != nil {
			return nil, errorf(NotApplied, "the bearer token cannot be read: %w", err)
		}
		request.Header.Set("Authorization", "Bearer "+token)
	}
	response, err := t.http.RoundTrip(request)
	if err != nil && connected.Load() {
		return nil, errorf(OutcomeUnknown, "%w", err)
	} else if err != nil {
		return nil, errorf(NotApplied, "%w", err)
	}
	return response, nil
}

func sleep(ctx context.Context, delay time.Duration) {
	select {
	case <-ctx.Done():
	case <-time.After(delay):
	}
}
