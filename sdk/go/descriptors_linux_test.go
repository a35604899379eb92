package tenure

import (
	"context"
	"log/slog"
	"os"
	"strings"
	"syscall"
	"testing"
	"time"
)

func TestRenewalsGoOnWhileWaitersLackDescriptors(t *testing.T) {
	needReplicas(t)
	dir, options := os.Getenv("TEST_SECRETS")+"/", LeaseOptions{Duration: 5 * time.Second}
	client := must(New(Config{
		URLs: strings.Split(os.Getenv("TEST_SECURE_URLS"), ","), CAFile: dir + "ca.pem", TokenFile: dir + "token",
		Logger: slog.New(slog.DiscardHandler),
	}))
	defer client.Close()
	lease := must(client.TryAcquire(t.Context(), "descriptors", options))
	var limit syscall.Rlimit
	check(syscall.Getrlimit(syscall.RLIMIT_NOFILE, &limit))
	check(syscall.Setrlimit(syscall.RLIMIT_NOFILE, &syscall.Rlimit{Max: limit.Max}))
	defer func() { check(syscall.Setrlimit(syscall.RLIMIT_NOFILE, &limit)) }()
	ctx, cancel := context.WithTimeout(t.Context(), options.Duration)
	defer cancel()
	equal(t, failure(client.Acquire(ctx, "descriptors", long)), context.DeadlineExceeded)
	equal(t, lease.Err(), nil)
}
