//go:build unix && !linux

package tenuretest

import "syscall"

// processAttributes gives the server its own process group. A paused server cannot notice the death of its parent, but
// the kernel resumes an orphaned group.
func processAttributes() *syscall.SysProcAttr { return &syscall.SysProcAttr{Setpgid: true} }
