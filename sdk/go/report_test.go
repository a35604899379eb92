package tenure

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"net/url"
	"path"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"
)

const (
	renewedResult = `{"renewed":{"duration":"60s"}}`
	yieldResult   = `{"renewed":{"duration":"60s","yieldIn":"60s"}}`
	noLeader      = `{"error":{"status":"UNAVAILABLE","details":[{"@type":"type.googleapis.com/google.rpc.ErrorInfo",` +
		`"domain":"tenure.dev","reason":"NO_RAFT_LEADER"}]}}`
	unknownCall = `{"error":{"status":"UNIMPLEMENTED","details":[{"@type":"type.googleapis.com/google.rpc.ErrorInfo",` +
		`"domain":"tenure.dev","reason":"UNKNOWN_CALL"}]}}`
)

func lostResult(reason string) string { return `{"lost":{"reason":"` + reason + `"}}` }

type seenRelease struct {
	body, header string
	// grants is the number of grants before the release.
	grants int
}

// mockReplica grants every request.
type mockReplica struct {
	client   *Client
	releases chan seenRelease
	// reports gets the body of each report without a release. reportErrors has the responses to the next ones.
	reports      chan string
	reportErrors chan int

	mutex          sync.Mutex
	grants         int
	renewal        string
	failedReleases int
}

func newMockReplica(t *testing.T) *mockReplica {
	m := &mockReplica{releases: make(chan seenRelease, 16), renewal: renewedResult}
	m.reports, m.reportErrors = make(chan string, 16), make(chan int, 16)
	server := httptest.NewServer(m)
	t.Cleanup(server.Close)
	// With two URLs no release is hedged, so the requests can be counted.
	urls := []string{server.URL, server.URL + "/v"}
	m.client = must(New(Config{URLs: urls, Logger: slog.New(slog.DiscardHandler)}))
	t.Cleanup(func() { check(m.client.Close()) })
	return m
}

func (m *mockReplica) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	var body object
	_ = json.NewDecoder(r.Body).Decode(&body)
	if path.Base(r.URL.Path) == "report" {
		m.reports <- string(must(json.Marshal(body)))
		m.respondToReport(w, r)
		return
	}
	m.mutex.Lock()
	defer m.mutex.Unlock()
	fields, fails := `"outcome":"RELEASED"`, false
	switch route := path.Base(r.URL.Path); {
	case route == "acquire":
		m.grants++
		fields = fmt.Sprintf(`"granted":{"lease":{"token":"%d"}}`, m.grants)
	case route == "renew":
		fields, fails = `"results":[`+m.renewal+`]`, m.renewal == noLeader
	case route == "release" && body["token"] != nil:
		m.releases <- seenRelease{string(must(json.Marshal(body))), r.Header.Get("Tenure-Report"), m.grants}
		m.failedReleases--
		fails = m.failedReleases >= 0
	}
	if fails {
		http.Error(w, noLeader, http.StatusServiceUnavailable)
	} else {
		fmt.Fprintf(w, `{"header":{},%s}`, fields)
	}
}

// respondToReport takes the next HTTP status of reportErrors, if there is one.
func (m *mockReplica) respondToReport(w http.ResponseWriter, r *http.Request) {
	status := http.StatusOK
	if len(m.reportErrors) > 0 {
		status = <-m.reportErrors
	}
	switch status {
	case http.StatusNotFound:
		http.Error(w, unknownCall, status)
	case http.StatusServiceUnavailable:
		http.Error(w, noLeader, status)
	case http.StatusRequestTimeout:
		<-r.Context().Done()
	default:
		fmt.Fprint(w, `{"header":{}}`)
	}
}

func (m *mockReplica) failNextRelease() {
	m.mutex.Lock()
	defer m.mutex.Unlock()
	m.failedReleases = 1
}

// renew makes a lease renew at once, with this result.
func (m *mockReplica) renew(lease *Lease, result string) {
	m.mutex.Lock()
	m.renewal = result
	m.mutex.Unlock()
	m.client.keeper.mutex.Lock()
	lease.hold.due = now()
	m.client.keeper.mutex.Unlock()
	m.client.keeper.tick()
}

