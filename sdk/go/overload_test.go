package tenure

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"io"
	"log"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"path"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"
)

// busyCluster has mock replicas with TLS, which grant and renew everything.
type busyCluster struct {
	client *Client
	// The delays are nanoseconds.
	handshakeDelay, grantDelay, renewalDelay atomic.Int64
	isOverloaded, hasNoRoute, rejectsHedges  atomic.Bool
	// handshakes counts those that have begun, and open the connections that have not ended.
	handshakes, open atomic.Int64

	mutex    sync.Mutex
	requests map[string]int
}

func newBusyCluster(t *testing.T, replicas int, timeout time.Duration) *busyCluster {
	t.Parallel()
	b, authorities := &busyCluster{requests: map[string]int{}}, x509.NewCertPool()
	config := Config{Timeout: timeout, Logger: slog.New(slog.DiscardHandler)}
	for range replicas {
		server := httptest.NewUnstartedServer(b)
		server.Config.ErrorLog = log.New(io.Discard, "", 0)
		server.Config.ConnState = func(_ net.Conn, state http.ConnState) {
			b.open.Add(map[http.ConnState]int64{http.StateNew: 1, http.StateClosed: -1}[state])
		}
		server.TLS = &tls.Config{GetConfigForClient: func(*tls.ClientHelloInfo) (*tls.Config, error) {
			b.handshakes.Add(1)
			sleep(t.Context(), time.Duration(b.handshakeDelay.Load()))
			return nil, nil
		}}
		server.StartTLS()
		t.Cleanup(server.Close)
		authorities.AddCert(server.Certificate())
		config.URLs = append(config.URLs, server.URL)
	}
	b.client = must(NewWithCredentials(config, Credentials{TLS: &tls.Config{RootCAs: authorities}}))
	// A search for the home would add connections.
	b.client.transport.searchDue = noTime
	t.Cleanup(func() { _ = b.client.Close() })
	return b
}

func (b *busyCluster) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	_, _ = io.Copy(io.Discard, r.Body)
	kind := path.Base(r.URL.Path)
	b.mutex.Lock()
	b.requests[kind]++
	b.mutex.Unlock()
	if b.hasNoRoute.Load() {
		http.NotFound(w, r)
		return
	}
	w.Header().Set(standbyHeader, r.Context().Value(http.LocalAddrContextKey).(net.Addr).String())
	answer := object{"header": object{}, "outcome": "RELEASED"}
	switch kind {
	case "acquire":
		sleep(r.Context(), time.Duration(b.grantDelay.Load()))
		answer["granted"] = object{"lease": object{"token": "1"}}
	case "renew":
		if b.rejectsHedges.Load() && b.count("renew") > 1 {
			http.Error(w, `{"error": {"code": 403, "status": "PERMISSION_DENIED", "message": "no"}}`, http.StatusForbidden)
			return
		}
		sleep(r.Context(), time.Duration(b.renewalDelay.Load()))
		answer["results"], answer["overloaded"] = []object{{"renewed": object{"duration": "6s"}}}, b.isOverloaded.Load()
	case "watch":
		answer["bookmark"] = "1"
	case "silent":
		<-r.Context().Done()
	}
	_ = json.NewEncoder(w).Encode(answer)
}

func (b *busyCluster) count(kind string) int {
	b.mutex.Lock()
	defer b.mutex.Unlock()
	return b.requests[kind]
}

// hold returns a lease that is renewed every 0.8 s, hedged after 2.1 s and 3.1 s, and lost after 4.2 s.
func (b *busyCluster) hold(t *testing.T) *Lease {
	return must(b.client.TryAcquire(t.Context(), "a", LeaseOptions{Duration: 6 * time.Second, StopBefore: time.Second}))
}

func within(t *testing.T, limit time.Duration, what string, isTrue func() bool) {
	t.Helper()
	for end := now() + limit; !isTrue(); time.Sleep(5 * time.Millisecond) {
		if now() > end {
			t.Fatal("timed out waiting until", what)
		}
	}
}

func TestASlowHandshakeOutlivesItsAttempt(t *testing.T) {
	t.Parallel()
	for name, replicas := range map[string]int{"one endpoint": 1, "three endpoints": 3} {
		t.Run(name, func(t *testing.T) {
			b := newBusyCluster(t, replicas, 10*time.Second)
			b.handshakeDelay.Store(int64(4 * time.Second))
			must(b.client.Get(t.Context(), "a"))
			within(t, 5*time.Second, "the other handshake is abandoned", func() bool { return b.open.Load() == 1 })
			equal(t, []int{int(b.handshakes.Load()), b.count("a")}, []int{2, 1})
		})
	}
}

