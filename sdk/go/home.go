package tenure

import (
	"cmp"
	"context"
	"math"
	"math/rand/v2"
	"net"
	"slices"
	"time"
)

// docs/contributing/sdk-rules.md says how all SDKs find their home.
const (
	// nearEnough is the time to connect below which no replica is nearer, and by which times may differ among equals.
	nearEnough = time.Millisecond
	// connectSamples is the number of connections of which the fastest counts.
	connectSamples = 2
	samplePause    = 20 * time.Millisecond
	sampleTimeout  = time.Second
	probeTimeout   = 2 * time.Second
	// probePath is a linearizable read that every caller may make. The lease does not have to exist.
	probePath = "/v1/namespaces/tenure-system/leases/probe"
	noTime    = time.Duration(math.MaxInt64)
)

var (
	firstSearch = span{time.Second, 5 * time.Second}
	laterSearch = span{30 * time.Second, time.Minute}
)

type span struct{ least, most time.Duration }

func (s span) pick() time.Duration { return s.least + rand.N(s.most-s.least) }

// lookForHome begins a search in the background, if that is due.
func (t *transport) lookForHome() {
	t.mutex.Lock()
	defer t.mutex.Unlock()
	if len(t.endpoints) > 1 && now() >= t.searchDue {
		t.searchDue = noTime
		go t.search(slices.SortedFunc(slices.Values(t.endpoints), byRank))
	}
}

// search moves to the first of the nearest endpoints that answers.
func (t *transport) search(order []*endpoint) {
	times := map[*endpoint]time.Duration{}
	home := nearest(order, times)
	for ; home != nil && home != t.current(); home = nearest(order, times) {
		// The kernel of a frozen replica still accepts connections, so only a response shows that it serves calls.
		probe := &route{endpoint: home}
		_, failure := t.exchange(context.Background(), probe, &call{path: probePath}, probeTimeout)
		if failure == nil || failure.Reason == "LEASE_NOT_FOUND" {
			// The pool keeps the connection only once the client has moved.
			defer t.pool.put(probe)
			break
		}
		t.pool.put(probe)
		times[home] = noTime
	}
	t.reorder(func() {
		// A failure during the search is newer than its findings.
		if t.searchDue != noTime {
			return
		}
		for _, e := range order {
			if e.failedAt = 0; times[e] == noTime {
				t.markFailed(e)
			}
		}
		t.inUse = cmp.Or(home, t.inUse)
	})
}

// nearest returns the first endpoint that is about as near as any, or nil. It measures the times that it lacks.
func nearest(order []*endpoint, times map[*endpoint]time.Duration) *endpoint {
	shortest := noTime
	for _, e := range order {
		if _, measured := times[e]; !measured {
			times[e] = e.timeToConnect()
		}
		if shortest = min(shortest, times[e]); shortest <= nearEnough {
			break
		}
	}
	if shortest == noTime {
		return nil
	}
	return order[slices.IndexFunc(order, func(e *endpoint) bool { return times[e] <= shortest*3/2+nearEnough })]
}

func (e *endpoint) timeToConnect() time.Duration {
	ctx, cancel := context.WithTimeout(context.Background(), sampleTimeout)
	defer cancel()
	known, err := e.addresses.get(ctx, noTime)
	if err != nil {
		return noTime
	}
	shortest := noTime
	for sample := 0; sample < connectSamples && shortest > nearEnough; sample++ {
		time.Sleep(samplePause)
		begun := now()
		conn, err := net.DialTimeout("tcp", net.JoinHostPort(known[0].String(), e.port), sampleTimeout)
		if err != nil {
			return noTime
		}
		shortest = min(shortest, now()-begun)
		conn.Close()
	}
	return shortest
}