func (m *mockReplica) acquire(t *testing.T) *Lease {
	return must(m.client.TryAcquire(t.Context(), "a", long))
}

func (m *mockReplica) report() url.Values { return must(url.ParseQuery((<-m.releases).header)) }

// noticeLoss lets a lease read the clock this long after its give-up time.
func noticeLoss(lease *Lease, late time.Duration) {
	lease.hold.remaining(lease.hold.expiry() - lease.hold.stopBefore + late)
}

func TestMissedDeadlinesAreThoseOfTheVectors(t *testing.T) {
	for _, c := range cases(t, "reports.json", "cases") {
		t.Run(c["name"].(string), func(t *testing.T) {
			sent := noTime
			if c["sent_ms"] != nil {
				sent = millis(c["sent_ms"])
			}
			cause, duration, stopped := missedDeadline(
				millis(c["due_ms"]), sent, millis(c["give_up_ms"]), millis(c["now_ms"]))
			want := []any{c["cause"], millis(c["duration_ms"]), millis(c["stopped_ms"])}
			equal(t, []any{cause, duration, stopped}, want)
		})
	}
}

func TestAReportIsASCIIAndItsMessageIsCutBetweenCharacters(t *testing.T) {
	paused := holderReport{cause: "PAUSED", duration: 9800 * time.Millisecond, stopTime: time.UnixMilli(1799080000123)}
	equal(t, paused.header(), "cause=PAUSED&duration_ms=9800&stop_time_ms=1799080000123")
	equal(t, holderReport{cause: "FAILED", message: "a&\r\n\xff"}.header(), "cause=FAILED&message=a%26%0D%0A")
	cut := holderReport{cause: "FAILED", message: "a" + strings.Repeat("é", 200)}
	equal(t, cut.header(), "cause=FAILED&message=a"+strings.Repeat("%C3%A9", 127))
}

func TestAReleaseHasItsReportInAHeader(t *testing.T) {
	m := newMockReplica(t)
	check(m.acquire(t).Release(t.Context()))
	check(m.client.Close())
	equal(t, <-m.releases, seenRelease{`{"token":1}`, "cause=RELEASED", 1})
	equal(t, len(m.releases), 0)
}

func TestRetriesAndRepeatsOfAReleaseHaveTheFirstReport(t *testing.T) {
	m := newMockReplica(t)
	m.failNextRelease()
	lease := m.acquire(t)
	check(lease.Release(t.Context()))
	lease.SetResult(HoldResult{Failed: true})
	check(lease.Release(t.Context()))
	for range 3 {
		equal(t, (<-m.releases).header, "cause=RELEASED")
	}
}

func TestTheReportOfAnExplicitRelease(t *testing.T) {
	for result, want := range map[string]string{
		yieldResult: "cause=YIELDED", lostResult("PREEMPTED"): "cause=YIELDED",
		lostResult("REVOKED"): "", lostResult("EXPIRED"): "",
	} {
		m := newMockReplica(t)
		lease := m.acquire(t)
		m.renew(lease, result)
		<-lease.hold.wanted.Done()
		equal(t, errors.Is(lease.Release(t.Context()), ErrLost), result != yieldResult)
		equal(t, (<-m.releases).header, want)
	}
}

