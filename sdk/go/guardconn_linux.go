package tenure

import (
	"fmt"
	"net"
	"os"
	"syscall"
)

// socketIdentity returns the device and the inode of a path, by which the guard detects a relay.
func socketIdentity(path string) (string, error) {
	info, err := os.Stat(path)
	if err != nil {
		return "", err
	}
	stat := info.Sys().(*syscall.Stat_t)
	return fmt.Sprintf("%d:%d", stat.Dev, stat.Ino), nil
}

// writeWithoutWaiting writes what fits into the socket now.
func writeWithoutWaiting(conn *net.UnixConn, data []byte) (written int, err error) {
	raw, err := conn.SyscallConn()
	if err != nil {
		return 0, err
	}
	write := func(fd uintptr) bool { written, err = syscall.Write(int(fd), data); return true }
	if closed := raw.Write(write); closed != nil {
		return 0, closed
	} else if err == syscall.EAGAIN || err == syscall.EINTR {
		return 0, nil
	}
	return max(written, 0), err
}
