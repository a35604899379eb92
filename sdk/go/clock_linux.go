package tenure

import (
	"syscall"
	"time"
	"unsafe"
)

const (
	clockMonotonicRaw = 4
	clockBoottime     = 7
)

// machineClock asks the kernel, because the monotonic clock of package time is slewed and does not count suspend.
func machineClock() *holderClock { return linuxClock(clockGettime) }

// linuxClock combines CLOCK_MONOTONIC_RAW, which is never slewed, with CLOCK_BOOTTIME, which counts suspend.
func linuxClock(gettime func(id uintptr) (time.Duration, syscall.Errno)) *holderClock {
	reader := func(id uintptr) func() time.Duration {
		return func() time.Duration {
			reading, errno := gettime(id)
			if errno != 0 {
				panic("tenure: leases cannot be measured without the clocks of the kernel: " + errno.Error())
			}
			return reading
		}
	}
	// A sandbox that imitates Linux may lack the unslewed clock.
	if _, errno := gettime(clockMonotonicRaw); errno != 0 {
		return newHolderClock(reader(clockBoottime), reader(clockBoottime), 0)
	}
	return newHolderClock(reader(clockMonotonicRaw), reader(clockBoottime), 0)
}

func clockGettime(id uintptr) (time.Duration, syscall.Errno) {
	var reading syscall.Timespec
	_, _, errno := syscall.RawSyscall(syscall.SYS_CLOCK_GETTIME, id, uintptr(unsafe.Pointer(&reading)), 0)
	return time.Duration(reading.Nano()), errno
}
