package tenure

import (
	"context"
	"encoding/json"
	"net/url"
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

const (
	discoveryInterval = 30 * time.Second
	// minDiscoveryInterval is the interval after a failure, because a replica that fails may be moving.
	minDiscoveryInterval = time.Second
	// identitiesPath lists the leases in which the replicas advertise their addresses.
	identitiesPath = "/v1/namespaces/tenure-system/leases" +
		"?labelSelector=tenure.dev%2Fidentity%3Dtenured&stale=true&pageSize=64"
)

// discovery adds the replicas that the cluster advertises to a transport. Only answers set it off, so an idle client
// sends nothing.
type discovery struct {
	transport *transport
	// open ends when the client is closed.
	open context.Context
	// given has the endpoints of the configuration, which always stay.
	given []*endpoint

	// running is held during a discovery, and guards last, the time at which that began.
	running sync.Mutex
	last    time.Duration
	// isUrgent is set by a failure, which makes the next discovery come soon.
	isUrgent atomic.Bool
}

// answered asks a replica that works for the others, if that is due.
func (d *discovery) answered(source *endpoint) {
	if !d.running.TryLock() {
		return
	}
	if age := now() - d.last; age < minDiscoveryInterval || age < discoveryInterval && !d.isUrgent.Load() {
		d.running.Unlock()
		return
	}
	d.last = now()
	d.isUrgent.Store(false)
	go func() {
		defer d.running.Unlock()
		if !d.discover(source) {
			d.isUrgent.Store(true)
		}
	}()
}

// discover tells whether the source has named any replica.
func (d *discovery) discover(source *endpoint) bool {
	answer, t := d.identities(source), d.transport
	if answer == nil {
		return false
	}
	advertised := advertisedURLs(answer, source.secure)
	if len(advertised) == 0 {
		return false
	}
	t.forget(func(e *endpoint) bool {
		_, stays := advertised[e.url]
		return !stays && e != source && !slices.Contains(d.given, e)
	})
	for _, e := range t.list() {
		delete(advertised, e.url)
	}
	var probes sync.WaitGroup
	for _, address := range advertised {
		probes.Add(1)
		go func() {
			defer probes.Done()
			// Behind NAT an advertised address may lead nowhere, or to another cluster.
			e := newEndpoint(address)
			if its := d.identities(e); its != nil && its.Header.ClusterID == answer.Header.ClusterID {
				t.add(e)
			}
			t.pool.drop(e)
		}()
	}
	probes.Wait()
	return true
}

func advertisedURLs(answer *message, secure bool) map[string]url.URL {
	advertised := map[string]url.URL{}
	for _, lease := range answer.Leases {
		var ports struct{ Kube string }
		if lease.State == "HELD" && json.Unmarshal(lease.HolderData, &ports) == nil {
			if address, ok := parseURL(ports.Kube, secure); ok && address.Host == ports.Kube {
				advertised[address.String()] = address
			}
		}
	}
	return advertised
}

// identities returns the leases of the replicas, or nil after a failure.
func (d *discovery) identities(e *endpoint) *message {
	// A holder needs no second connection for this.
	list := &call{path: identitiesPath, mayTakeReserved: true}
	if d.transport.probe(d.open, e, list, attemptTimeout) != nil {
		return nil
	}
	return list.answer
}
