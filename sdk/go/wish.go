package tenure

import (
	"math/rand/v2"
	"sync"
	"time"
)

// terms returns the renewal settings of a request with complete options.
func (w wish) terms() terms {
	t := newTerms(w.Duration, w.StopBefore)
	if w.renewEvery > 0 {
		t.renewEvery = min(w.Duration/3, w.renewEvery)
	}
	t.jitter = time.Duration(w.jitter * float64(t.renewEvery))
	return t
}

// interval returns the time from one renewal to the next.
func (t terms) interval() time.Duration { return t.renewEvery - t.jitter + rand.N(2*t.jitter+1) }

// kind returns what the guard is told that the request is for.
func (w wish) kind() string {
	switch {
	case w.isHeartbeat:
		return "heartbeat"
	case !w.dueTime.IsZero():
		return "run"
	}
	return "lease"
}

func (w wish) path(c *Client, name string) string {
	if w.namespace == "" {
		return c.path(name)
	}
	return leasePath(namespacePath(w.namespace), name)
}

// awaitWithdrawal waits a short time for the releases of cancelled requests, because the process may exit next.
func awaitWithdrawal(releases *sync.WaitGroup) {
	done := make(chan struct{})
	go func() {
		releases.Wait()
		close(done)
	}()
	select {
	case <-done:
	case <-time.After(releaseGrace):
	}
}
