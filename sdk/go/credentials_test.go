package tenure_test

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"os"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	tenure "tenure.dev/sdk/go"
)

func secret(name string) []byte { return must(os.ReadFile(os.Getenv("TEST_SECRETS") + "/" + name)) }

func secureClient(t *testing.T, config tenure.Config, credentials tenure.Credentials) *tenure.Client {
	config.URLs = strings.Split(os.Getenv("TEST_SECURE_URLS"), ",")
	client := must(tenure.NewWithCredentials(config, credentials))
	t.Cleanup(func() { client.Close() })
	return client
}

func TestCredentialsFromMemoryBeatTheEnvironment(t *testing.T) {
	for _, name := range []string{"TENURE_CA", "TENURE_CERT", "TENURE_KEY"} {
		t.Setenv(name, t.TempDir()+"/missing")
	}
	ca, cert, key := secret("ca.pem"), secret("user-alice.pem"), secret("user-alice.key")
	own := &tls.Config{RootCAs: x509.NewCertPool(), NextProtos: []string{"h2"}}
	own.RootCAs.AppendCertsFromPEM(ca)
	own.Certificates = []tls.Certificate{must(tls.X509KeyPair(cert, key))}
	token := func(context.Context) (string, error) { return string(secret("token")), nil }
	for _, credentials := range []tenure.Credentials{
		{CA: ca, Cert: cert, Key: key}, {CA: ca, Cert: append(cert, key...)}, {TLS: own},
		{CA: ca, TokenFunc: token, IgnoreEnvironment: true},
	} {
		lease := must(secureClient(t, tenure.Config{}, credentials).TryAcquire(t.Context(), "memory", lasting))
		equal(t, lease.Release(t.Context()), nil)
	}
}

func TestWrongOrConflictingCredentialsAreRejected(t *testing.T) {
	ca, key := secret("ca.pem"), secret("user-alice.key")
	token := func(context.Context) (string, error) { return "", nil }
	for words, settings := range map[string]struct {
		tenure.Config
		tenure.Credentials
	}{
		"CAFile are both":     {tenure.Config{CAFile: "a"}, tenure.Credentials{CA: ca}},
		"excludes CertFile":   {tenure.Config{KeyFile: "a"}, tenure.Credentials{Cert: ca}},
		"excludes Bearer":     {tenure.Config{TokenFile: "a"}, tenure.Credentials{TokenFunc: token}},
		"TLS excludes":        {Credentials: tenure.Credentials{TLS: &tls.Config{}, CA: ca}},
		"its certificate":     {Credentials: tenure.Credentials{Key: key}},
		"PEM form":            {Credentials: tenure.Credentials{CA: []byte{}}},
		"its unencrypted key": {Credentials: tenure.Credentials{Cert: ca, Key: key}},
		"need TLS":            {Credentials: tenure.Credentials{TokenFunc: token}},
	} {
		_, err := tenure.NewWithCredentials(settings.Config, settings.Credentials)
		equal(t, []any{words, kindOf(err), strings.Contains(err.Error(), words)}, []any{words, tenure.Misuse, true})
	}
}

func TestATokenFunctionIsCalledAgainAndCannotEndRenewals(t *testing.T) {
	t.Parallel()
	var calls atomic.Int32
	log := &logBuffer{}
	token := func(context.Context) (string, error) {
		switch calls.Add(1) {
		case 1:
			panic("in TokenFunc")
		case 2:
			return "expired", nil
		case 3:
			return string(secret("token")), nil
		}
		<-t.Context().Done()
		return "", errWork
	}
	credentials := tenure.Credentials{CA: secret("ca.pem"), TokenFunc: token}
	client := secureClient(t, tenure.Config{Logger: log.logger()}, credentials)
	lease := must(client.TryAcquire(t.Context(), "token-function", brief))
	until(t, "the function hangs", func() bool { return calls.Load() == 4 })
	time.Sleep(brief.Duration)
	equal(t, []any{lease.Err(), calls.Load()}, []any{nil, int32(4)})
	equal(t, log.count(strings.TrimSpace(string(secret("token")))), 0)
}

func TestCandidatesSurviveATokenThatIsReplacedLate(t *testing.T) {
	t.Parallel()
	file, log := t.TempDir()+"/token", &logBuffer{}
	write := func(token []byte) { check(os.WriteFile(file, token, 0o600)) }
	write([]byte("wrong"))
	credentials := tenure.Credentials{CA: secret("ca.pem")}
	client := secureClient(t, tenure.Config{TokenFile: file, Logger: log.logger()}, credentials)
	election := client.Election("rotation", brief)
	equal(t, kindOf(receive(t, campaign(t, election).result)), tenure.Refused)

	write(secret("token"))
	heartbeat := must(client.Heartbeat("rotation", tenure.HeartbeatOptions{Duration: brief.Duration}))
	awaitHeartbeat(t, heartbeat, tenure.HeartbeatBeating)
	c := campaign(t, election)
	term := receive(t, c.turns)

	write([]byte("wrong"))
	term.awaitCancellation(t, tenure.ErrLost)
	term.end <- nil
	until(t, "all are rejected", func() bool {
		return kindOf(c.Status().LastError) == tenure.Refused && heartbeat.Status().State == tenure.HeartbeatWaiting
	})
	write(secret("token"))
	receive(t, c.turns)
	awaitHeartbeat(t, heartbeat, tenure.HeartbeatBeating)
	equal(t, log.count("cannot campaign") > 0, true)
}
