package tenure

import (
	"cmp"
	"context"
	"log/slog"
	"slices"
	"time"
)

// Config has the settings of a client. Its zero value reaches `tenured dev`.
type Config struct {
	// URLs are the HTTP addresses of the replicas. The default is TENURE_URLS, separated by commas. Their order does
	// not matter: clients spread over the nearest replicas. A host name stands for all its addresses.
	URLs []string
	// Discovery lets the client also use the replicas that the cluster advertises.
	Discovery bool
	// Namespace is the namespace of all calls. The default is "default".
	Namespace string
	// Timeout is the time for which a call is repeated while no replica serves it. The default is 10 s.
	Timeout time.Duration
	// CAFile has the certificates of the cluster's authority. The default is TENURE_CA, or else those of the system.
	CAFile string
	// CertFile and KeyFile identify the caller. The defaults are TENURE_CERT and TENURE_KEY. Without a KeyFile, the
	// key is in CertFile. Each new connection reads them and CAFile again.
	CertFile, KeyFile string
	// BearerToken identifies the caller, and comes before TokenFile.
	BearerToken string
	// TokenFile has a bearer token, and is read for each request. The last token counts while the file cannot be read
	// or is empty. The default is TENURE_TOKEN_FILE.
	TokenFile string
	// Logger gets the warnings about trouble that no call returns yet. The default is that of log/slog.
	Logger *slog.Logger
	// NoStandbyConnection turns off the idle connection to a second replica, with which a client that holds a lease
	// fails over without a TLS handshake. A client keeps one only if it reaches the replicas directly, over TLS.
	NoStandbyConnection bool
}

func (c Config) transport(credentials Credentials) (*transport, error) {
	if c.Timeout != 0 && c.Timeout < time.Millisecond {
		return nil, errorf(Misuse, "Timeout is %v, but must be 1ms or more, as 10*time.Second is", c.Timeout)
	}
	if err := credentials.checkConflicts(c); err != nil {
		return nil, err
	}
	c = credentials.addEnvironment(c)
	t := &transport{
		timeout:  cmp.Or(c.Timeout, 10*time.Second),
		warnings: warnings{logger: c.Logger, last: map[string]time.Duration{}},
	}
	if credentials.configure(&t.files, c); c.CertFile == "" && c.KeyFile != "" {
		return nil, errorf(Misuse, "KeyFile needs its certificate: set CertFile or TENURE_CERT")
	} else if _, err := t.files.load(); err != nil {
		return nil, errorf(Misuse, "%w", err)
	}
	if credentials.TokenFunc != nil {
		t.tokenSource = &tokenSource{call: credentials.TokenFunc, timeout: t.timeout, warnings: &t.warnings}
		t.token = t.tokenSource.get
	} else if c.BearerToken != "" {
		t.token = func(context.Context) (string, error) { return c.BearerToken, nil }
	} else if c.TokenFile != "" {
		t.token = tokenFile(c.TokenFile, &t.warnings)
		if _, err := t.token(context.Background()); err != nil {
			return nil, errorf(Misuse, "%w", err)
		}
	}
	hasCredentials := t.token != nil || t.files.ca.isSet() || t.files.cert.isSet() || t.files.given != nil
	urls, err := c.urls(hasCredentials, &t.warnings)
	if err != nil {
		return nil, err
	}
	for _, address := range urls {
		t.endpoints = append(t.endpoints, newEndpoint(address))
	}
	slices.SortFunc(t.endpoints, byRank)
	t.pool.current = t.current
	t.searchDue = now() + firstSearch.pick()
	return t, nil
}
