package tenure

import (
	"syscall"
	"time"
	"unsafe"
)

const clockBoottime = 7

// now reads CLOCK_BOOTTIME. The monotonic clock of package time stands still while the machine is suspended.
func now() time.Duration {
	var reading syscall.Timespec
	_, _, errno := syscall.RawSyscall(syscall.SYS_CLOCK_GETTIME, clockBoottime, uintptr(unsafe.Pointer(&reading)), 0)
	if errno != 0 {
		panic("tenure: leases cannot be measured without CLOCK_BOOTTIME: " + errno.Error())
	}
	return time.Duration(reading.Nano())
}
