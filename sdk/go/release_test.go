package tenure

import (
	"context"
	"log/slog"
	"net/url"
	"os"
	"strings"
	"testing"
	"time"
)

func TestAReleaseWithTheContextOfItsOwnHoldReleases(t *testing.T) {
	client := connect(t)
	lease := must(client.TryAcquire(t.Context(), "own", long))
	check(lease.Release(lease.Context()))
	equal(t, must(client.Get(t.Context(), "own")).State, "FREE")
	options := OnceOptions{LeaseOptions: long}
	_, _ = client.RunOnce(t.Context(), "own", time.Unix(1, 0), options, func(ctx context.Context, lease *Lease) error {
		equal(t, lease.Release(ctx), nil)
		return nil
	})
}

func TestAReleaseOutlastsADeadlineThatEndsTheCall(t *testing.T) {
	client := connect(t)
	lease := must(client.TryAcquire(t.Context(), "outlast", long))
	silent := newEndpoint(*must(url.Parse(os.Getenv("TEST_SILENT_URL"))))
	client.transport.endpoints = append([]*endpoint{silent}, client.transport.endpoints...)
	ctx, cancel := context.WithTimeout(t.Context(), 500*time.Millisecond)
	defer cancel()
	equal(t, lease.Release(ctx), context.DeadlineExceeded)
	check(client.Close())
	equal(t, must(connect(t).Get(t.Context(), "outlast")).State, "FREE")
}

func TestAHolderIsToldWhenAnotherGoroutineReleases(t *testing.T) {
	lease, released := must(connect(t).TryAcquire(t.Context(), "shared", long)), make(chan error)
	go func() { released <- lease.Release(t.Context()) }()
	<-lease.Lost()
	equal(t, []any{lease.Err().(*LostError).Reason, <-released}, []any{"RELEASED", nil})
}

func TestADeadlineThatEndsFirstStaysTheErrorAndTheCauseIsLogged(t *testing.T) {
	needReplicas(t)
	var log strings.Builder
	plain := strings.Split(strings.ReplaceAll(os.Getenv("TEST_SECURE_URLS"), "https", "http"), ",")
	// The silent endpoint takes the rest of the deadline, so the call must meet a wrong port before it.
	urls := append(plain, os.Getenv("TEST_SILENT_URL"))
	client := beginAt(must(New(Config{URLs: urls, Logger: slog.New(slog.NewTextHandler(&log, nil))})), urls...)
	defer client.Close()
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Second)
	defer cancel()
	equal(t, failure(client.Get(ctx, "a")), context.DeadlineExceeded)
	if !strings.Contains(log.String(), needsTLS) {
		t.Fatalf("the log does not name the cause: %s", &log)
	}
}