func TestTheReportOfRunOnce(t *testing.T) {
	secret := errors.New("secret")
	for want, work := range map[string]func(*mockReplica, *Lease, context.CancelFunc) error{
		"cause=FINISHED": func(*mockReplica, *Lease, context.CancelFunc) error { return nil },
		"cause=RELEASED": func(*mockReplica, *Lease, context.CancelFunc) error { return context.Canceled },
		"cause=SHUTDOWN": func(_ *mockReplica, _ *Lease, cancel context.CancelFunc) error { cancel(); return secret },
		"cause=YIELDED": func(m *mockReplica, lease *Lease, _ context.CancelFunc) error {
			m.renew(lease, yieldResult)
			<-lease.hold.wanted.Done()
			return secret
		},
		"cause=FAILED&message=error": func(_ *mockReplica, lease *Lease, _ context.CancelFunc) error {
			lease.SetResult(HoldResult{Failed: true, Message: "secret"})
			return nil
		},
		"cause=FAILED&message=%2Aerrors.errorString": func(*mockReplica, *Lease, context.CancelFunc) error {
			return secret
		},
	} {
		m := newMockReplica(t)
		ctx, cancel := context.WithCancel(t.Context())
		<-goGuarded(func() error {
			return failure(m.client.RunOnce(ctx, "a", time.Unix(1, 0), OnceOptions{LeaseOptions: long},
				func(_ context.Context, lease *Lease) error { return work(m, lease, cancel) }))
		})
		cancel()
		equal(t, (<-m.releases).header, want)
	}
}

func TestTheReportOfATerm(t *testing.T) {
	for _, cause := range []string{"FINISHED", "FAILED", "SHUTDOWN", "UNHEALTHY", "YIELDED", "PAUSED"} {
		m := newMockReplica(t)
		ctx, shutDown := context.WithCancel(t.Context())
		var isSick atomic.Bool
		health := HealthCheck(func(context.Context) error {
			if isSick.Load() {
				return errors.New("sick")
			}
			return nil
		})
		election := m.client.Election("a", long)
		_ = election.RunUntil(ctx, func(ctx context.Context, term *Term) error {
			switch cause {
			case "FINISHED":
				return nil
			case "FAILED":
				return errors.New("secret")
			case "SHUTDOWN":
				shutDown()
			case "UNHEALTHY":
				isSick.Store(true)
			case "YIELDED":
				m.renew(term.work.lease, yieldResult)
			case "PAUSED":
				noticeLoss(term.work.lease, time.Hour)
			}
			<-ctx.Done()
			return errors.New("secret")
		}, health, HealthCheckInterval(10*time.Millisecond), OnStopped(shutDown))
		shutDown()
		equal(t, m.report().Get("cause"), cause)
	}
}

func beating(t *testing.T, m *mockReplica) *Heartbeat {
	heartbeat := must(m.client.Heartbeat("n", HeartbeatOptions{}))
	for status := range heartbeat.Statuses(t.Context()) {
		if status.State == HeartbeatBeating {
			break
		}
	}
	return heartbeat
}

func TestStoppingAHeartbeatAndClosingAreShutdowns(t *testing.T) {
	m := newMockReplica(t)
	check(beating(t, m).Stop())
	m.acquire(t)
	check(m.client.Close())
	equal(t, []string{(<-m.releases).header, (<-m.releases).header}, []string{"cause=SHUTDOWN", "cause=SHUTDOWN"})
}

func TestAShardThatTheApplicationNeverReceivedHasNoReport(t *testing.T) {
	m := newMockReplica(t)
	set := newShardSet(t.Context())
	set.add(m.client.newLease("a", "me", 1, new(int), newHold(newTerms(time.Minute, 0), now(), time.Minute)))
	check(releaseAll(set.takeAll()))
	equal(t, (<-m.releases).header, "")
}

func TestALockReportsItsPause(t *testing.T) {
	m := newMockReplica(t)
	lease := m.acquire(t)
	begun := time.Now()
	noticeLoss(lease, time.Hour)
	equal(t, errors.Is(lease.Release(t.Context()), ErrLost), true)
	report := m.report()
	equal(t, []string{report.Get("cause"), report.Get("duration_ms")}, []string{"PAUSED", "3631879"})
	noticed := time.UnixMilli(must(strconv.ParseInt(report.Get("stop_time_ms"), 10, 64)) + 3631879)
	equal(t, noticed.After(begun.Add(-time.Second)) && !noticed.After(time.Now()), true)
}

