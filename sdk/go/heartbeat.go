package tenure

import (
	"cmp"
	"context"
	"errors"
	"iter"
	"log/slog"
	"maps"
	"math/rand/v2"
	"os"
	"slices"
	"strings"
	"sync"
	"time"
)

// NodesNamespace is the default namespace of heartbeats and node lists. Every lease in it counts as a node.
const NodesNamespace = "nodes"

const (
	defaultHeartbeatDuration = 40 * time.Second
	heartbeatJitter          = 0.04
)

// errKeepLease is the cause with which a heartbeat stops without a release.
var errKeepLease = errors.New("tenure: the heartbeat has stopped, and keeps its lease")

// HeartbeatOptions has the settings of a heartbeat. Its zero value has the defaults of the kubelet.
type HeartbeatOptions struct {
	// Namespace is [NodesNamespace] by default, whatever the namespace of the client.
	Namespace string
	// Holder is the name of the node by default, so that a restarted process gets its lease back at once.
	Holder string
	// Duration is how long the node counts as alive after its last heartbeat. The default is 40 s.
	Duration time.Duration
	// RenewEvery is the time between heartbeats, which varies by 4 %. The default is a quarter of Duration. More than a
	// third counts as a third.
	RenewEvery time.Duration
	// Data is what others see, such as an address. It has at most 4 KiB.
	Data []byte
	// Labels apply only if the heartbeat creates the lease.
	Labels map[string]string
	// Retention is how long the cluster remembers the node once it is gone. It applies only if the heartbeat creates
	// the lease. The default is 1 h.
	Retention time.Duration
	// Unguarded does not register with the guard that TENURE_GUARD names, which ends the lease if this process dies.
	// Set it if the lease protects something that outlives this process, such as a child process or an address.
	Unguarded bool
}

// HeartbeatState tells whether a node counts as alive.
type HeartbeatState string

const (
	// HeartbeatWaiting means that no replica has granted the lease yet, or that another process has the name.
	HeartbeatWaiting HeartbeatState = "waiting"
	// HeartbeatBeating means that the node counts as alive.
	HeartbeatBeating HeartbeatState = "beating"
	// HeartbeatLost means that the node counts as gone, or soon will. The heartbeat tries to come back.
	HeartbeatLost HeartbeatState = "lost"
	// HeartbeatStopped is final: the heartbeat was stopped, the client is closed, or the settings are wrong.
	HeartbeatStopped HeartbeatState = "stopped"
)

// HeartbeatStatus is a snapshot of a heartbeat.
type HeartbeatStatus struct {
	State HeartbeatState
	// Token is the fencing token while it is beating. Each loss brings a new one.
	Token uint64
	// Holder is the holder for which it is waiting, if that is known.
	Holder string
	// Err is the last error while it is waiting, the [*LostError] after a loss, or the error that has stopped it.
	Err error
}

// Heartbeat renews the lease of a node in the background, and acquires it again after a loss. If another process takes
// the name over, it waits until that process is gone.
type Heartbeat struct {
	client *Client
	node   string
	stop   context.CancelCauseFunc
	// stopped is closed at the end. stopErr is set before.
	stopped chan struct{}
	stopErr error

	mutex  sync.Mutex
	status HeartbeatStatus
	// lease is nil unless the status is HeartbeatBeating.
	lease *Lease
	// changed is closed and replaced at each change of the status.
	changed chan struct{}
}

// Heartbeat starts the heartbeat of a node, by which others see that it is alive. An empty name means the name of this
// host. It does not wait for the cluster, and fails only with [Misuse] or [ErrClosed].
func (c *Client) Heartbeat(node string, options HeartbeatOptions) (*Heartbeat, error) {
	if node == "" {
		host, _ := os.Hostname()
		node = cmp.Or(strings.ToLower(host), "localhost")
	}
	request, err := options.request(node)
	if err != nil {
		return nil, err
	} else if c.open.Err() != nil {
		return nil, ErrClosed
	}
	ctx, stop := context.WithCancelCause(context.Background())
	h := &Heartbeat{
		client: c, node: node, stop: stop, stopped: make(chan struct{}),
		status: HeartbeatStatus{State: HeartbeatWaiting}, changed: make(chan struct{}),
	}
	go func() {
		defer close(h.stopped)
		h.stopErr = h.run(ctx, request)
	}()
	return h, nil
}

func (o HeartbeatOptions) request(node string) (wish, error) {
	if o.RenewEvery != 0 && o.RenewEvery < time.Millisecond {
		return wish{}, errorf(Misuse, "RenewEvery is %v, but must be 1ms or more, as 10*time.Second is", o.RenewEvery)
	} else if o.Retention != 0 && o.Retention < time.Millisecond {
		return wish{}, errorf(Misuse, "Retention is %v, but must be 1ms or more, as time.Hour is", o.Retention)
	}
	options, err := LeaseOptions{
		Holder: cmp.Or(o.Holder, node), Duration: cmp.Or(o.Duration, defaultHeartbeatDuration),
		Data: slices.Clone(o.Data), Labels: maps.Clone(o.Labels), Reclaim: true, Unguarded: o.Unguarded,
	}.complete()
	// A heartbeat protects no work, so it needs almost no time to stop.
	options.StopBefore = min(options.Duration/20, 250*time.Millisecond)
	return wish{
		LeaseOptions: options, namespace: cmp.Or(o.Namespace, NodesNamespace), retention: o.Retention,
		renewEvery: cmp.Or(o.RenewEvery, options.Duration/4), jitter: heartbeatJitter, isHeartbeat: true,
	}, err
}

