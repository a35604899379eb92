package tenure

import (
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
)

// pemSource is PEM in a file or in memory. Its zero value is none.
type pemSource struct {
	option, path string
	content      []byte
}

func (s pemSource) isSet() bool { return s.path != "" || s.content != nil }

func (s pemSource) String() string { return strings.TrimSpace(s.option + " " + s.path) }

func (s pemSource) read() (string, error) {
	if s.path != "" {
		return readText(s.option, s.path)
	}
	return decode(s.option, s.content)
}

// tlsFiles has the certificates and the key for TLS. Each new connection reads their files again.
type tlsFiles struct {
	ca, cert, key pemSource
	// given replaces them, unless it is nil.
	given *tls.Config

	mutex sync.Mutex
	// The texts are those from which config was made.
	caText, certText, keyText string
	config                    tls.Config
}

func (f *tlsFiles) hasIdentity() bool {
	return f.cert.isSet() || f.given != nil && (len(f.given.Certificates) > 0 || f.given.GetClientCertificate != nil)
}

// load returns the settings of a new connection. While a file cannot be used, as in the middle of a renewal, the
// settings keep its last good content, and the error tells why.
func (f *tlsFiles) load() (*tls.Config, error) {
	if f.given != nil {
		return f.given.Clone(), nil
	}
	f.mutex.Lock()
	defer f.mutex.Unlock()
	err := errors.Join(f.loadAuthorities(), f.loadIdentity())
	if f.config.ClientSessionCache == nil {
		f.config.ClientSessionCache = tls.NewLRUClientSessionCache(0)
	}
	return f.config.Clone(), err
}

func (f *tlsFiles) loadAuthorities() error {
	if !f.ca.isSet() {
		return nil
	}
	text, err := f.ca.read()
	if err != nil || text == f.caText && f.config.RootCAs != nil {
		return err
	}
	bundle, err := wholePEM(f.ca.String(), text)
	if err != nil {
		return err
	}
	pool := x509.NewCertPool()
	if !pool.AppendCertsFromPEM(bundle) {
		return fmt.Errorf("%s must have certificates in PEM form; a path belongs in CAFile", f.ca)
	}
	f.caText, f.config.RootCAs, f.config.ClientSessionCache = text, pool, nil
	return nil
}

func (f *tlsFiles) loadIdentity() error {
	if !f.cert.isSet() {
		return nil
	}
	cert, err := f.cert.read()
	if err != nil {
		return err
	}
	key, err := f.key.read()
	if err != nil || cert == f.certText && key == f.keyText && f.config.GetClientCertificate != nil {
		return err
	}
	certPEM, certErr := wholePEM(f.cert.String(), cert)
	keyPEM, keyErr := wholePEM(f.key.String(), key)
	if err := cmp.Or(certErr, keyErr); err != nil {
		return err
	}
	pair, err := tls.X509KeyPair(certPEM, keyPEM)
	if err != nil && (strings.Contains(key, "BEGIN ENCRYPTED") || strings.Contains(key, "4,ENCRYPTED")) {
		return fmt.Errorf("the key in %s is encrypted: decrypt it with openssl pkey", f.key)
	} else if err != nil {
		return fmt.Errorf("%s and %s must have a certificate and its unencrypted key: %w", f.cert, f.key, err)
	}
	f.config.GetClientCertificate = func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return &pair, nil }
	// A session keeps the identity with which it began, so the old ones must not be resumed.
	f.certText, f.keyText, f.config.ClientSessionCache = cert, key, nil
	return nil
}

// bearer returns the header for a token. Its error names the place of a wrong character, and never the token.
func bearer(token string) (string, *Error) {
	token = strings.TrimSpace(strings.TrimPrefix(token, "\ufeff"))
	for at, character := range token {
		if character < ' ' || character > '~' {
			return "", errorf(Misuse, "the bearer token must be one line of ASCII, but character %d is %U: "+
				"check BearerToken, TokenFile or TokenFunc", at+1, character)
		}
	}
	return "Bearer " + token, nil
}

// tokenFile returns a source that remembers its last token, so that a renewal needs no descriptor for it.
func tokenFile(path string, warnings *warnings) func(context.Context) (string, error) {
	var remembered atomic.Pointer[string]
	return func(context.Context) (string, error) {
		text, err := readText("TokenFile", path)
		if last := remembered.Load(); err == nil && strings.TrimSpace(text) != "" {
			remembered.Store(&text)
		} else if last != nil {
			warnings.warn("the last token stays in use", cmp.Or(err, fmt.Errorf("TokenFile %s is empty", path)))
			return *last, nil
		}
		return text, err
	}
}
