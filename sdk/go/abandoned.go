package tenure

import (
	"context"
	"sync"
	"time"
)

const (
	// maxAbandonedTime bounds the repeats. It is far above a usual duration, because holds outlast an outage of the
	// cluster.
	maxAbandonedTime   = time.Hour
	abandonedRetryTime = 250 * time.Millisecond
)

// abandoned releases holds whose work has ended and whose release no replica has confirmed, so that nobody waits for
// them to run out. It sends one release at a time, and nothing waits for it.
type abandoned struct {
	// open ends when the client is closed.
	open  context.Context
	mutex sync.Mutex
	// queue begins with the lease whose release is on its way.
	queue []abandonedLease
}

type abandonedLease struct {
	*Lease
	until time.Duration
}

func (a *abandoned) add(lease *Lease) {
	if lease.isAbandoned.Swap(true) {
		return
	}
	a.mutex.Lock()
	defer a.mutex.Unlock()
	if a.queue = append(a.queue, abandonedLease{lease, now() + maxAbandonedTime}); len(a.queue) == 1 {
		go a.run(a.queue[0])
	}
}

func (a *abandoned) run(next abandonedLease) {
	for ; next.Lease != nil; next = a.advance() {
		for a.open.Err() == nil && now() < next.until && details(next.release(a.open, 0, "")).temporary() {
			sleep(a.open, abandonedRetryTime)
		}
	}
}

// advance removes the first lease, and returns the next one, or the zero value.
func (a *abandoned) advance() abandonedLease {
	a.mutex.Lock()
	defer a.mutex.Unlock()
	if a.queue = a.queue[1:]; len(a.queue) == 0 {
		a.queue = nil
		return abandonedLease{}
	}
	return a.queue[0]
}
