package tenure

import (
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"strings"
	"sync"
	"time"
)

// warningInterval is the shortest time between two warnings of the same kind.
const warningInterval = 30 * time.Second

// tlsAlert is the first byte of a TLS alert.
const tlsAlert = 0x15

const (
	wrongPort = "this port does not serve the HTTP API: use a replica's listen.kube port, by default 7403"
	needsTLS  = "this port needs TLS: start the URL with https://, and set CAFile or TENURE_CA"
	lacksTLS  = "this port does not speak TLS: start the URL with http://, or use another port"
)

// mismatch is a failure that lasts until somebody changes a setting, here or at the replica. The request has then not
// reached a replica.
type mismatch struct {
	advice string
	cause  error
}

func (m *mismatch) Error() string {
	if m.cause == nil {
		return m.advice
	}
	return m.advice + ": " + m.cause.Error()
}

func (m *mismatch) Unwrap() error { return m.cause }

// adviceOf returns the advice of the mismatch in err, or "" if there is none.
func adviceOf(err error) string {
	found := &mismatch{}
	errors.As(err, &found)
	return found.advice
}

// explainTLS makes a mismatch of an error that is one.
func explainTLS(err error) error {
	var alert *net.OpError
	switch {
	case errors.As(err, new(x509.UnknownAuthorityError)):
		return &mismatch{"the replica's certificate is from another CA, so check CAFile or TENURE_CA", err}
	case errors.As(err, new(x509.HostnameError)):
		return &mismatch{"the replica's certificate is for another host, so check the URL", err}
	case errors.As(err, new(*tls.CertificateVerificationError)):
		return &mismatch{"the replica's certificate cannot be used", err}
	case errors.As(err, new(tls.RecordHeaderError)):
		return &mismatch{lacksTLS, nil}
	case errors.As(err, &alert) && alert.Op == "remote error" && strings.Contains(err.Error(), "certificate"):
		return &mismatch{"the replica rejects this client's certificate, so check CertFile and the port", err}
	}
	return err
}

// explainFirstByte recognises a server that speaks another protocol or refuses this client.
func explainFirstByte(first []byte, err error) error {
	switch {
	case err == io.EOF:
		return fmt.Errorf("the connection was closed without a response, "+
			"so check that the port is listen.kube of a running replica: %w", err)
	case err != nil:
		return explainTLS(err)
	case first[0] == tlsAlert:
		return &mismatch{needsTLS, nil}
	case first[0] != 'H':
		return &mismatch{wrongPort, nil}
	}
	return nil
}

// outage has the failures of a call since it last heard a replica.
type outage struct {
	// failures and mismatches count the attempts at each URL that have reached no replica.
	failures, mismatches map[*endpoint]int
	// telling is the last failure, unless an earlier one says more.
	telling *Error
}

func (o *outage) add(at *endpoint, failure *Error) {
	if failure.Reason != "" {
		*o = outage{telling: failure}
		return
	}
	if o.failures == nil {
		o.failures, o.mismatches = map[*endpoint]int{}, map[*endpoint]int{}
	}
	o.failures[at]++
	if adviceOf(failure) != "" {
		o.mismatches[at]++
	} else if o.telling != nil && adviceOf(o.telling) != "" {
		return
	}
	o.telling = failure
}

// covers tells whether each address of each URL is among these counts.
func covers(counts map[*endpoint]int, endpoints []*endpoint) bool {
	for _, e := range endpoints {
		if counts[e] < max(1, e.addresses.count()) {
			return false
		}
	}
	return true
}

// warnings logs the trouble that no call returns yet, without filling the log.
type warnings struct {
	// logger is nil for the default one, which a program may set later.
	logger *slog.Logger
	mutex  sync.Mutex
	last   map[string]time.Duration
}

// warn logs a text, which must be a constant, and its cause.
func (w *warnings) warn(text string, cause error) {
	kind := text + adviceOf(cause)
	w.mutex.Lock()
	last, logged := w.last[kind]
	due := !logged || now()-last >= warningInterval
	if due {
		w.last[kind] = now()
	}
	w.mutex.Unlock()
	if due {
		w.log(slog.LevelWarn, text, "cause", cause)
	}
}

// log has no rate limit. It ignores a panic of the logger, which must not end renewals.
func (w *warnings) log(level slog.Level, text string, attributes ...any) {
	defer func() { _ = recover() }()
	cmp.Or(w.logger, slog.Default()).Log(context.Background(), level, "tenure: "+text, attributes...)
}
