package tenure

import (
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"os"
	"regexp"
	"sync/atomic"
	"testing"
	"time"
)

func TestUrgentDelaysAreThoseOfTheVectors(t *testing.T) {
	for _, c := range cases(t, "recovery.json", "urgency") {
		equal(t, lookupWait(millis(c["left_ms"])), millis(c["backoff_ms"]))
		equal(t, nextAddressDelay(millis(c["left_ms"])), millis(c["next_address_ms"]))
	}
}

func TestReleaseHedgesAreThoseOfTheVectors(t *testing.T) {
	for _, c := range cases(t, "recovery.json", "releases") {
		var want []time.Duration
		for _, delay := range objects(c["delays"]) {
			want = append(want, millis(delay["after_ms"]))
		}
		equal(t, releaseHedges(millis(c["timeout_ms"]), c["dense"] == true), want)
	}
}

func TestContactIsThatOfTheVectors(t *testing.T) {
	contact := newContact(0)
	for _, step := range cases(t, "recovery.json", "contact") {
		if at, event := millis(step["at_ms"]), step["event"]; event == "failure" {
			contact.failed(at)
		} else {
			contact.heard(at, event == "stale", event == "behind")
		}
		equal(t, contact.left(0), millis(step["lost_at_ms"]))
	}
}

func TestSilentAttemptsThatOverlapCountOnce(t *testing.T) {
	var seen latency
	for sent := range time.Duration(4) {
		seen.noteSilence(sent, sent+3)
	}
	equal(t, seen.silences.Load(), 2)
}

func TestAnObserverReportsTheStatesOfTheVectors(t *testing.T) {
	var present atomic.Value
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		kind := "resumed"
		if r.FormValue("sendInitial") == "true" {
			kind = "initial"
		}
		for _, message := range objects(present.Load().(object)[kind]) {
			_ = json.NewEncoder(w).Encode(message)
		}
	}))
	defer server.Close()
	client := must(New(Config{URLs: []string{server.URL}, Timeout: 3 * time.Second}))
	next := pull(t, client.Election("a", long).ObserveStates(t.Context()))
	for _, step := range cases(t, "recovery.json", "observer") {
		present.Store(step)
		state := next()
		equal(t, []any{float64(state.Token), state.Current}, []any{step["token"], step["current"]})
	}
	check(client.Close())
	for _, err := range client.WatchStates(t.Context(), WatchOptions{}) {
		equal(t, err, error(ErrClosed))
	}
}

func TestAWatchThatWasShedOutlastsTheRequestTimeout(t *testing.T) {
	c, agent := cases(t, "recovery.json", "shed")[0], new(atomic.Value)
	healed := now() + millis(c["outage_ms"])
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		agent.Store(r.UserAgent())
		messages := objects(c["last"])
		if r.FormValue("sendInitial") == "true" {
			messages = objects(c["first"])
		} else if now() < healed {
			return
		}
		for _, message := range messages {
			_ = json.NewEncoder(w).Encode(message)
		}
	}))
	defer server.Close()
	client := must(New(Config{URLs: []string{server.URL}, Timeout: 3 * time.Second}))
	defer client.Close()
	next := pull(t, client.Watch(t.Context(), WatchOptions{SendInitial: true}))
	equal(t, []uint64{next().Revision, next().Revision}, []uint64{1, 2})
	// A replica sheds only the watches of SDKs that name their version.
	version := regexp.MustCompile(`(?m)^version = "(.*)"`).FindSubmatch(must(os.ReadFile("../../Cargo.toml")))[1]
	equal(t, agent.Load().(string), "tenure-go/"+string(version))
}

func TestAReleaseHedgeBeyondTheLimitIsSkipped(t *testing.T) {
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		_ = json.NewEncoder(w).Encode(object{"header": object{}})
	}))
	defer server.Close()
	client := must(New(Config{URLs: []string{server.URL}}))
	defer client.Close()
	sender, hedge := client.transport, &call{path: "/release", body: object{}}
	for _, open := range []int32{32, 31} {
		sender.openHedges.Store(open)
		equal(t, sender.sendHedges(t.Context(), sender.endpoints[0], hedge, make([]time.Duration, 6)), open < 32)
		equal(t, sender.openHedges.Load(), open)
	}
}
