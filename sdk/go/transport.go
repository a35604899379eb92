package tenure

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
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
	drainTimeout = 50 * time.Millisecond
	// streamSpread is the time within which streams are opened again. All streams of a replica break at once.
	streamSpread = 250 * time.Millisecond
	// userAgent has the version, without which a replica does not shed the streams of an SDK.
	userAgent   = "tenure-go/0.2.0"
	unreachable = "no replica serves a call"
)

var (
	errSilent = errors.New("the replica did not respond in time")
	// errOvertaken ends the attempts of a call that another attempt has won. It says nothing about their replicas.
	errOvertaken = errors.New("another attempt got a response first")
)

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
	standby   standby
	// served is set once a replica has answered, which proves the settings right.
	served atomic.Bool
	// lookups begins the first lookups of all names together, so that their times do not add up.
	lookups sync.Once
	pool    pool
	latency latency
	// load has the load of the last renewal or claim.
	load atomic.Value
	// openHedges counts the release hedges in progress.
	openHedges atomic.Int32

	mutex sync.Mutex
	// endpoints begins with the one in use. The others follow by their rank, and those that have failed come last.
	endpoints []*endpoint
	// inUse is the endpoint that comes first after a change of the order, or nil. Only reorder and its changes use it.
	inUse *endpoint
	// preferred is the endpoint of the standby connection, which follows the one in use until it fails, or nil.
	preferred *endpoint
	// searchDue is the time of the next search for the home. It is noTime from a search until a failure.
	searchDue time.Duration
}

