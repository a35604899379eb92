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

func (t *transport) current() *endpoint {
	t.mutex.Lock()
	defer t.mutex.Unlock()
	return t.endpoints[0]
}

func (t *transport) add(e *endpoint) {
	t.reorder(func() *endpoint {
		t.endpoints = append(t.endpoints, e)
		return t.endpoints[0]
	})
}

func (t *transport) forget(gone func(*endpoint) bool) {
	t.reorder(func() *endpoint {
		t.endpoints = slices.DeleteFunc(t.endpoints, gone)
		return t.endpoints[0]
	})
}

// avoid prefers all other endpoints to one that has failed.
func (t *transport) avoid(e *endpoint) {
	t.reorder(func() *endpoint {
		t.markFailed(e)
		if t.endpoints[0] == e {
			return nil
		}
		return t.endpoints[0]
	})
}

// prefer makes an endpoint the next to be tried. Nil restores the usual order.
func (t *transport) prefer(e *endpoint) {
	t.reorder(func() *endpoint {
		t.preferred = e
		return t.endpoints[0]
	})
}

// follow goes on with an endpoint that has answered a renewal in place of the current one.
func (t *transport) follow(e *endpoint) {
	t.reorder(func() *endpoint {
		if t.endpoints[0] != e {
			t.markFailed(t.endpoints[0])
		}
		return e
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

// reorder makes a change with the mutex. The endpoint that it returns comes first, unless that is nil.
func (t *transport) reorder(change func() *endpoint) {
	defer t.pool.tidy()
	t.mutex.Lock()
	defer t.mutex.Unlock()
	first := change()
	slices.SortFunc(t.endpoints, func(a, b *endpoint) int {
		return cmp.Or(cmp.Compare(a.failedAt, b.failedAt), byRank(a, b))
	})
	for _, e := range []*endpoint{t.preferred, first} {
		if at := slices.Index(t.endpoints, e); at > 0 {
			t.endpoints = slices.Insert(slices.Delete(t.endpoints, at, at+1), 0, e)
		}
	}
}

func byRank(a, b *endpoint) int { return cmp.Compare(a.rank, b.rank) }
