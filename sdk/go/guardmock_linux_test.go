package tenure

import (
	"bufio"
	"encoding/json"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"
)

const guardAccepts = `{"guarded":true}` + "\n"

func eventually(t *testing.T, isTrue func() bool) {
	t.Helper()
	for deadline := time.Now().Add(45 * time.Second); !isTrue(); time.Sleep(5 * time.Millisecond) {
		if time.Now().After(deadline) {
			t.Fatal("the condition has not come true")
		}
	}
}

// recorded is a list that goroutines share.
type recorded[T any] struct {
	mutex sync.Mutex
	items []T
}

func (r *recorded[T]) add(item T) {
	r.mutex.Lock()
	defer r.mutex.Unlock()
	r.items = append(r.items, item)
}

func (r *recorded[T]) all() []T {
	r.mutex.Lock()
	defer r.mutex.Unlock()
	return slices.Clone(r.items)
}

// guardLog keeps the warnings about the guard.
type guardLog struct{ recorded[string] }

func (l *guardLog) Write(line []byte) (int, error) {
	if strings.Contains(string(line), guardConsequence) {
		l.add(string(line))
	}
	return len(line), nil
}

// mockGuard records what the SDK tells `tenure guard`. It is frozen until serve is called.
type mockGuard struct {
	listener net.Listener
	lines    recorded[object]
	conns    recorded[net.Conn]
	ended    recorded[net.Conn]
}

// guardPath returns a new path that is short enough for a socket.
func guardPath(t *testing.T) string {
	dir := must(os.MkdirTemp("", "guard"))
	t.Cleanup(func() { check(os.RemoveAll(dir)) })
	return filepath.Join(dir, "guard.sock")
}

// guardedClient returns a client with a namespace of its own.
func guardedClient(t *testing.T, path string, urls ...string) (*Client, *guardLog) {
	needReplicas(t)
	log := &guardLog{}
	logger := slog.New(slog.NewTextHandler(log, nil))
	client := must(New(Config{URLs: urls, Namespace: strings.ToLower(t.Name()[4:min(len(t.Name()), 60)]), Logger: logger}))
	// Parallel tests cannot set the variable.
	client.guard = guardAt(path)
	t.Cleanup(func() { _ = client.Close() })
	return client, log
}

func listenAsGuard(t *testing.T, path string) *mockGuard {
	m := &mockGuard{listener: must(net.Listen("unix", path))}
	t.Cleanup(m.close)
	return m
}

func (m *mockGuard) serve(answer string) *mockGuard {
	go func() {
		for conn, err := m.listener.Accept(); err == nil; conn, err = m.listener.Accept() {
			m.conns.add(conn)
			go func() {
				defer m.ended.add(conn)
				_, _ = conn.Write([]byte(answer))
				for lines := bufio.NewScanner(conn); lines.Scan(); {
					if line := (object{}); json.Unmarshal(lines.Bytes(), &line) == nil {
						m.lines.add(line)
					}
				}
			}()
		}
	}()
	return m
}

func (m *mockGuard) close() {
	_ = m.listener.Close()
	for _, conn := range m.conns.all() {
		_ = conn.Close()
	}
}

// values returns this field of all lines that have it.
func (m *mockGuard) values(field string) (values []string) {
	for _, line := range m.lines.all() {
		if value, ok := line[field].(string); ok {
			values = append(values, value)
		}
	}
	return values
}

// awaitDrops waits until this many requests have been added and dropped, each once.
func (m *mockGuard) awaitDrops(t *testing.T, count int) {
	t.Helper()
	eventually(t, func() bool { return len(m.values("drop")) >= count })
	equal(t, len(m.values("add")), count)
	equal(t, slices.Sorted(slices.Values(m.values("drop"))), slices.Sorted(slices.Values(m.values("add"))))
}
