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
	"sync"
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

// userAgent has the version, without which a replica does not shed the streams of an SDK.
const userAgent = "tenure-go/0.2.0"

const unreachable = "no replica serves a call"

var errSilent = errors.New("the replica did not respond in time")

// transport sends calls to one replica until that fails, and then to the next.
type transport struct {
	files    tlsFiles
	token    func(context.Context) (string, error)
	timeout  time.Duration
	warnings warnings
	// tokenSource is nil unless the token comes from a function of the application.
	tokenSource *tokenSource
	// discovery is nil unless it is switched on.
	discovery *discovery
	// standby is nil if it is switched off.
	standby *standby
	// served is set once a replica has answered, which proves the settings right.
	served atomic.Bool
	// lookups begins the first lookups of all names together, so that their times do not add up.
	lookups sync.Once
	pool    pool
	latency latency
	// openHedges counts the release hedges in progress.
	openHedges atomic.Int32

	mutex sync.Mutex
	// endpoints begins with the one in use. The others follow by their rank, and those that have failed come last.
	endpoints []*endpoint
	// preferred is the endpoint of the standby connection, which follows the one in use until it fails, or nil.
	preferred *endpoint
	// searchDue is the time of the next search for the home. It is noTime from a search until a failure.
	searchDue time.Duration
}

// call is a request with the rules for its retries.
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
	// mayTakeReserved allows the connection that is reserved for renewals.
	mayTakeReserved bool
	// timeout replaces that of the client.
	timeout time.Duration
	// isRelease allows hedges behind one address.
	isRelease bool
	// report is the value of the Tenure-Report header, unless it is empty.
	report string
	// onFailure is told of each failed attempt, unless it is nil.
	onFailure func(*Error)
	// inDoubt is set once a failed attempt may have taken effect.
	inDoubt bool
}

func (t *transport) unary(ctx context.Context, path string, body object) (answer *message, err error) {
	read := func(m *message) (bool, *Error) { answer = m; return true, nil }
	err = t.run(ctx, &call{request: func() (string, object) { return path, body }, read: read})
	return answer, err
}

// run repeats a call until it ends, is refused, or has had no answer for the timeout of the client. It gives up
// at once if the settings have never worked, and every address has shown that they are wrong.
func (t *transport) run(ctx context.Context, c *call) error {
	deadline, trouble := now()+cmp.Or(c.timeout, t.timeout), outage{}
	pace := pace{latency: &t.latency, usual: min(attemptTimeout, t.timeout/3), own: c.attemptTimeout}
	if c.maxSilence > 0 {
		pace.openStream(now())
	}
	mayRefreshToken := t.tokenSource != nil
	for failures := 0; ctx.Err() == nil; failures++ {
		endpoints := t.list()
		timeout := pace.begin(now(), deadline, 1+failures/len(endpoints))
		if pace.isShort {
			t.pool.doubt(endpoints[0])
		}
		heard, failure := t.hedgedAttempt(ctx, endpoints[0], &route{pace: &pace}, c, timeout)
		if failure == nil {
			return nil
		}
		if c.onFailure != nil {
			c.onFailure(failure)
		}
		restarts := pace.failed(now(), failure, heard, len(endpoints) == 1)
		wasInDoubt := c.inDoubt
		c.inDoubt = c.inDoubt || heard || failure.Kind == OutcomeUnknown
		if ctx.Err() != nil {
			if heard {
				return context.Cause(ctx)
			} else if trouble.telling == nil && !t.served.Load() {
				trouble.telling = failure
			}
			break
		}
		if mayRefreshToken && failure.Status == "UNAUTHENTICATED" {
			if mayRefreshToken = false; t.tokenSource.awaitRefresh(ctx, deadline) || ctx.Err() != nil {
				continue
			}
		}
		// WAIT_MOVED means that a late attempt of this very call has taken the place in the queue.
		if !failure.temporary() && failure.Reason != "WAIT_MOVED" {
			if _, body := c.request(); body != nil && wasInDoubt {
				return failure.afterDoubt()
			}
			return failure
		}
		if restarts {
			deadline, failures, trouble = max(now()+t.timeout, c.retryUntil), 0, outage{}
		} else {
			trouble.add(endpoints[0], failure)
			failure = trouble.telling
		}
		backoff := 10 * time.Millisecond << min(failures, 5)
		delay := max(failure.RetryAfter, backoff) + rand.N(backoff)
		if heard {
			delay += rand.N(1 + min(streamSpread, t.timeout/10))
		}
		if now()+delay >= deadline && !pace.wasShed || !t.served.Load() && covers(trouble.mismatches, endpoints) {
			final := *failure
			final.Kind = NotApplied
			if _, body := c.request(); body != nil && c.inDoubt {
				final.Kind = OutcomeUnknown
			}
			return &final
		}
		if covers(trouble.failures, endpoints) {
			t.warnings.warn(unreachable, failure)
		}
		sleep(ctx, delay)
	}
	// Programs compare the error with that of their context, so only the log can tell the cause.
	if trouble.telling != nil && ctx.Err() == context.DeadlineExceeded {
		t.warnings.warn(unreachable, trouble.telling)
	}
	return context.Cause(ctx)
}

// attempt sends a call to one replica, and tells whether any message came before the failure.
func (t *transport) attempt(
	ctx context.Context, e *endpoint, used *route, c *call, timeout time.Duration,
) (bool, *Error) {
	t.lookups.Do(func() {
		for _, each := range t.list() {
			each.addresses.refresh()
		}
	})
	heard, failure := t.exchange(ctx, e, used, c, timeout)
	if failure == nil && used.leads {
		t.follow(e)
	}
	t.pool.put(used)
	if failure == nil {
		return heard, nil
	}
	failure.Message = e.url + ": " + failure.Message
	// A caller whose deadlines are shorter than an attempt must get away from a frozen replica, too.
	if !used.blamesStandby && (ctx.Err() == nil || !heard && context.Cause(ctx) != errOvertaken) {
		t.failed(e, used, failure)
	}
	return heard, failure
}

