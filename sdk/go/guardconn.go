package tenure

import (
	"bufio"
	"cmp"
	"crypto/rand"
	"encoding/json"
	"log/slog"
	"net"
	"os"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"
)

const (
	maxGuardRequests = 10_000
	maxGuardLine     = 4096
	// maxGuardBuffer bounds the unwritten bytes. It is enough for maxGuardRequests with the longest names.
	maxGuardBuffer      = 16 << 20
	guardStallTimeout   = 100 * time.Millisecond
	guardFlushInterval  = time.Millisecond
	guardReconnectDelay = time.Second
	guardConsequence    = "leases of this process expire as usual after a crash"
)

var (
	// guards has the *guardConn of each path. It keeps them reachable, because the collector would close their sockets.
	guards         sync.Map
	guardProcessID = sync.OnceValue(rand.Text)
)

// guardConn is the connection to a `tenure guard`, which ends the requests of this process once the process has died.
// Nothing waits for the guard, and its failures are only logged.
type guardConn struct {
	path      string
	isGuarded atomic.Bool

	mutex sync.Mutex
	// open has the add line of each open request.
	open map[string][]byte
	conn *net.UnixConn
	// unwritten waits for room in the socket, which was last written to at progressAt.
	unwritten  []byte
	progressAt time.Duration
	// isFlushDue and isRetryDue are set while the timer of that step runs.
	isFlushDue, isRetryDue      bool
	hasWarned, hasWarnedOfLimit bool
	// warnings are those of the client that has registered last.
	warnings *warnings
}

// guardAt returns the connection that all clients share, or nil for an empty path. It opens nothing.
func guardAt(path string) *guardConn {
	if path == "" {
		return nil
	}
	g, _ := guards.LoadOrStore(path, &guardConn{path: path, open: map[string][]byte{}})
	return g.(*guardConn)
}

// registration is a request that the guard knows of. Its methods do nothing if it is nil.
type registration struct {
	guard    *guardConn
	id       string
	duration time.Duration
	// expiry is guarded by the mutex of the connection.
	expiry *time.Timer
}

// register tells the guard of a request that is about to be sent, unless its lease may outlive the process.
func (c *Client) register(id, name, kind string, w wish) *registration {
	// After a reclaim, the earlier holder may still be working, so only the expiry may let a third one start.
	if c.guard == nil || w.Unguarded || (w.Reclaim && !w.isHeartbeat) {
		return nil
	}
	namespace := cmp.Or(w.namespace, c.namespace)
	line := guardLine(object{"add": id, "namespace": namespace, "name": name, "holder": w.Holder, "kind": kind})
	// The cluster rejects names that make a longer line.
	isAdded := len(line) <= maxGuardLine && c.guard.add(id, line, &c.transport.warnings)
	if w.isUnregistered != nil {
		w.isUnregistered.Store(!isAdded)
	}
	if !isAdded {
		return nil
	}
	return &registration{guard: c.guard, id: id, duration: w.Duration}
}

// drop unregisters the request, because it has ended or must outlive the process.
func (r *registration) drop() {
	if r == nil {
		return
	}
	r.guard.mutex.Lock()
	defer r.guard.mutex.Unlock()
	if r.expiry != nil {
		r.expiry.Stop()
	}
	if r.guard.open[r.id] != nil {
		delete(r.guard.open, r.id)
		r.guard.send(guardLine(object{"drop": r.id}))
	}
}

// dropAtExpiry unregisters a request that is no longer renewed, once it must have expired.
func (r *registration) dropAtExpiry() {
	if r == nil {
		return
	}
	r.guard.mutex.Lock()
	defer r.guard.mutex.Unlock()
	if r.expiry == nil && r.guard.open[r.id] != nil {
		r.expiry = time.AfterFunc(r.duration, r.drop)
	}
}

// add returns false if there are too many open requests.
func (g *guardConn) add(id string, line []byte, warnings *warnings) bool {
	g.mutex.Lock()
	defer g.mutex.Unlock()
	g.warnings = warnings
	if len(g.open) >= maxGuardRequests {
		if !g.hasWarnedOfLimit {
			g.hasWarnedOfLimit = true
			g.log("the limit of open requests at the guard is reached, so further ", "limit", maxGuardRequests)
		}
		return false
	}
	g.open[id] = line
	if g.conn == nil && !g.isRetryDue {
		g.connect()
	} else {
		g.send(line)
	}
	return true
}

