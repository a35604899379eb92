package tenure

import (
	"cmp"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
)

// tlsFiles has the files for TLS, which each new connection reads again. A path is empty if there is no such file.
type tlsFiles struct {
	ca, cert, key string
	// given replaces the files, unless it is nil.
	given *tls.Config
	// hasOwnIdentity is set if the certificate may come from memory.
	hasOwnIdentity bool

	mutex sync.Mutex
	// The texts are those from which config was made.
	caText, certText, keyText string
	config                    tls.Config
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
	if f.ca == "" {
		return nil
	}
	text, err := readText("CAFile", f.ca)
	if err != nil || text == f.caText && f.config.RootCAs != nil {
		return err
	}
	bundle, err := wholePEM("CAFile "+f.ca, text)
	if err != nil {
		return err
	}
	pool := x509.NewCertPool()
	if !pool.AppendCertsFromPEM(bundle) {
		return fmt.Errorf("CAFile %s must have certificates in PEM form", f.ca)
	}
	f.caText, f.config.RootCAs, f.config.ClientSessionCache = text, pool, nil
	return nil
}

func (f *tlsFiles) loadIdentity() error {
	if f.cert == "" {
		return nil
	}
	keyFile := cmp.Or(f.key, f.cert)
	cert, err := readText("CertFile", f.cert)
	if err != nil {
		return err
	}
	key, err := readText("KeyFile", keyFile)
	if err != nil || cert == f.certText && key == f.keyText && f.config.GetClientCertificate != nil {
		return err
	}
	certPEM, certErr := wholePEM("CertFile "+f.cert, cert)
	keyPEM, keyErr := wholePEM("KeyFile "+keyFile, key)
	if err := cmp.Or(certErr, keyErr); err != nil {
		return err
	}
	pair, err := tls.X509KeyPair(certPEM, keyPEM)
	if err != nil && (strings.Contains(key, "BEGIN ENCRYPTED") || strings.Contains(key, "4,ENCRYPTED")) {
		return fmt.Errorf("the key in %s is encrypted: decrypt it with openssl pkey", keyFile)
	} else if err != nil {
		return fmt.Errorf("CertFile %s and KeyFile %s must have a certificate and its key: %w", f.cert, keyFile, err)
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

// tokenFile remembers its last token, so that a renewal needs no descriptor for it.
type tokenFile struct {
	path     string
	warnings *warnings
	last     atomic.Pointer[string]
}

func (f *tokenFile) read() (string, error) {
	text, err := readText("TokenFile", f.path)
	last := f.last.Load()
	if err == nil && strings.TrimSpace(text) != "" {
		f.last.Store(&text)
	} else if last != nil {
		f.warnings.warn("the last token stays in use", cmp.Or(err, fmt.Errorf("TokenFile %s is empty", f.path)))
		return *last, nil
	}
	return text, err
}
