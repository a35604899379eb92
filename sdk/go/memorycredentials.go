package tenure

import (
	"bytes"
	"cmp"
	"context"
	"crypto/tls"
	"os"
)

// Credentials has credentials from memory, for [NewWithCredentials]. Each replaces the matching environment variable.
// A fixed token is BearerToken of [Config].
type Credentials struct {
	// CA has the certificates of the cluster's authority, in PEM form.
	CA []byte
	// Cert and Key identify the caller, in PEM form. Without a Key, the key is in Cert.
	Cert, Key []byte
	// TLS has all TLS settings, and excludes all other certificates. The client uses a copy. The default ServerName is
	// the host of each URL, and NextProtos is ignored.
	TLS *tls.Config
	// TokenFunc returns a bearer token. It is called in the background, one call at a time, when the last result is
	// older than 5 s or was rejected. While it is slow or fails, the last token stays in use. Its context ends after
	// the Timeout of the client.
	TokenFunc func(context.Context) (string, error)
	// IgnoreEnvironment ignores TENURE_CA, TENURE_CERT, TENURE_KEY, TENURE_TOKEN_FILE and TENURE_GUARD.
	IgnoreEnvironment bool
}

func (m Credentials) checkConflicts(c Config) error {
	hasFiles := c.CAFile != "" || c.CertFile != "" || c.KeyFile != ""
	switch {
	case m.TLS != nil && (hasFiles || m.CA != nil || m.Cert != nil || m.Key != nil):
		return errorf(Misuse, "Credentials.TLS excludes CA, Cert, Key and their files: put the certificates into it")
	case m.CA != nil && c.CAFile != "":
		return errorf(Misuse, "Credentials.CA and CAFile are both set: leave one out")
	case m.Cert != nil && (c.CertFile != "" || c.KeyFile != ""):
		return errorf(Misuse, "Credentials.Cert excludes CertFile and KeyFile: use either memory or files")
	case m.Key != nil && m.Cert == nil:
		return errorf(Misuse, "Credentials.Key needs its certificate: set Credentials.Cert")
	case m.TokenFunc != nil && (c.BearerToken != "" || c.TokenFile != ""):
		return errorf(Misuse, "Credentials.TokenFunc excludes BearerToken and TokenFile: set only one")
	}
	return nil
}

// addEnvironment returns the config with the files that the environment names and that no setting replaces.
func (m Credentials) addEnvironment(c Config) Config {
	if m.IgnoreEnvironment {
		return c
	}
	if m.TLS == nil && m.CA == nil {
		c.CAFile = cmp.Or(c.CAFile, os.Getenv("TENURE_CA"))
	}
	if m.TLS == nil && m.Cert == nil {
		c.CertFile = cmp.Or(c.CertFile, os.Getenv("TENURE_CERT"))
		c.KeyFile = cmp.Or(c.KeyFile, os.Getenv("TENURE_KEY"))
	}
	c.TokenFile = cmp.Or(c.TokenFile, os.Getenv("TENURE_TOKEN_FILE"))
	return c
}

// configure sets the sources of a new client's certificates.
func (m Credentials) configure(f *tlsFiles, c Config) {
	f.ca, f.cert = pemSource{"CAFile", c.CAFile, nil}, pemSource{"CertFile", c.CertFile, nil}
	f.key = pemSource{"KeyFile", cmp.Or(c.KeyFile, c.CertFile), nil}
	if m.TLS != nil {
		f.given = m.TLS.Clone()
		// The client speaks only HTTP/1.1.
		f.given.NextProtos = nil
	}
	if m.CA != nil {
		f.ca = pemSource{"Credentials.CA", "", bytes.Clone(m.CA)}
	}
	if m.Cert != nil {
		f.cert = pemSource{"Credentials.Cert", "", bytes.Clone(m.Cert)}
		if f.key = f.cert; m.Key != nil {
			f.key = pemSource{"Credentials.Key", "", bytes.Clone(m.Key)}
		}
	}
}
