package tenure

import (
	"context"
	"maps"
	"slices"
	"sync"
	"time"
)

const (
	// batchWindow is the time by which a renewal may be early, to share a message with others.
	batchWindow = 100 * time.Millisecond
	maxBatch    = 5000
	// maxSleep bounds each timer, because timers stand still while the machine is suspended.
	maxSleep = 250 * time.Millisecond
)

// keeper renews the holds of a client, and ends those that run out. Its timer never waits for the network.
type keeper struct {
	transport *transport
	mutex     sync.Mutex
	holds     map[*hold]*Lease
	timer     *time.Timer
	wakeAt    time.Duration
}

// batches returns the messages to send at this time.
func batches(holds []*hold, at time.Duration) [][]*hold {
	var soon []*hold
	for _, h := range holds {
		if h.due <= at+min(batchWindow, h.renewEvery/10) && h.remaining(at) > 0 {
			soon = append(soon, h)
		}
	}
	if !slices.ContainsFunc(soon, func(h *hold) bool { return h.due <= at }) {
		return nil
	}
	return slices.Collect(slices.Chunk(soon, maxBatch))
}

func (k *keeper) keep(lease *Lease) {
	k.mutex.Lock()
	defer k.mutex.Unlock()
	k.holds[lease.hold] = lease
	k.transport.pool.holds.Add(1)
	context.AfterFunc(lease.hold.ctx, func() { k.transport.pool.holds.Add(-1) })
	k.wakeBy(min(lease.hold.due, now()+maxSleep))
}

// endAll ends the holds that still last, and returns their leases, and those that had ended before.
func (k *keeper) endAll() (leases, ended []*Lease) {
	k.mutex.Lock()
	defer k.mutex.Unlock()
	for h, lease := range k.holds {
		if h.remaining(now()) > 0 {
			h.endLocally("RELEASED")
			leases = append(leases, lease)
		} else {
			ended = append(ended, lease)
		}
	}
	return leases, ended
}

// wakeBy makes sure that tick runs by that time. The caller has the mutex.
func (k *keeper) wakeBy(at time.Duration) {
	if k.timer == nil {
		k.wakeAt, k.timer = at, time.AfterFunc(at-now(), k.tick)
	} else if at < k.wakeAt {
		k.wakeAt = at
		k.timer.Reset(at - now())
	}
}

func (k *keeper) tick() {
	k.mutex.Lock()
	defer k.mutex.Unlock()
	at := now()
	for _, batch := range batches(slices.Collect(maps.Keys(k.holds)), at) {
		items, left, interval := make([]object, len(batch)), noTime, noTime
		for i, h := range batch {
			h.due, items[i] = unanswered, object{"token": k.holds[h].token}
			left, interval = min(left, h.remaining(at)), min(interval, h.renewEvery, h.granted/3)
			h.note(func(f *reportFacts) { f.sent = at })
		}
		go k.renew(batch, items, newSchedule(at, left, interval, k.transport.lastLoad()))
	}
	k.wakeAt = noTime
	var ended []*Lease
	for h, lease := range k.holds {
		if left := h.remaining(at); left > 0 {
			k.wakeBy(min(h.due, at+left, at+maxSleep))
		} else {
			delete(k.holds, h)
			ended = append(ended, lease)
		}
	}
	if len(ended) > 0 {
		// A slow logger must not delay renewals.
		go logLosses(ended)
	}
}

func (k *keeper) renew(holds []*hold, items []object, s schedule) {
	r := &renewal{transport: k.transport, items: items, schedule: s}
	r.end = func() (latest time.Duration) {
		at := now()
		for _, h := range holds {
			if left := h.remaining(at); left > 0 {
				latest = max(latest, at+left)
			}
		}
		return latest
	}
	r.endsAfter = func(failure *Error) bool {
		for _, h := range holds {
			h.failed(failure)
		}
		return false
	}
	answered := r.run(context.Background())
	if answered == nil {
		return
	}
	k.mutex.Lock()
	defer k.mutex.Unlock()
	for i, h := range holds {
		result := answered.answer.Results[i]
		if lease := k.holds[h]; lease != nil {
			lease.apply(result, answered.sent)
		}
		h.note(func(f *reportFacts) { f.sent = noTime })
		if result.Renewed != nil {
			h.granted = time.Duration(result.Renewed.Duration)
		}
		h.due = answered.sent + h.interval(h.granted)
		if at := now(); answered.answer.Overloaded {
			h.due = postponed(h.due, answered.sent, at+h.remaining(at))
			h.note(func(f *reportFacts) { f.due = h.due })
		}
		k.wakeBy(min(h.due, now()+maxSleep))
	}
}