// call is a request with the rules for its retries.
type call struct {
	path string
	// body is nil for a GET.
	body object
	// prepare runs before each attempt, unless it is nil.
	prepare func()
	// read takes a message, and tells whether it was the last one. It may be nil if there is only one.
	read func(*message) (bool, *Error)
	// answer is the newest message.
	answer *message
	// attemptTimeout replaces the constant of that name.
	attemptTimeout time.Duration
	// maxSilence is the longest time between two messages of a stream that works. Only streams have one.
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

// route is the way of one attempt.
type route struct {
	endpoint *endpoint
	// isRenewal is set for renewals and claims, which alone take the standby and give up the reserved connection.
	isRenewal bool
	// left is the time that a renewal had left when it was first sent. It is 0 for other calls.
	left time.Duration
	// pace is told of the first message, unless it is nil.
	pace       *pace
	connection atomic.Pointer[connection]
	// isLate is set if the attempt has lost its race, although its connection is free for another.
	hasConnected, isReusable, isLate bool
	// announcement is the Tenure-Standby header of the response.
	announcement string
}

func (r *route) avoidAddress() {
	if c := r.connection.Load(); c != nil && c.address.Load() != nil {
		r.endpoint.addresses.avoid(*c.address.Load())
	}
}

// unary runs a call that has a single response.
func (t *transport) unary(ctx context.Context, c *call) (*message, error) {
	err := t.run(ctx, c)
	return c.answer, err
}

// run repeats a call until it ends, is refused, or has had no answer for the timeout of the client. It gives up
// at once if the settings have never worked, and every address has shown that they are wrong.
func (t *transport) run(ctx context.Context, c *call) error {
	deadline, trouble := now()+cmp.Or(c.timeout, t.timeout), outage{}
	pace := pace{latency: &t.latency, usual: min(attemptTimeout, t.timeout/3), own: c.attemptTimeout}
	if c.maxSilence > 0 && int64(now()) < t.latency.shortUntil.Load() {
		pace.shortAttempts = shortAttempts
	}
	mayRefreshToken := t.tokenSource != nil
	for failures := 0; ctx.Err() == nil; failures++ {
		endpoints := t.list()
		timeout := pace.begin(now(), deadline, 1+failures/len(endpoints))
		if pace.isShort {
			t.pool.doubt(endpoints[0])
		}
		heard, failure := t.hedgedAttempt(ctx, &route{endpoint: endpoints[0], pace: &pace}, c, timeout)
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
			if c.body != nil && wasInDoubt {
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
			if c.body != nil && c.inDoubt {
				return failure.as(OutcomeUnknown)
			}
			return failure.as(NotApplied)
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
func (t *transport) attempt(ctx context.Context, used *route, c *call, timeout time.Duration) (bool, *Error) {
	t.lookups.Do(func() {
		for _, each := range t.list() {
			each.addresses.refresh()
		}
	})
	heard, failure := t.exchange(ctx, used, c, timeout)
	t.pool.put(used)
	if failure == nil {
		return heard, nil
	}
	failure.Message = used.endpoint.url + ": " + failure.Message
	// A caller whose deadlines are shorter than an attempt must get away from a frozen replica, too.
	if ctx.Err() == nil || !heard && context.Cause(ctx) != errOvertaken {
		t.failed(used, failure)
	}
	return heard, failure
}

// probe makes one attempt whose failure changes nothing.
func (t *transport) probe(ctx context.Context, e *endpoint, c *call, timeout time.Duration) *Error {
	used := &route{endpoint: e}
	defer t.pool.put(used)
	_, failure := t.exchange(ctx, used, c, timeout)
	return failure
}

// failed makes the next attempt avoid whatever may have caused a failure.
func (t *transport) failed(used *route, failure *Error) {
	e := used.endpoint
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
		used.avoidAddress()
		t.avoid(e)
		if next := t.pool.withSpare(t.list()); next != nil && !used.hasConnected {
			t.reorder(func() { t.inUse = next })
		}
		if t.discovery != nil {
			t.discovery.isUrgent.Store(true)
		}
	}
}

func (t *transport) lastLoad() load {
	last, _ := t.load.Load().(load)
	return last
}

func (t *transport) answered(e *endpoint, isFirstMessage bool) {
	if isFirstMessage {
		t.pool.abandonHandshakes()
	}
	t.served.Store(true)
	t.lookForHome()
	if t.discovery != nil {
		t.discovery.answered(e)
	}
}

// exchange leaves its connection in the route, which the caller must put into the pool.
func (t *transport) exchange(ctx context.Context, used *route, c *call, timeout time.Duration) (bool, *Error) {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	timer := time.AfterFunc(timeout, func() { cancel(errSilent) })
	defer timer.Stop()
	request, failure := t.encode(ctx, used.endpoint, c, timeout)
	if failure != nil {
		return false, failure
	}
	conn, err := t.connect(ctx, used, c.mayTakeReserved)
	if err != nil {
		return false, errorf(NotApplied, "%w", err)
	}
	during := responding
	if c.maxSilence > 0 {
		during = streaming
		// A callback of the application may panic while the stream is open.
		defer func() {
			if !used.isReusable {
				conn.close()
			}
		}()
	}
	for heard := false; ; heard, request = true, nil {
		answer := &message{}
		err := t.pool.await(ctx, conn, during, func() error { return conn.receive(request, answer) })
		if adviceOf(err) != "" {
			return heard, errorf(NotApplied, "%w", err)
		} else if err != nil {
			return heard, errorf(OutcomeUnknown, "%w", err)
		}
		timer.Stop()
		isLast := true
		if status := conn.response.StatusCode; status != http.StatusOK || answer.Error != nil || answer.Header == nil {
			failure = parseError(status, answer.Error, t.served.Load())
		} else if !heard && used.pace != nil {
			used.pace.answered(now())
		}
		if failure == nil || failure.Reason != "" && !failure.temporary() {
			t.answered(used.endpoint, !heard)
		}
		if c.answer = answer; failure == nil && c.read != nil {
			isLast, failure = c.read(answer)
		}
		if isLast || failure != nil {
			used.announcement, used.isReusable = conn.response.Header.Get(standbyHeader), true
			conn.expiry.Reset(drainTimeout)
			conn.drain()
			return heard, failure
		}
		timer.Reset(c.maxSilence)
	}
}

// connect returns an open connection. It fails if the attempt has ended, because that must not be sent any more.
func (t *transport) connect(ctx context.Context, used *route, mayTakeReserved bool) (*connection, error) {
	e := used.endpoint
	c := t.pool.take(e, mayTakeReserved)
	if c == nil && used.isRenewal {
		c = t.standby.take(e)
	}
	if c == nil {
		c = newConnection(e)
	}
	if used.connection.Store(c); c.socket == nil {
		err := t.pool.await(ctx, c, opening, func() error { return t.open(c, cmp.Or(used.left, noTime)) })
		if err != nil && ctx.Err() == nil {
			return nil, err
		} else if err != nil && e.addresses.count() == 0 {
			return nil, errors.New("the name server did not respond in time")
		} else if err != nil {
			return nil, errSilent
		}
	}
	ended := context.Cause(ctx)
	used.hasConnected, used.isReusable, used.isLate = ended == nil, ended != nil, ended != nil
	return c, ended
}

// encode returns the request of the next attempt.
func (t *transport) encode(ctx context.Context, e *endpoint, c *call, timeout time.Duration) ([]byte, *Error) {
	if c.prepare != nil {
		c.prepare()
	}
	header := http.Header{"Content-Type": {"application/json"}, "Tenure-Timeout": {seconds(timeout).String()}}
	if c.report != "" {
		header.Set("Tenure-Report", c.report)
	}
	if t.token != nil {
		token, err := t.token(ctx)
		if err != nil {
			return nil, errorf(NotApplied, "%w", err)
		}
		authorization, failure := bearer(token)
		if failure != nil {
			return nil, failure
		}
		header.Set("Authorization", authorization)
	} else if e.user != nil && !t.files.hasIdentity() {
		password, _ := e.user.Password()
		(&http.Request{Header: header}).SetBasicAuth(e.user.Username(), password)
	}
	return encodeRequest(e.url+c.path, header, c.body), nil
}

// encodeRequest returns a POST, or a GET if the body is nil.
func encodeRequest(url string, header http.Header, body object) []byte {
	method, content, encoded := http.MethodGet, []byte(nil), new(bytes.Buffer)
	if body != nil {
		method = http.MethodPost
		content, _ = json.Marshal(body) // Strings, integers and bytes always have a JSON form.
	}
	// The URL was checked, and all that follows it is escaped.
	request, _ := http.NewRequest(method, url, bytes.NewReader(content))
	request.Header = header
	header.Set("User-Agent", userAgent)
	_ = request.Write(encoded)
	return encoded.Bytes()
}

func sleep(ctx context.Context, delay time.Duration) { await(ctx, nil, delay) }

// await waits for a signal until ctx ends, but at most for the limit, and tells whether the signal has come.
func await(ctx context.Context, signal <-chan struct{}, limit time.Duration) bool {
	select {
	case <-signal:
		return true
	case <-ctx.Done():
	case <-time.After(limit):
	}
	return false
}
