//go:build unix

// Package descriptors reads the limit of open files.
package descriptors

import "syscall"

// Limit returns the soft limit of this process, or 0 if it is unknown.
func Limit() uint64 {
	var limit syscall.Rlimit
	if syscall.Getrlimit(syscall.RLIMIT_NOFILE, &limit) != nil {
		return 0
	}
	return uint64(limit.Cur)
}