// failed makes the next attempt avoid whatever may have caused a failure.
func (t *transport) failed(e *endpoint, used *route, failure *Error) {
	if t.tokenSource != nil && failure.Status == "UNAUTHENTICATED" {
		t.tokenSource.refresh()
	}
	// The other connections lead to the same address, and have the same certificate.
	if failure.temporary() && (failure.Reason == "" || e.addresses.count() > 1) || failure.Status == "UNAUTHENTICATED" {
		if used.isRenewal {
			t.pool.drop(e)
		} else {
			t.pool.doubt(e)
		}
	}
	if failure.temporary() || used.isRenewal {
		used.avoidAddress(e)
		t.avoid(e)
		if t.discovery != nil {
			t.discovery.hurry()
		}
	}
}

// hedgesDensely tells whether a silence suggests a frozen replica behind the only endpoint, rather than a busy cluster.
func (t *transport) hedgesDensely() bool {
	return len(t.list()) == 1 && !t.latency.wasRenewalSlow.Load()
}

func (t *transport) answered(e *endpoint) {
	t.served.Store(true)
	t.lookForHome()
	if t.discovery != nil {
		t.discovery.answered(e)
	}
}

// exchange leaves its connection in the route, which the caller must put into the pool.
func (t *transport) exchange(
	ctx context.Context, e *endpoint, used *route, c *call, timeout time.Duration,
) (bool, *Error) {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	timer := time.AfterFunc(timeout, func() { cancel(errSilent) })
	defer timer.Stop()
	response, failure := t.send(ctx, e, used, c, timeout)
	if failure != nil {
		return false, failure
	}
	defer response.Body.Close()
	used.announcement = response.Header.Get(standbyHeader)
	if response.StatusCode != http.StatusOK {
		body, _ := io.ReadAll(io.LimitReader(response.Body, maxErrorBytes))
		if failure = parseError(response.StatusCode, body); failure.Reason != "" && !failure.temporary() {
			t.answered(e)
		}
		return false, failure
	}
	decoder := json.NewDecoder(response.Body)
	for heard := false; ; heard = true {
		var answer message
		if err := decoder.Decode(&answer); err != nil {
			return heard, errorf(OutcomeUnknown, "the response was cut off: %w", err)
		}
		if answer.Error != nil || answer.Header == nil {
			return heard, parseError(response.StatusCode, []byte(`{"error":`+string(answer.Error)+`}`))
		}
		timer.Stop()
		if !heard && used.pace != nil {
			used.pace.answered(now())
		}
		t.answered(e)
		if last, failure := c.read(&answer); last || failure != nil {
			timer.Reset(drainTimeout)
			_, _ = io.Copy(io.Discard, response.Body)
			return heard, failure
		}
		timer.Reset(c.maxSilence)
	}
}

func (t *transport) send(
	ctx context.Context, e *endpoint, used *route, c *call, timeout time.Duration,
) (*http.Response, *Error) {
	path, body := c.request()
	method, content := http.MethodGet, []byte(nil)
	if body != nil {
		method = http.MethodPost
		content, _ = json.Marshal(body) // Strings, integers and bytes always have a JSON form.
	}
	var connection *connection
	if used.isRenewal && t.pool.reserved() != e {
		connection = t.standby.take(e)
	}
	usesStandby := connection != nil
	if !usesStandby {
		connection = t.pool.take(e, c.mayTakeReserved)
	}
	ctx, connected := used.begin(ctx, connection)
	request, err := http.NewRequestWithContext(ctx, method, e.url+path, bytes.NewReader(content))
	if err != nil {
		return nil, errorf(Misuse, "%w", err)
	}
	request.Header.Set("User-Agent", userAgent)
	request.Header.Set("Content-Type", "application/json")
	request.Header.Set("Tenure-Timeout", seconds(timeout).String())
	if c.report != "" {
		request.Header.Set("Tenure-Report", c.report)
	}
	if t.token != nil {
		token, err := t.token(ctx)
		if err != nil {
			return nil, errorf(NotApplied, "%w", err)
		}
		header, failure := bearer(token)
		if failure != nil {
			return nil, failure
		}
		request.Header.Set("Authorization", header)
	} else if e.user != nil && t.files.cert == "" && !t.files.hasOwnIdentity {
		password, _ := e.user.Password()
		request.SetBasicAuth(e.user.Username(), password)
	}
	response, err := connection.http.RoundTrip(request)
	used.blamesStandby = usesStandby && err != nil
	var wrong *mismatch
	switch {
	case err == nil:
		return response, nil
	case errors.As(err, &wrong):
		return nil, errorf(NotApplied, "%w", wrong)
	case connected.Load() != nil && connected.Load().closedAtOnce.Load():
		return nil, errorf(OutcomeUnknown, "the connection was closed without a response, "+
			"so check that the port is listen.kube of a running replica: %w", err)
	case connected.Load() != nil:
		return nil, errorf(OutcomeUnknown, "%w", err)
	case ctx.Err() != nil:
		err = e.silence()
	}
	return nil, errorf(NotApplied, "%w", err)
}

func sleep(ctx context.Context, delay time.Duration) {
	select {
	case <-ctx.Done():
	case <-time.After(delay):
	}
}
