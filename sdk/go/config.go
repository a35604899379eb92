package tenure

import (
	"cmp"
	"crypto/tls"
	"crypto/x509"
	"math/rand/v2"
	"net"
	"net/http"
	"net/url"
	"os"
	"strings"
	"time"
)

const devURLs = "http://127.0.0.1:7403,http://127.0.0.1:7413,http://127.0.0.1:7423"

// Config has the settings of a client. Its zero value reaches `tenured dev`.
type Config struct {
	// URLs are the HTTP addresses of the replicas. The default is TENURE_URLS, separated by commas. The first is asked
	// first, and the others in a random order.
	URLs []string
	// Namespace is the namespace of all calls. The default is "default".
	Namespace string
	// Timeout is the time for which a call is repeated while no replica serves it. The default is 10 s.
	Timeout time.Duration
	// CAFile has the certificates of the cluster's authority. The default is TENURE_CA, or else those of the system.
	CAFile string
	// CertFile and KeyFile identify the caller. The defaults are TENURE_CERT and TENURE_KEY. A new connection reads
	// them again, unless it resumes a session that is newer than CertFile.
	CertFile, KeyFile string
	// BearerToken identifies the caller, and comes before TokenFile.
	BearerToken string
	// TokenFile has a bearer token, and is read for each request. The default is TENURE_TOKEN_FILE.
	TokenFile string
}

func (c Config) transport() (*transport, error) {
	if c.Timeout < 0 {
		return nil, errorf(Misuse, "Timeout must not be negative")
	}
	security, err := c.tls()
	if err != nil {
		return nil, err
	}
	// This transport speaks HTTP/1.1 only, so that an attempt that times out takes its dead connection with it.
	t := &transport{timeout: cmp.Or(c.Timeout, 10*time.Second), http: &http.Transport{
		DialContext:         (&net.Dialer{Timeout: attemptTimeout}).DialContext,
		TLSClientConfig:     security,
		TLSHandshakeTimeout: attemptTimeout,
		MaxIdleConnsPerHost: 16,
		IdleConnTimeout:     30 * time.Second,
	}}
	if c.BearerToken != "" {
		t.token = func() (string, error) { return strings.TrimSpace(c.BearerToken), nil }
	} else if file := cmp.Or(c.TokenFile, os.Getenv("TENURE_TOKEN_FILE")); file != "" {
		t.token = func() (string, error) {
			token, err := os.ReadFile(file)
			return strings.TrimSpace(string(token)), err
		}
		if _, err := t.token(); err != nil {
			return nil, errorf(Misuse, "TokenFile cannot be read: %w", err)
		}
	}
	for _, address := range strings.Split(cmp.Or(strings.Join(c.URLs, ","), os.Getenv("TENURE_URLS"), devURLs), ",") {
		address = strings.TrimRight(strings.TrimSpace(address), "/")
		parsed, err := url.Parse(address)
		if err != nil || parsed.Host == "" || parsed.Scheme != "http" && parsed.Scheme != "https" {
			return nil, errorf(Misuse, "the URL %q must have the form http://host:port or https://host:port", address)
		}
		needsTLS := t.token != nil || security.RootCAs != nil || security.GetClientCertificate != nil
		if needsTLS && parsed.Scheme != "https" {
			return nil, errorf(Misuse, "tokens and certificates need TLS: begin the URL %q with https://", address)
		}
		t.urls = append(t.urls, address)
	}
	// The clients of a replica that dies spread over the others.
	others := t.urls[1:]
	rand.Shuffle(len(others), func(i, j int) { others[i], others[j] = others[j], others[i] })
	return t, nil
}

func (c Config) tls() (*tls.Config, error) {
	security := &tls.Config{}
	if file := cmp.Or(c.CAFile, os.Getenv("TENURE_CA")); file != "" {
		pem, err := os.ReadFile(file)
		if err != nil {
			return nil, errorf(Misuse, "CAFile cannot be read: %w", err)
		}
		if security.RootCAs = x509.NewCertPool(); !security.RootCAs.AppendCertsFromPEM(pem) {
			return nil, errorf(Misuse, "CAFile %s must have certificates in PEM form", file)
		}
	}
	cert, key := cmp.Or(c.CertFile, os.Getenv("TENURE_CERT")), cmp.Or(c.KeyFile, os.Getenv("TENURE_KEY"))
	security.ClientSessionCache = sessions{tls.NewLRUClientSessionCache(0), cert}
	if cert != "" || key != "" {
		security.GetClientCertificate = func(*tls.CertificateRequestInfo) (*tls.Certificate, error) {
			pair, err := tls.LoadX509KeyPair(cert, key)
			return &pair, err
		}
		if _, err := security.GetClientCertificate(nil); err != nil {
			return nil, errorf(Misuse, "CertFile and KeyFile must name a certificate and its key: %w", err)
		}
	}
	return security, nil
}

// sessions keeps TLS sessions for resumption. A session keeps the identity with which it began, so those from before a
// change of the certificate are not found any more.
type sessions struct {
	cache    tls.ClientSessionCache
	certFile string
}

func (s sessions) key(server string) string {
	if file, err := os.Stat(s.certFile); err == nil {
		return server + " " + file.ModTime().String()
	}
	return server
}

func (s sessions) Get(server string) (*tls.ClientSessionState, bool) {
	return s.cache.Get(s.key(server))
}

func (s sessions) Put(server string, state *tls.ClientSessionState) {
	s.cache.Put(s.key(server), state)
}