// Status returns the present status. It reads the clock, so an expired lease is never shown as beating.
func (h *Heartbeat) Status() HeartbeatStatus {
	status, _ := h.snapshot()
	return status
}

// Statuses yields the present status, and then each new one, until the heartbeat has stopped or ctx ends. Quick changes
// may come as one.
func (h *Heartbeat) Statuses(ctx context.Context) iter.Seq[HeartbeatStatus] {
	return func(yield func(HeartbeatStatus) bool) {
		for last := (HeartbeatStatus{}); ctx.Err() == nil; {
			status, changed := h.snapshot()
			if status != last && !yield(status) || status.State == HeartbeatStopped {
				return
			}
			last = status
			await(ctx, changed, noTime)
		}
	}
}

// Stop ends the heartbeat and releases the lease, so that others see at once that the node has left. It returns the
// error of the release, or the one that has stopped the heartbeat before. [Client.Close] also stops it.
func (h *Heartbeat) Stop() error {
	h.stop(nil)
	<-h.stopped
	return h.stopErr
}

// StopKeepingLease ends the heartbeat without a release. The node counts as alive until the lease expires, which hides
// a quick restart.
func (h *Heartbeat) StopKeepingLease() {
	h.stop(errKeepLease)
	<-h.stopped
}

func (h *Heartbeat) snapshot() (HeartbeatStatus, <-chan struct{}) {
	h.mutex.Lock()
	defer h.mutex.Unlock()
	if h.lease == nil || h.lease.Err() == nil {
		return h.status, h.changed
	} else if lost := h.lease.hold.loss(); lost != nil {
		return HeartbeatStatus{State: HeartbeatLost, Err: lost}, h.changed
	}
	return HeartbeatStatus{State: HeartbeatStopped}, h.changed
}

func (h *Heartbeat) set(status HeartbeatStatus, lease *Lease) {
	h.mutex.Lock()
	defer h.mutex.Unlock()
	h.status, h.lease = status, lease
	close(h.changed)
	h.changed = make(chan struct{})
}

func (h *Heartbeat) run(ctx context.Context, request wish) error {
	// unreported is the previous lease, if it was given up for lack of a renewal.
	var unreported *Lease
	for {
		lease, err := h.acquire(ctx, request, unreported != nil)
		if lease == nil {
			if err != nil {
				h.client.transport.warnings.log(slog.LevelError, "a heartbeat has stopped", "node", h.node, "cause", err)
			}
			h.set(HeartbeatStatus{State: HeartbeatStopped, Err: err}, nil)
			return err
		}
		// Before the new grant, this release would have shown the node as having left.
		if unreported != nil && h.client.beginTask() {
			go unreported.sendReport()
		}
		h.set(HeartbeatStatus{State: HeartbeatBeating, Token: lease.token}, lease)
		select {
		case <-ctx.Done():
		case <-lease.Lost():
		}
		lost := lease.hold.loss()
		if ctx.Err() != nil || lost == nil {
			defer h.set(HeartbeatStatus{State: HeartbeatStopped}, nil)
			return h.leave(ctx, lease)
		}
		if unreported = nil; lost.Reason == "NOT_RENEWED" {
			unreported = lease
		}
		// Two processes with one name must not take the lease from each other in turn.
		request.Reclaim = lost.Reason != "RECLAIMED"
		h.set(HeartbeatStatus{State: HeartbeatLost, Err: lost}, nil)
		if lost.Reason == "REVOKED" {
			// A heartbeat has no work for which the next holder would have to wait.
			lease.releaseLost("")
		}
	}
}

func (h *Heartbeat) leave(ctx context.Context, lease *Lease) error {
	switch context.Cause(ctx) {
	case nil:
		// Close has ended the lease, and releases it.
		return nil
	case errKeepLease:
		lease.hold.registration.drop()
		lease.hold.endLocally(keptReason)
		return nil
	default:
		lease.hold.noteOutcome("SHUTDOWN", "")
		// No work was protected, so a loss is no failure.
		lease.isLossKnown.Store(true)
		return lease.Release(context.Background())
	}
}

// acquire retries every error but Misuse. It returns neither a lease nor an error if the heartbeat is stopped.
// It pauses first if the lease was not renewed in time, because many nodes may then come back together.
func (h *Heartbeat) acquire(ctx context.Context, request wish, pausesFirst bool) (*Lease, error) {
	ctx, cancel := h.client.whileOpen(ctx)
	defer cancel()
	request.onQueued = func(info LeaseInfo) {
		h.set(HeartbeatStatus{State: HeartbeatWaiting, Holder: info.Holder}, nil)
	}
	var releases sync.WaitGroup
	if pausesFirst {
		// All nodes may be returning now, so the attempts get the time of a slow cluster.
		h.client.transport.latency.silences.Store(silencesUntilSlow)
		sleep(ctx, rejoinDelay(request.Duration, 0, rand.Float64()))
	}
	for failures := 1; ctx.Err() == nil; failures++ {
		lease, err := h.client.acquire(ctx, h.node, request, true, &releases)
		if err == nil || details(err).Kind == Misuse {
			return lease, err
		} else if ctx.Err() != nil || err == ErrClosed {
			break
		}
		h.set(HeartbeatStatus{State: HeartbeatWaiting, Err: err}, nil)
		h.client.transport.warnings.warn("a heartbeat cannot acquire its lease, and keeps trying", err)
		sleep(ctx, rejoinDelay(request.Duration, failures, rand.Float64()))
	}
	awaitWithdrawal(&releases)
	return nil, nil
}
