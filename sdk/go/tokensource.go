package tenure

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"time"
)

// tokenRefreshInterval is the time for which a token is used before its function is called again.
const tokenRefreshInterval = 5 * time.Second

// tokenSource caches the result of a TokenFunc. Once it has a token, no renewal waits for the function.
type tokenSource struct {
	call     func(context.Context) (string, error)
	timeout  time.Duration
	warnings *warnings

	mutex sync.Mutex
	// token is the last good result, and err is the failure of the last call, which ended at calledAt.
	token    string
	err      error
	calledAt time.Duration
	// pending is closed at the end of the running call. It is nil if none is running.
	pending chan struct{}
}

func (s *tokenSource) last() (token string, calledAt time.Duration, err error) {
	s.mutex.Lock()
	defer s.mutex.Unlock()
	return s.token, s.calledAt, s.err
}

// get returns the last good token. It waits only if there is none.
func (s *tokenSource) get(ctx context.Context) (string, error) {
	if token, calledAt, _ := s.last(); token != "" {
		if now()-calledAt >= tokenRefreshInterval {
			s.refresh()
		}
		return token, nil
	}
	if !await(ctx, s.refresh(), noTime) {
		return "", errors.New("TokenFunc did not return in time")
	}
	token, _, err := s.last()
	if token == "" {
		return "", err
	}
	return token, nil
}

// refresh calls the function in the background, unless a call is running. The channel is closed at the end of the call.
func (s *tokenSource) refresh() <-chan struct{} {
	s.mutex.Lock()
	defer s.mutex.Unlock()
	if s.pending == nil {
		s.pending = make(chan struct{})
		go s.fetch()
	}
	return s.pending
}

// awaitRefresh waits for the running call, and tells whether the last call has succeeded by the deadline.
func (s *tokenSource) awaitRefresh(ctx context.Context, deadline time.Duration) bool {
	s.mutex.Lock()
	pending := s.pending
	s.mutex.Unlock()
	if pending != nil && !await(ctx, pending, deadline-now()) {
		return false
	}
	_, _, err := s.last()
	return err == nil
}

func (s *tokenSource) fetch() {
	ctx, cancel := context.WithTimeout(context.Background(), s.timeout)
	defer cancel()
	var token string
	err := (<-goGuarded(func() (err error) {
		if token, err = s.call(ctx); err != nil {
			return err
		} else if strings.TrimSpace(token) == "" {
			return errors.New("the token is empty")
		} else if _, failure := bearer(token); failure != nil {
			return failure
		}
		return nil
	})).err
	s.mutex.Lock()
	if s.err, s.calledAt = nil, now(); err == nil {
		s.token = token
	} else {
		s.err = fmt.Errorf("TokenFunc failed: %w", err)
	}
	close(s.pending)
	s.pending = nil
	hasToken, err := s.token != "", s.err
	s.mutex.Unlock()
	if hasToken && err != nil {
		s.warnings.warn("the last token stays in use", err)
	}
}
