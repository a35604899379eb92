package tenure

import (
	"bufio"
	"cmp"
	"context"
	"crypto/tls"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/netip"
	"sync/atomic"
	"time"
)

// connectTimeout does not bound a TLS handshake, which may take as long as its attempt, and then be parked.
const connectTimeout = 5 * time.Second

// connection speaks HTTP/1.1, for one request at a time. An http.Transport cannot be used: it would give any socket to
// any request, and close that of a request which is given up.
type connection struct {
	endpoint *endpoint
	address  atomic.Pointer[netip.Addr]
	// ctx ends when the connection is closed, as it is when expiry fires.
	ctx    context.Context
	close  context.CancelFunc
	expiry *time.Timer
	// socket is nil until the connection is open.
	socket net.Conn
	reader *bufio.Reader
	// arrival gets nil when the next response begins, or the reason why none will.
	arrival  chan error
	response *http.Response
	decoder  *json.Decoder
	// doubted is set when another call has failed at the endpoint. The mutex of the pool guards it and the phase.
	doubted bool
	phase   phase
}

func newConnection(e *endpoint) *connection {
	ctx, cancel := context.WithCancel(context.Background())
	c := &connection{endpoint: e, ctx: ctx, close: cancel, expiry: time.AfterFunc(noTime, cancel)}
	context.AfterFunc(ctx, func() { c.expiry.Stop() })
	return c
}

func (c *connection) isIdle() bool { return c.ctx.Err() == nil && len(c.arrival) == 0 }

// open connects, for a call that has this much time left.
func (t *transport) open(c *connection, left time.Duration) error {
	connecting, cancel := context.WithTimeout(c.ctx, connectTimeout)
	defer cancel()
	plain, err := c.endpoint.connect(connecting, left)
	if err != nil {
		return err
	}
	context.AfterFunc(c.ctx, func() { plain.Close() })
	address := plain.RemoteAddr().(*net.TCPAddr).AddrPort().Addr().Unmap()
	c.address.Store(&address)
	if c.socket = plain; c.endpoint.secure {
		config, err := t.files.load()
		if err != nil {
			t.warnings.warn("the last good TLS files stay in use", err)
		}
		config.ServerName = cmp.Or(config.ServerName, c.endpoint.addresses.host)
		secured := tls.Client(plain, config)
		// The handshake may run callbacks of the application's tls.Config.
		if err := (<-goGuarded(func() error { return secured.HandshakeContext(c.ctx) })).err; err != nil {
			return explainTLS(fmt.Errorf("the TLS handshake has failed: %w", err))
		}
		c.socket = secured
	}
	c.reader, c.arrival = bufio.NewReader(c.socket), make(chan error, 1)
	go c.listen(true)
	return nil
}

// listen waits for the next response, and so notices at once when the server closes an idle connection.
func (c *connection) listen(isFirst bool) {
	first, err := c.reader.Peek(1)
	if isFirst {
		err = explainFirstByte(first, err)
	}
	if c.arrival <- err; err != nil {
		c.close()
	}
}

// send writes a request, and reads the head of its response.
func (c *connection) send(request []byte) (err error) {
	// If this fails, so does the read, which may tell why the server has refused this client.
	_, _ = c.socket.Write(request)
	for err = <-c.arrival; err == nil; {
		if c.response, err = http.ReadResponse(c.reader, nil); err == nil && c.response.StatusCode >= http.StatusOK {
			c.decoder = json.NewDecoder(c.response.Body)
			break
		}
	}
	return err
}

// receive reads the next message, and first sends the request unless that is nil. A proxy's error may have any body.
func (c *connection) receive(request []byte, answer *message) error {
	if request != nil {
		if err := c.send(request); err != nil {
			return err
		}
	}
	if err := c.decoder.Decode(answer); err != nil && c.response.StatusCode == http.StatusOK {
		return fmt.Errorf("the response was cut off: %w", err)
	}
	return nil
}

// drain reads the rest of the response, after which the connection is idle or closed.
func (c *connection) drain() {
	if _, err := io.Copy(io.Discard, c.response.Body); err != nil || c.response.Close {
		c.close()
	} else {
		go c.listen(false)
	}
}
