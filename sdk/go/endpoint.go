package tenure

import (
	"cmp"
	"context"
	"errors"
	"math/rand/v2"
	"net"
	"net/http"
	"net/netip"
	"net/url"
	"time"
)

// endpoint is one URL, with the addresses of its host.
type endpoint struct {
	// url has no user and no password, so that messages may show it.
	url       string
	user      *url.Userinfo
	secure    bool
	port      string
	addresses addresses
	// rank is its place in the random order of this client.
	rank uint64
	// failedAt is the time of its last failure since the last search, or 0. The mutex of the transport guards it.
	failedAt time.Duration
}

func newEndpoint(address url.URL) *endpoint {
	e := &endpoint{user: address.User, secure: address.Scheme == "https", rank: rand.Uint64()}
	address.User = nil
	e.url = address.String()
	// Only net/http can make the ASCII form of an international name, and only its dialer is told the result.
	spell := func(_ context.Context, _, hostPort string) (net.Conn, error) {
		e.addresses.host, e.port, _ = net.SplitHostPort(hostPort)
		return nil, errors.ErrUnsupported
	}
	_, _ = (&http.Transport{DialContext: spell}).RoundTrip(&http.Request{URL: &address, Header: http.Header{}})
	return e
}

// connect returns a connection to the first address that accepts one. With little time left, it waits less for each.
func (e *endpoint) connect(ctx context.Context, left time.Duration) (net.Conn, error) {
	untried, err := e.addresses.get(ctx, left)
	if err != nil {
		return nil, err
	}
	type outcome struct {
		conn net.Conn
		err  error
	}
	outcomes, decided := make(chan outcome), make(chan struct{})
	defer close(decided)
	try := func(address netip.Addr) {
		conn, err := new(net.Dialer).DialContext(ctx, "tcp", net.JoinHostPort(address.String(), e.port))
		if err != nil {
			e.addresses.avoid(address)
		}
		select {
		case outcomes <- outcome{conn, err}:
		case <-decided:
			if err == nil {
				conn.Close()
			}
		}
	}
	for pending := 0; pending > 0 || len(untried) > 0; {
		if len(untried) > 0 {
			go try(untried[0])
			untried, pending = untried[1:], pending+1
		}
		select {
		case result := <-outcomes:
			if result.err == nil {
				return result.conn, nil
			}
			err, pending = cmp.Or(err, result.err), pending-1
		case <-time.After(nextAddressDelay(left)):
		}
	}
	return nil, err
}