// connect needs the mutex, as do send, flush, disconnect, warn and log.
func (g *guardConn) connect() {
	identity, err := socketIdentity(g.path)
	if err == nil {
		// This never waits: a full backlog is an error.
		g.conn, err = net.DialUnix("unix", nil, &net.UnixAddr{Name: g.path})
	}
	if err != nil {
		g.disconnect(err.Error())
		return
	}
	go g.read(g.conn)
	boot, _ := os.ReadFile("/proc/sys/kernel/random/boot_id")
	lines := guardLine(object{
		"v": 1, "process": guardProcessID(), "pid": os.Getpid(),
		"boot": strings.TrimSpace(string(boot)), "socket": identity,
	})
	for _, line := range g.open {
		lines = append(lines, line...)
	}
	g.send(lines)
}

func (g *guardConn) send(lines []byte) {
	if g.conn == nil {
		return
	} else if len(g.unwritten) == 0 {
		g.progressAt = now()
	}
	g.unwritten = append(g.unwritten, lines...)
	g.flush()
}

func (g *guardConn) flush() {
	if len(g.unwritten) == 0 {
		return
	}
	written, err := writeWithoutWaiting(g.conn, g.unwritten)
	if written > 0 {
		g.unwritten, g.progressAt = g.unwritten[written:], now()
	}
	switch {
	case err != nil:
		g.disconnect(err.Error())
	case len(g.unwritten) == 0:
		g.unwritten = nil
	case len(g.unwritten) > maxGuardBuffer:
		g.disconnect("it reads too slowly")
	case written == 0 && now()-g.progressAt >= guardStallTimeout:
		g.disconnect("it has stopped reading")
	default:
		g.after(guardFlushInterval, &g.isFlushDue, g.flush)
	}
}

// after calls a step with the mutex after a delay, unless isDue shows that this is planned already.
func (g *guardConn) after(delay time.Duration, isDue *bool, step func()) {
	if *isDue {
		return
	}
	*isDue = true
	time.AfterFunc(delay, func() {
		g.mutex.Lock()
		defer g.mutex.Unlock()
		*isDue = false
		step()
	})
}

func (g *guardConn) disconnect(reason string) {
	if g.conn != nil {
		_ = g.conn.Close()
	}
	g.conn, g.unwritten = nil, nil
	g.isGuarded.Store(false)
	g.warn("the guard is not available, so ", reason)
	g.after(guardReconnectDelay, &g.isRetryDue, func() {
		if len(g.open) > 0 {
			g.connect()
		}
	})
}

// read follows the status lines of a connection until its end.
func (g *guardConn) read(conn *net.UnixConn) {
	reader := bufio.NewReaderSize(conn, maxGuardLine)
	for isTooLong := false; ; {
		line, err := reader.ReadSlice('\n')
		if err != nil && err != bufio.ErrBufferFull {
			break
		} else if err == nil && !isTooLong {
			g.noteStatus(conn, line)
		}
		isTooLong = err != nil
	}
	g.mutex.Lock()
	defer g.mutex.Unlock()
	if g.conn == conn {
		g.disconnect("it has closed the connection")
	}
}

func (g *guardConn) noteStatus(conn *net.UnixConn, line []byte) {
	var status struct {
		Guarded *bool
		Reason  string
	}
	g.mutex.Lock()
	defer g.mutex.Unlock()
	if g.conn != conn || json.Unmarshal(line, &status) != nil || status.Guarded == nil {
		return
	}
	if g.isGuarded.Store(*status.Guarded); *status.Guarded {
		g.hasWarned = false
	} else {
		g.warn("the guard rejects this process, so ", status.Reason)
	}
}

func (g *guardConn) warn(problem, reason string) {
	if !g.hasWarned {
		g.hasWarned = true
		g.log(problem, "reason", strconv.Quote(reason))
	}
}

// log uses a goroutine, because a slow logger must not delay a call.
func (g *guardConn) log(problem, key string, value any) {
	go g.warnings.log(slog.LevelWarn, problem+guardConsequence, "path", g.path, key, value)
}

func guardLine(fields object) []byte {
	// Strings and numbers always have an encoding.
	line, _ := json.Marshal(fields)
	return append(line, '\n')
}