func TestAStandbySurvivesAHedgeThatLoses(t *testing.T) {
	b := newBusyCluster(t, 2, 10*time.Second)
	lease := b.hold(t)
	for marks := 1; marks <= 2; marks++ {
		within(t, 15*time.Second, "the standby is marked", func() bool { return b.count("livez") == marks })
		before := b.count("renew")
		b.renewalDelay.Store(int64(2400 * time.Millisecond))
		within(t, 5*time.Second, "a renewal is hedged", func() bool { return b.count("renew") >= before+2 })
		time.Sleep(100 * time.Millisecond)
		b.renewalDelay.Store(0)
	}
	within(t, 15*time.Second, "the standby is marked", func() bool { return b.count("livez") == 3 })
	equal(t, []any{b.handshakes.Load(), b.open.Load(), lease.Err()}, []any{int64(2), int64(2), nil})
}

func TestAnOverloadedClusterGetsFewerRenewalsNoHedgeAndNoStandby(t *testing.T) {
	b := newBusyCluster(t, 3, 10*time.Second)
	b.isOverloaded.Store(true)
	b.renewalDelay.Store(int64(800 * time.Millisecond))
	lease := b.hold(t)
	time.Sleep(firstStandby.most + time.Second)
	// The first renewal comes after 0.8 s, and each other one after half of 5 s.
	equal(t, b.count("renew") <= 6, true)
	b.renewalDelay.Store(int64(time.Hour))
	<-lease.Lost()
	equal(t, b.handshakes.Load(), 1)
	equal(t, strings.Contains(lease.Err().Error(), errSilent.Error()), true)
}

func TestANodeThatReturnsWaitsForASlowGrant(t *testing.T) {
	b := newBusyCluster(t, 2, 6*time.Second)
	b.renewalDelay.Store(int64(time.Hour))
	heartbeat := must(b.client.Heartbeat("a", HeartbeatOptions{Duration: 3 * time.Second}))
	isBeating := func() bool { return heartbeat.Status().State == HeartbeatBeating }
	within(t, time.Minute, "it beats", isBeating)
	b.grantDelay.Store(int64(2500 * time.Millisecond))
	within(t, time.Minute, "it returns", func() bool { return b.count("acquire") > 1 })
	b.renewalDelay.Store(0)
	within(t, time.Minute, "it beats again", isBeating)
	equal(t, b.count("acquire"), 2)
}

func TestARejectedHedgeDoesNotEndAClaim(t *testing.T) {
	b := newBusyCluster(t, 2, 10*time.Second)
	b.rejectsHedges.Store(true)
	b.renewalDelay.Store(int64(2 * time.Second))
	_, _, err := b.client.transport.claim(t.Context(), []object{{"token": "1"}}, time.Minute, now()+time.Minute)
	check(err)
	equal(t, b.count("renew") > 1, true)
}

func TestParkedConnectionsAreBoundedAndClosedWithTheClient(t *testing.T) {
	b := newBusyCluster(t, 3, 3*time.Second)
	var calls sync.WaitGroup
	for range 3 {
		calls.Add(1)
		go func() {
			defer calls.Done()
			_, _ = b.client.Get(t.Context(), "silent")
		}()
	}
	calls.Wait()
	equal(t, b.count("silent") > 4, true)
	time.Sleep(time.Second)
	equal(t, b.open.Load(), 4)
	check(b.client.Close())
	within(t, 5*time.Second, "all connections are closed", func() bool { return b.open.Load() == 0 })
}

func TestACancelledCallClosesItsConnection(t *testing.T) {
	b := newBusyCluster(t, 1, 10*time.Second)
	ctx, cancel := context.WithTimeout(t.Context(), time.Second)
	defer cancel()
	equal(t, failure(b.client.Get(ctx, "silent")), context.DeadlineExceeded)
	within(t, 5*time.Second, "the connection is closed", func() bool { return b.open.Load() == 0 })
}

func TestAProxyWithoutARouteIsTransientOnceAReplicaHasServed(t *testing.T) {
	b := newBusyCluster(t, 1, 3*time.Second)
	b.hasNoRoute.Store(true)
	equal(t, adviceOf(failure(b.client.Get(t.Context(), "a"))), wrongPort)
	equal(t, b.count("a"), 1)
	b.hasNoRoute.Store(false)
	must(b.client.Get(t.Context(), "a"))

	b.hasNoRoute.Store(true)
	err := details(failure(b.client.Get(t.Context(), "a")))
	equal(t, []any{err.temporary(), adviceOf(err)}, []any{true, ""})
	for _, call := range []func(){
		func() { pull(t, b.client.Watch(t.Context(), WatchOptions{}))() },
		func() { must(b.client.Acquire(t.Context(), "a", long)) },
	} {
		b.hasNoRoute.Store(true)
		time.AfterFunc(time.Second, func() { b.hasNoRoute.Store(false) })
		call()
	}
}

func TestTheFirstCallGoesToARandomReplica(t *testing.T) {
	first := map[string]bool{}
	for range 64 {
		client := must(New(Config{URLs: []string{"127.0.0.1:1", "127.0.0.1:2"}}))
		first[client.transport.current().url] = true
	}
	equal(t, len(first), 2)
}
