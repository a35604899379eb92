//go:build !linux

package tenure

import (
	"errors"
	"net"
)

var errNotLinux = errors.New("the guard works only on Linux")

func socketIdentity(string) (string, error) { return "", errNotLinux }

func writeWithoutWaiting(*net.UnixConn, []byte) (int, error) { return 0, errNotLinux }
