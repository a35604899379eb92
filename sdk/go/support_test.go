package tenure

import (
	"io"
	"iter"
	"net/http"
	"os"
	"reflect"
	"strings"
	"testing"
	"time"
)

// long is a hold that no test outlasts.
var long = LeaseOptions{Duration: time.Minute}

func check(err error) {
	if err != nil {
		panic(err)
	}
}

func must[T any](value T, err error) T {
	check(err)
	return value
}

func failure[T any](_ T, err error) error { return err }

func equal[T any](t *testing.T, got, want T) {
	t.Helper()
	if !reflect.DeepEqual(got, want) {
		t.Fatalf("got %v, want %v", got, want)
	}
}

func needReplicas(t *testing.T) {
	if os.Getenv("TEST_FAULTS_URL") == "" {
		t.Fatal("This test needs replicas: run ./test.sh.")
	}
}

func connect(t *testing.T, urls ...string) *Client {
	needReplicas(t)
	client := must(New(Config{URLs: urls, Timeout: 30 * time.Second}))
	t.Cleanup(func() { check(client.Close()) })
	return beginAt(client, urls...)
}

// beginAt makes the first of the URLs the first to be tried, and the home, whatever the client's random order.
func beginAt(client *Client, urls ...string) *Client {
	for _, e := range client.transport.list() {
		if len(urls) > 0 && e.url == urls[0] {
			client.transport.reorder(func() { client.transport.inUse, e.rank = e, 0 })
		}
	}
	return client
}

// fault calls a method of Faults in sdk-tests/replicas.py.
func fault(t *testing.T, name string) []string {
	needReplicas(t)
	response := must(http.Get(os.Getenv("TEST_FAULTS_URL") + "/" + name))
	defer response.Body.Close()
	return strings.Split(string(must(io.ReadAll(response.Body))), ",")
}

// enqueue returns once a new waiter has this position.
func enqueue(t *testing.T, client *Client, name string, position int) <-chan *Lease {
	positions, granted, options := make(chan int, 16), make(chan *Lease, 1), long
	options.OnQueued = func(position int) { positions <- position }
	go func() {
		lease, _ := client.Acquire(t.Context(), name, options)
		close(positions)
		granted <- lease
	}()
	equal(t, <-positions, position)
	return granted
}

func pull[T any](t *testing.T, sequence iter.Seq2[T, error]) func() T {
	next, stop := iter.Pull2(sequence)
	t.Cleanup(stop)
	return func() T {
		value, err, _ := next()
		return must(value, err)
	}
}
