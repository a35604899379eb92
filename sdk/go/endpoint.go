package tenure

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"net/http"
	"net/http/httptrace"
	"net/netip"
	"net/url"
	"sync/atomic"
	"time"
)

// connectTimeout does not bound a TLS handshake, which may take as long as its attempt.
const connectTimeout = 5 * time.Second

// endpoint is one URL, with the addresses of its host.
type endpoint struct {
	// url has no user and no password, so that messages may show it.
	url       string
	user      *url.Userinfo
	secure    bool
	port      string
	addresses addresses
	// http is the pattern of its connections, and makes no request itself.
	http *http.Transport
	// rank is its place in the random order of this client.
	rank uint64
	// failedAt is the time of its last failure since the last search, or 0. The mutex of the transport guards it.
	failedAt time.Duration
}

// route is the way of one attempt. The context of the request has it under routeKey.
type route struct {
	// isRenewal is set for the attempts of the keeper, which alone give up the reserved connection.
	isRenewal bool
	// leads is set if the client shall move to the replica when that answers.
	leads bool
	// left is the time that a renewal had left when it was first sent. It is 0 for other calls.
	left time.Duration
	// pace is told of the first message, unless it is nil.
	pace *pace
	// ctx ends with the attempt. The context that net/http gives to a dial does not.
	ctx        context.Context
	connection *connection
	address    atomic.Pointer[netip.Addr]
	// announcement is the Tenure-Standby header of the response.
	announcement string
	// blamesStandby is set if a failure may only mean that the standby connection had been closed.
	blamesStandby bool
}

type routeKey struct{}

// begin returns the context of a request on a connection, and the place that gets its socket once it has one.
func (r *route) begin(ctx context.Context, c *connection) (context.Context, *atomic.Pointer[checkedConn]) {
	var connected atomic.Pointer[checkedConn]
	r.connection, r.ctx = c, ctx
	c.socket.Store(nil)
	return httptrace.WithClientTrace(context.WithValue(ctx, routeKey{}, r), &httptrace.ClientTrace{
		GotConn: func(got httptrace.GotConnInfo) {
			connected.Store(got.Conn.(*checkedConn))
			r.use(got.Conn)
		},
		PutIdleConn: func(err error) {
			if err == nil {
				c.socket.Store(connected.Load())
			}
		},
	}), &connected
}

func (r *route) use(conn net.Conn) {
	if remote, ok := conn.RemoteAddr().(*net.TCPAddr); ok {
		address := remote.AddrPort().Addr().Unmap()
		r.address.Store(&address)
	}
}

func (r *route) avoidAddress(e *endpoint) {
	if address := r.address.Load(); address != nil {
		e.addresses.avoid(*address)
	}
}

func (t *transport) newEndpoint(address url.URL) *endpoint {
	e := &endpoint{user: address.User, secure: address.Scheme == "https", port: cmp.Or(address.Port(), address.Scheme)}
	address.User, e.rank = nil, rand.Uint64()
	e.url, e.addresses.host = address.String(), address.Hostname()
	dial := func(ctx context.Context, _, hostPort string) (net.Conn, error) {
		host, port, _ := net.SplitHostPort(hostPort)
		e.addresses.spell(host)
		return t.dial(ctx.Value(routeKey{}).(*route), e, host, port)
	}
	// This transport speaks HTTP/1.1 only, so that an attempt that times out takes its dead connection with it.
	e.http = &http.Transport{DialContext: dial, DialTLSContext: dial, IdleConnTimeout: 30 * time.Second}
	return e
}

func (t *transport) dial(used *route, e *endpoint, host, port string) (net.Conn, error) {
	connecting, cancel := context.WithTimeout(used.ctx, connectTimeout)
	defer cancel()
	conn, err := e.connect(connecting, port, cmp.Or(used.left, noTime))
	if err != nil {
		return nil, err
	}
	used.use(conn)
	if !e.secure {
		return &checkedConn{Conn: conn}, nil
	}
	config, err := t.files.load()
	if err != nil {
		t.warnings.warn("the last good TLS files stay in use", err)
	}
	config.ServerName = cmp.Or(config.ServerName, host)
	secured := tls.Client(conn, config)
	// The handshake may run callbacks of the application's tls.Config.
	if err := (<-goGuarded(func() error { return secured.HandshakeContext(used.ctx) })).err; err != nil {
		conn.Close()
		return nil, explainTLS(fmt.Errorf("the TLS handshake has failed: %w", err))
	}
	return &checkedConn{Conn: secured}, nil
}

// connect returns a connection to the first address that accepts one. With little time left, it waits less for each.
func (e *endpoint) connect(ctx context.Context, port string, left time.Duration) (net.Conn, error) {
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
		conn, err := new(net.Dialer).DialContext(ctx, "tcp", net.JoinHostPort(address.String(), port))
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

// silence returns the cause of an attempt that has timed out before it had a connection.
func (e *endpoint) silence() error {
	if e.addresses.count() == 0 {
		return errors.New("the name server did not respond in time")
	}
	return errSilent
}
