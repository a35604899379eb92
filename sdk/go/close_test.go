package tenure_test

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	tenure "tenure.dev/sdk/go"
)

type plainWork = func(context.Context) error

// callsWithWork has each call that runs a callback under the lease "boss".
var callsWithWork = map[string]func(context.Context, *tenure.Client, tenure.LeaseOptions, plainWork) error{
	"RunUntil": func(ctx context.Context, client *tenure.Client, options tenure.LeaseOptions, work plainWork) error {
		election := client.Election("boss", options)
		return election.RunUntil(ctx, func(ctx context.Context, _ *tenure.Term) error { return work(ctx) })
	},
	"RunOnce": func(ctx context.Context, client *tenure.Client, options tenure.LeaseOptions, work plainWork) error {
		_, err := client.RunOnce(ctx, "boss", time.Unix(1, 0), tenure.OnceOptions{LeaseOptions: options},
			func(ctx context.Context, _ *tenure.Lease) error { return work(ctx) })
		return err
	},
}

func TestCloseReleasesOnlyAfterTheWorkHasReturned(t *testing.T) {
	for name, call := range callsWithWork {
		t.Run(name, func(t *testing.T) {
			s := newStage(t)
			must(s.client.Acquire(t.Context(), "plain", lasting))
			begun, endStep, options := make(chan context.Context, 1), make(chan struct{}), lasting
			options.StopBefore = patience
			result := background(func() error {
				return call(t.Context(), s.client, options, func(ctx context.Context) error {
					begun <- ctx
					<-endStep
					return ctx.Err()
				})
			})
			cancelled := receive(t, begun).Done()
			closed := background(s.client.Close)
			receive(t, cancelled)
			until(t, "the plain lease is free", func() bool {
				return must(s.other.Get(t.Context(), "plain")).State == "FREE"
			})
			time.Sleep(200 * time.Millisecond)
			equal(t, []any{s.lease().State, len(closed)}, []any{"HELD", 0})
			close(endStep)
			check(receive(t, closed))
			equal(t, []any{s.lease().State, s.log.count("\n")}, []any{"FREE", 0})
			equal(t, receive(t, result) == nil, name == "RunUntil")
		})
	}
}

func TestWorkThatClosesItsClientLetsTheLeaseExpire(t *testing.T) {
	for name, call := range callsWithWork {
		t.Run(name, func(t *testing.T) {
			s := newStage(t)
			err := call(t.Context(), s.client, brief, func(context.Context) error {
				return errors.Join(s.client.Close(), errWork)
			})
			equal(t, err == nil, name == "RunUntil")
			check(s.client.Close())
			until(t, "the lease has expired", func() bool { return s.lease().State == "EXPIRED" })
			equal(t, s.log.count("its lease will expire"), 1)
		})
	}
}

func TestCloseDoesNotCompleteARunThatItHasCutShort(t *testing.T) {
	s := newStage(t)
	err := callsWithWork["RunOnce"](t.Context(), s.client, lasting, func(ctx context.Context) error {
		go s.client.Close()
		<-ctx.Done()
		return nil
	})
	matches(t, err, tenure.ErrLost)
	equal(t, callsWithWork["RunOnce"](t.Context(), s.other, lasting, func(context.Context) error { return errWork }),
		errWork)
}

func TestALossDoesNotLookLikeAShutdown(t *testing.T) {
	s := newStage(t)
	ctx, shutDown := context.WithCancel(t.Context())
	defer shutDown()
	for _, isShutdown := range []bool{false, true} {
		err := callsWithWork["RunOnce"](ctx, s.client, brief, func(ctx context.Context) error {
			must(s.Revoke(ctx, "boss"))
			if receive(t, ctx.Done()); isShutdown {
				shutDown()
			}
			return fmt.Errorf("%w: %w", errWork, ctx.Err())
		})
		equal(t,
			[]bool{errors.Is(err, tenure.ErrLost), errors.Is(err, errWork), errors.Is(err, context.Canceled)},
			[]bool{true, true, isShutdown})
	}
}

func TestEveryLossIsLoggedOnce(t *testing.T) {
	s := newStage(t)
	line := func(lease *tenure.Lease) string {
		return fmt.Sprintf(`the lease was lost" lease=%s token=%d reason=`, lease.Name(), lease.Token())
	}
	var lost []*tenure.Lease
	// Only their releases reveal the losses of the lasting leases.
	leases := map[string]tenure.LeaseOptions{"a": brief, "b": brief, "free": lasting, "taken": lasting}
	for name, options := range leases {
		lease := must(s.client.Acquire(t.Context(), name, options))
		must(s.Revoke(t.Context(), name))
		if lost = append(lost, lease); options.Duration == brief.Duration {
			until(t, "the loss is logged", func() bool { return s.log.count(line(lease)+"REVOKED") > 0 })
		}
	}
	must(s.other.Acquire(t.Context(), "taken", lasting))
	for _, lease := range append(lost, must(s.client.Acquire(t.Context(), "kept", lasting))) {
		equal(t, errors.Is(lease.Release(t.Context()), tenure.ErrLost), lease.Name() != "kept")
		check(lease.Release(t.Context()))
	}
	check(s.client.Close())
	for _, lease := range lost {
		equal(t, s.log.count(line(lease)), 1)
	}
	equal(t, s.log.count("\n"), len(lost))
}

func TestAFailedReleaseDoesNotHideALoss(t *testing.T) {
	s := newStage(t)
	client := must(s.NewClient(tenure.Config{Logger: s.log.logger(), Timeout: time.Hour}))
	lease := must(client.Acquire(t.Context(), "boss", brief))
	s.Pause()
	receive(t, lease.Lost())
	matches(t, receive(t, background(func() error { return lease.Release(context.Background()) })), tenure.ErrLost)
	matches(t, lease.Err(), tenure.ErrLost)
	until(t, "the failure is logged", func() bool { return s.log.count("the release failed") == 1 })
}
