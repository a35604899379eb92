package tenure

import (
	"cmp"
	"slices"
)

// list returns the endpoints in the order in which they are tried.
func (t *transport) list() []*endpoint {
	t.mutex.Lock()
	defer t.mutex.Unlock()
	return slices.Clone(t.endpoints)
}

// renewalOrder is like list, but begins with the endpoint of the connection that is reserved for renewals.
func (t *transport) renewalOrder() []*endpoint { return moveToFront(t.list(), t.pool.reserved()) }

func (t *transport) current() *endpoint {
	t.mutex.Lock()
	defer t.mutex.Unlock()
	return t.endpoints[0]
}

func (t *transport) add(e *endpoint) { t.reorder(func() { t.endpoints = append(t.endpoints, e) }) }

func (t *transport) forget(gone func(*endpoint) bool) {
	t.reorder(func() { t.endpoints = slices.DeleteFunc(t.endpoints, gone) })
}

// avoid prefers all other endpoints to one that has failed.
func (t *transport) avoid(e *endpoint) {
	t.reorder(func() {
		if t.markFailed(e); t.inUse == e {
			t.inUse = nil
		}
	})
}

// prefer makes an endpoint the next to be tried. Nil restores the usual order.
func (t *transport) prefer(e *endpoint) { t.reorder(func() { t.preferred = e }) }

// follow goes on with an endpoint that has answered a renewal in place of the current one.
func (t *transport) follow(e *endpoint) {
	t.reorder(func() {
		if t.inUse != e {
			t.markFailed(t.inUse)
		}
		t.inUse = e
	})
}

// markFailed puts an endpoint behind those that have failed earlier. The caller has the mutex.
func (t *transport) markFailed(e *endpoint) {
	e.failedAt = now()
	if t.preferred == e {
		t.preferred = nil
	}
	t.searchDue = now() + laterSearch.pick()
}

// reorder makes a change with the mutex, and then sorts the endpoints.
func (t *transport) reorder(change func()) {
	defer t.pool.update(func() {})
	t.mutex.Lock()
	defer t.mutex.Unlock()
	t.inUse = t.endpoints[0]
	change()
	slices.SortFunc(t.endpoints, func(a, b *endpoint) int {
		return cmp.Or(cmp.Compare(a.failedAt, b.failedAt), byRank(a, b))
	})
	t.endpoints = moveToFront(moveToFront(t.endpoints, t.preferred), t.inUse)
}

func moveToFront(endpoints []*endpoint, e *endpoint) []*endpoint {
	if at := slices.Index(endpoints, e); at > 0 {
		return slices.Insert(slices.Delete(endpoints, at, at+1), 0, e)
	}
	return endpoints
}

func byRank(a, b *endpoint) int { return cmp.Compare(a.rank, b.rank) }
