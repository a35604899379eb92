//go:build !linux

package tenure

import (
	"sync"
	"time"
)

var (
	clockOrigin = time.Now()
	clockMutex  sync.Mutex
	suspended   time.Duration
)

// now returns the monotonic time plus the largest lead that the wall clock has had over it, which counts as suspend.
func now() time.Duration {
	clockMutex.Lock()
	defer clockMutex.Unlock()
	wall := time.Now().Round(0).Sub(clockOrigin)
	monotonic := time.Since(clockOrigin)
	suspended = max(suspended, wall-monotonic)
	return monotonic + suspended
}
