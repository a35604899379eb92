package tenure

import (
	"context"
	"math"
	"net"
	"slices"
	"time"
)

// docs/sdks.md has the rule by which all SDKs find the nearest replica.
const (
	firstSearchDelay        = time.Second
	searchDelayAfterFailure = time.Minute
	// nearEnough is the time to connect below which no replica is nearer, and by which times may differ among equals.
	nearEnough = time.Millisecond
	// connectSamples is the number of connections of which the fastest counts.
	connectSamples = 5
	samplePause    = 20 * time.Millisecond
	sampleTimeout  = time.Second
	noTime         = time.Duration(math.MaxInt64)
)

// lookForNearer begins a search in the background, if that is due.
func (t *transport) lookForNearer() {
	t.mutex.Lock()
	defer t.mutex.Unlock()
	if len(t.endpoints) > 1 && now() >= t.searchDue {
		t.searchDue = noTime
		go t.preferNearest(slices.Clone(t.endpoints))
	}
}

// preferNearest moves to the first endpoint that is about as near as the nearest one.
func (t *transport) preferNearest(endpoints []*endpoint) {
	times := []time.Duration{endpoints[0].timeToConnect()}
	if times[0] <= nearEnough || times[0] == noTime {
		return
	}
	for _, e := range endpoints[1:] {
		times = append(times, e.timeToConnect())
	}
	limit := slices.Min(times)*3/2 + nearEnough
	found := endpoints[slices.IndexFunc(times, func(took time.Duration) bool { return took <= limit })]
	t.mutex.Lock()
	defer t.mutex.Unlock()
	if at := slices.Index(t.endpoints, found); at > 0 && t.searchDue == noTime {
		t.endpoints = slices.Insert(slices.Delete(t.endpoints, at, at+1), 0, found)
	}
}

func (e *endpoint) timeToConnect() time.Duration {
	ctx, cancel := context.WithTimeout(context.Background(), sampleTimeout)
	defer cancel()
	known, err := e.addresses.get(ctx)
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