func TestFailedRenewalsReportTheLastReasonOfAReplica(t *testing.T) {
	m := newMockReplica(t)
	lease := m.acquire(t)
	m.renew(lease, noLeader)
	for hasFailed := false; !hasFailed; time.Sleep(time.Millisecond) {
		lease.hold.mutex.Lock()
		hasFailed = details(lease.hold.failure).Reason != ""
		lease.hold.mutex.Unlock()
	}
	lease.hold.failed(errSilent)
	noticeLoss(lease, 0)
	equal(t, errors.Is(lease.Release(t.Context()), ErrLost), true)
	report := m.report()
	equal(t, []string{report.Get("cause"), report.Get("message")}, []string{"NO_RESPONSE", "NO_RAFT_LEADER"})
}

func TestAReplacedHolderReportsThatOnceWithoutBeingReleased(t *testing.T) {
	m := newMockReplica(t)
	m.failNextRelease()
	lease := m.acquire(t)
	m.renew(lease, lostResult("RECLAIMED"))
	<-lease.Lost()
	check(m.client.Close())
	equal(t, len(m.releases), 1)
	equal(t, <-m.releases, seenRelease{`{"token":1}`, "cause=REPLACED", 1})
}

func TestAClientThatReclaimsItsOwnLeaseIsNotReplaced(t *testing.T) {
	m := newMockReplica(t)
	options := LeaseOptions{Holder: "me", Duration: time.Minute, Reclaim: true}
	first := must(m.client.TryAcquire(t.Context(), "a", options))
	check(must(m.client.TryAcquire(t.Context(), "a", options)).Release(t.Context()))
	m.renew(first, lostResult("RECLAIMED"))
	<-first.Lost()
	check(m.client.Close())
	equal(t, (<-m.releases).body, `{"token":2}`)
	equal(t, len(m.releases), 0)
}

func TestAHeartbeatReportsItsPauseAfterItHasTheLeaseAgain(t *testing.T) {
	m := newMockReplica(t)
	noticeLoss(beating(t, m).lease, time.Hour)
	release := <-m.releases
	equal(t, []any{release.body, release.grants}, []any{`{"token":1}`, 2})
	equal(t, strings.HasPrefix(release.header, "cause=PAUSED&"), true)
}

func TestAReportWithoutAReleaseHasTheTimesOfTheAPI(t *testing.T) {
	paused := holderReport{cause: "PAUSED", duration: 9800 * time.Millisecond, stopTime: time.UnixMilli(1799080000123)}
	want := `{"cause":"PAUSED","duration":"9.800s","stopTime":"2027-01-04T16:26:40.123Z"}`
	equal(t, string(must(json.Marshal(paused.json()))), want)
}

func TestAPanicIsReportedWithoutARelease(t *testing.T) {
	const atOnce = maxReportWait * 9 / 10
	limits := map[int]time.Duration{
		http.StatusOK: atOnce, http.StatusNotFound: atOnce, http.StatusRequestTimeout: 3 * maxReportWait,
	}
	for status, limit := range limits {
		m := newMockReplica(t)
		m.reportErrors <- status
		var failed time.Time
		err := m.client.Election("a", long).RunUntil(t.Context(), func(context.Context, *Term) error {
			failed = time.Now()
			panic("secret")
		})
		check(m.client.Close())
		equal(t, time.Since(failed) < limit, true)
		equal(t, strings.Contains(err.Error(), "panic: secret"), true)
		equal(t, [2]int{len(m.reports), len(m.releases)}, [2]int{1, 0})
		result := `"result":{"code":0,"failed":true,"message":"panic"}`
		equal(t, <-m.reports, `{"report":{"cause":"FAILED","message":"panic"},`+result+`,"token":1}`)
	}
}

func TestAReportIsRetriedUntilAReplicaRejectsIt(t *testing.T) {
	m := newMockReplica(t)
	m.reportErrors <- http.StatusServiceUnavailable
	m.reportErrors <- http.StatusNotFound
	_ = m.client.Election("a", long).RunUntil(t.Context(), func(_ context.Context, term *Term) error {
		noticeLoss(term.work.lease, time.Hour)
		panic("secret")
	})
	for range 2 {
		equal(t, strings.Contains(<-m.reports, `"cause":"PAUSED"`), true)
	}
	time.Sleep(2 * reportRetryDelay)
	equal(t, len(m.reports), 0)
}
