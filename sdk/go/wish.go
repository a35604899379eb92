package tenure

import (
	"cmp"
	"context"
	"sync"
)

// terms returns the renewal settings of a request with complete options.
func (w wish) terms() terms {
	t := newTerms(w.Duration, w.StopBefore)
	t.renewEvery, t.jitter = min(cmp.Or(w.renewEvery, t.renewEvery), w.Duration/3), w.jitter
	return t
}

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
	released, done := context.WithCancel(context.Background())
	go func() {
		releases.Wait()
		done()
	}()
	sleep(released, releaseGrace)
}
