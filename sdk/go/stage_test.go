package tenure_test

import (
	"context"
	"errors"
	"log/slog"
	"reflect"
	"strings"
	"sync"
	"testing"
	"time"

	tenure "tenure.dev/sdk/go"
	"tenure.dev/sdk/go/tenuretest"
)

const patience = 30 * time.Second

var (
	// brief is for tests that wait for a renewal or an expiry. No test outlasts lasting.
	brief   = tenure.LeaseOptions{Duration: 3 * time.Second}
	lasting = tenure.LeaseOptions{Duration: time.Hour}
	errWork = errors.New("the work failed")
)

func check(err error) {
	if err != nil {
		panic(err)
	}
}

func must[T any](value T, err error) T {
	check(err)
	return value
}

func equal[T any](t *testing.T, got, want T) {
	t.Helper()
	if !reflect.DeepEqual(got, want) {
		t.Fatalf("got %v, want %v", got, want)
	}
}

func matches(t *testing.T, got, want error) {
	t.Helper()
	if !errors.Is(got, want) {
		t.Fatalf("got %v, want %v", got, want)
	}
}

func kindOf(err error) tenure.Kind {
	failure := &tenure.Error{}
	errors.As(err, &failure)
	return failure.Kind
}

func until(t *testing.T, what string, isTrue func() bool) {
	t.Helper()
	for deadline := time.Now().Add(patience); !isTrue(); time.Sleep(10 * time.Millisecond) {
		if time.Now().After(deadline) {
			t.Fatal("timed out waiting until", what)
		}
	}
}

func receive[T any](t *testing.T, channel <-chan T) T {
	t.Helper()
	select {
	case value := <-channel:
		return value
	case <-time.After(patience):
		t.Fatal("timed out waiting for a channel")
		panic("unreachable")
	}
}

func background(call func() error) <-chan error {
	result := make(chan error, 1)
	go func() { result <- call() }()
	return result
}

// logBuffer keeps the log of a client. If panics is set, it panics after each line.
type logBuffer struct {
	mutex  sync.Mutex
	text   strings.Builder
	panics bool
}

func (l *logBuffer) Write(line []byte) (int, error) {
	l.mutex.Lock()
	defer l.mutex.Unlock()
	if l.text.Write(line); l.panics {
		panic("the logger is broken")
	}
	return len(line), nil
}

func (l *logBuffer) count(text string) int {
	l.mutex.Lock()
	defer l.mutex.Unlock()
	return strings.Count(l.text.String(), text)
}

func (l *logBuffer) logger() *slog.Logger { return slog.New(slog.NewTextHandler(l, nil)) }

// stage has a server of its own, the client under test with its log, and another client.
type stage struct {
	*tenuretest.Server
	t             *testing.T
	client, other *tenure.Client
	log           *logBuffer
}

func newStage(t *testing.T) *stage {
	t.Parallel()
	s := &stage{Server: tenuretest.Start(t), t: t, log: &logBuffer{}}
	s.client, s.other = must(s.NewClient(tenure.Config{Logger: s.log.logger()})), s.Client()
	return s
}

// lease returns the lease "boss", or the zero value if it does not exist.
func (s *stage) lease() tenure.LeaseInfo {
	info, _ := s.other.Get(context.Background(), "boss")
	return info
}

func (s *stage) awaitWaiters(count int) {
	s.t.Helper()
	until(s.t, "the queue has the right length", func() bool { return s.lease().Waiters == count })
}

// turn is a term whose work returns what the test sends, even after its cancellation.
type turn struct {
	*tenure.Term
	ctx context.Context
	end chan<- error
}

type candidate struct {
	*tenure.Election
	turns    chan turn
	result   <-chan error
	shutDown context.CancelFunc
}

func campaign(t *testing.T, election *tenure.Election, options ...tenure.RunOption) *candidate {
	ctx, shutDown := context.WithCancel(t.Context())
	c := &candidate{Election: election, turns: make(chan turn, 16), shutDown: shutDown}
	c.result = background(func() error {
		return election.RunUntil(ctx, func(ctx context.Context, term *tenure.Term) error {
			end := make(chan error, 1)
			c.turns <- turn{term, ctx, end}
			select {
			case err := <-end:
				return err
			case <-t.Context().Done():
				return nil
			}
		}, options...)
	})
	return c
}

func (s *stage) campaign(lease tenure.LeaseOptions, options ...tenure.RunOption) *candidate {
	return campaign(s.t, s.client.Election("boss", lease), options...)
}

// awaitCancellation waits on a saved channel, so that only the supervisor can end the wait.
func (term turn) awaitCancellation(t *testing.T, cause error) {
	t.Helper()
	receive(t, term.ctx.Done())
	matches(t, context.Cause(term.ctx), cause)
}
