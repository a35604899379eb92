//go:build !unix

package tenure

import (
	"errors"
	"net"
)

var errNoUnixSockets = errors.New("this system has no Unix sockets")

func socketIdentity(string) (string, error) { return "", errNoUnixSockets }

func writeWithoutWaiting(*net.UnixConn, []byte) (int, error) { return 0, errNoUnixSockets }
