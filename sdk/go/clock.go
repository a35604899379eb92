package tenure

import (
	"sync"
	"time"
)

// holderClock adds up the larger progress of two clocks from each reading to the next. With the larger total alone, an
// earlier lead of one clock would hide a later suspend or slew.
type holderClock struct {
	// awake may stand still during suspend. counting goes on, but a time daemon may slow it down.
	awake, counting func() time.Duration
	// tolerance is the time by which a coarse counting may seem to fall behind without having done so.
	tolerance time.Duration

	mutex sync.Mutex
	// offset is the lead of counting, and gained is the sum of all its rises.
	offset, gained time.Duration
}

func newHolderClock(awake, counting func() time.Duration, tolerance time.Duration) *holderClock {
	return &holderClock{awake: awake, counting: counting, tolerance: tolerance, offset: counting() - awake()}
}

func (c *holderClock) read() time.Duration {
	c.mutex.Lock()
	defer c.mutex.Unlock()
	// The offset moves only as far as these bounds demand, so that a pause between two readings does not count twice.
	before, counted, after := c.awake(), c.counting(), c.awake()
	least, most := counted-after, counted-before+c.tolerance
	c.gained += max(0, least-c.offset)
	c.offset = max(least, min(c.offset, most))
	return after + c.gained
}

var sharedClock = sync.OnceValue(machineClock)

// now returns the time that leases are measured with.
func now() time.Duration { return sharedClock().read() }
