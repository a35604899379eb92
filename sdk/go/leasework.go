package tenure

import (
	"cmp"
	"context"
	"log/slog"
	"sync/atomic"
	"time"
)

// maxCloseWait is the longest time that Close waits for callbacks, unless a StopBefore is longer.
const maxCloseWait = 5 * time.Second

// leaseWork is a callback that runs under a lease. The lease is released only after the callback has ended.
type leaseWork struct {
	lease *Lease
	// stopped is closed when the callback has ended.
	stopped chan struct{}
	// settled is closed when the lease is released or left to expire. releaseErr is set before.
	settled    chan struct{}
	releaseErr error
	// mustExpire is set once the lease may no longer be released.
	mustExpire atomic.Bool
	// successor is the holder name of the waiter that the release names, or empty.
	successor atomic.Pointer[string]
	// givenUpAt is the time at which the supervisor stopped waiting for the callback, or noTime.
	givenUpAt atomic.Int64
}

// beginWork registers the callback of a new lease. It returns nil if the client is closed: Close then releases the
// lease, and the callback must not start.
func (c *Client) beginWork(lease *Lease) *leaseWork {
	c.mutex.Lock()
	defer c.mutex.Unlock()
	if c.open.Err() != nil {
		return nil
	}
	w := &leaseWork{lease: lease, stopped: make(chan struct{}), settled: make(chan struct{})}
	w.givenUpAt.Store(int64(noTime))
	w.successor.Store(new(string))
	c.works[w] = true
	return w
}

// finish notes the end of the callback, and settles its lease.
func (w *leaseWork) finish() {
	close(w.stopped)
	w.settle()
}

// settle releases the lease, or lets it expire. It is called once.
func (w *leaseWork) settle() {
	if w.mustExpire.Load() {
		w.lease.expire()
	} else if err := w.lease.resign(*w.successor.Load()); w.lease.hold.loss() == nil {
		w.releaseErr = err
	}
	close(w.settled)
	c := w.lease.client
	c.mutex.Lock()
	defer c.mutex.Unlock()
	delete(c.works, w)
}

// stopWorks ends the leases of these callbacks locally. The channel gets the first failure of their releases, or nil,
// once each lease is released or left to expire.
func stopWorks(works []*leaseWork) <-chan error {
	limit := time.Duration(0)
	for _, w := range works {
		w.lease.end()
		limit = max(limit, w.lease.hold.stopBefore, min(w.lease.duration/3, maxCloseWait))
	}
	result := make(chan error, 1)
	go func() {
		patience, cancel := context.WithTimeout(context.Background(), limit)
		defer cancel()
		for _, w := range works {
			w.awaitStop(patience)
		}
		var err error
		for _, w := range works {
			if !w.mustExpire.Load() {
				<-w.settled
				err = cmp.Or(err, w.releaseErr)
			}
		}
		result <- err
	}()
	return result
}

// awaitStop waits for the end of the callback. If patience ends first, the lease must expire.
func (w *leaseWork) awaitStop(patience context.Context) {
	if w.lease.releases.Load() > 0 && !isClosed(w.stopped) {
		// The callback has released its lease itself, so there is nothing to wait for.
		w.mustExpire.Store(true)
	}
	if w.mustExpire.Load() {
		return
	}
	select {
	case <-w.stopped:
	case <-w.settled:
	case <-patience.Done():
	}
	if !isClosed(w.stopped) && !w.mustExpire.Swap(true) {
		w.lease.log(slog.LevelWarn, "the client is closed but the work is still running, so its lease will expire")
	}
}
