package tenure

import (
	"context"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"sync"
	"time"
)

const (
	// lookupTimeout allows for a resolver that waits 5 s for each of several name servers.
	lookupTimeout = 30 * time.Second
	// lookupPatience is the time for which a connection waits for a lookup if earlier addresses are known.
	lookupPatience = 100 * time.Millisecond
	// minLookupInterval keeps a client that finds no replica from flooding the name server.
	minLookupInterval = 250 * time.Millisecond
)

// addresses has the last good addresses of a host, the most promising first. One lookup at a time renews them, and no
// attempt that gives up cancels it, so that a slow name server is still of use.
type addresses struct {
	host string

	mutex sync.Mutex
	known []netip.Addr
	// failure is the error of the last lookup.
	failure error
	// begun is the time at which the newest lookup began, and done is closed at its end.
	begun time.Duration
	done  chan struct{}
}

// refresh begins a lookup unless there is a recent one. It returns the signal of its end, and its age.
func (a *addresses) refresh() (<-chan struct{}, time.Duration) {
	a.mutex.Lock()
	defer a.mutex.Unlock()
	if a.done == nil || isClosed(a.done) && now()-a.begun >= minLookupInterval {
		a.begun, a.done = now(), make(chan struct{})
		go a.lookUp(a.done)
	}
	return a.done, now() - a.begun
}

func (a *addresses) lookUp(done chan<- struct{}) {
	ctx, cancel := context.WithTimeout(context.Background(), lookupTimeout)
	defer cancel()
	answer, err := net.DefaultResolver.LookupIPAddr(ctx, a.host)
	var found []netip.Addr
	for _, each := range answer {
		address, _ := netip.AddrFromSlice(each.IP)
		found = append(found, address.Unmap().WithZone(each.Zone))
	}
	a.mutex.Lock()
	defer a.mutex.Unlock()
	defer close(done)
	if a.failure = err; len(found) > 0 {
		// The known addresses keep their order, which tells which of them have failed. New ones come before them.
		slices.SortStableFunc(found, func(x, y netip.Addr) int {
			return slices.Index(a.known, x) - slices.Index(a.known, y)
		})
		a.known = slices.Compact(found)
	}
}

// get returns the addresses for a new connection, whose call has this much time left.
func (a *addresses) get(ctx context.Context, left time.Duration) ([]netip.Addr, error) {
	done, age := a.refresh()
	patience := noTime
	if a.count() > 0 {
		patience = min(lookupPatience, lookupWait(left)) - age
	}
	await(ctx, done, patience)
	a.mutex.Lock()
	defer a.mutex.Unlock()
	if len(a.known) > 0 {
		return slices.Clone(a.known), nil
	} else if a.failure != nil {
		return nil, a.failure
	}
	return nil, fmt.Errorf("the name server has not responded for %s yet", a.host)
}

func (a *addresses) list() []netip.Addr {
	a.mutex.Lock()
	defer a.mutex.Unlock()
	return slices.Clone(a.known)
}

func (a *addresses) count() int { return len(a.list()) }

// avoid prefers all other addresses to this one.
func (a *addresses) avoid(address netip.Addr) {
	a.mutex.Lock()
	defer a.mutex.Unlock()
	if at := slices.Index(a.known, address); at >= 0 {
		a.known = append(slices.Delete(a.known, at, at+1), address)
	}
}

func isClosed(signal <-chan struct{}) bool {
	select {
	case <-signal:
		return true
	default:
		return false
	}
}
