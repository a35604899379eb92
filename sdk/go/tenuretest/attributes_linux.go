package tenuretest

import "syscall"

// processAttributes resumes a paused server when its parent thread ends, so that it notices the death of the test. An
// orphaned process group is not enough: the kernel does not resume one whose pause has not taken effect yet.
func processAttributes() *syscall.SysProcAttr {
	return &syscall.SysProcAttr{Setpgid: true, Pdeathsig: syscall.SIGCONT}
}
