//go:build !linux

package tenure

import "time"

// wallTick is the longest tick of a wall clock, which Windows has, with some room.
const wallTick = 20 * time.Millisecond

// machineClock combines the monotonic clock with the wall clock, whose steps forward count as suspend.
func machineClock() *holderClock {
	origin := time.Now()
	monotonic := func() time.Duration { return time.Since(origin) }
	wall := func() time.Duration { return time.Now().Round(0).Sub(origin) }
	return newHolderClock(monotonic, wall, wallTick)
}
