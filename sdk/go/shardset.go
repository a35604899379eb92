package tenure

import (
	"cmp"
	"container/list"
	"context"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
)

const (
	// maxShardReleases is the number of releases that a group sends at a time, each on a connection.
	maxShardReleases = 16
	// keptReason ends the holds that a worker leaves for its restart.
	keptReason = "KEPT"
)

// shardSet has the shards of a worker from their claim to their release.
type shardSet struct {
	// active ends with the group, which then sees to the shards that are not taken.
	active context.Context
	// arrived has an element if a shard may be ready.
	arrived chan struct{}
	// turns has an element for each release that is on its way.
	turns chan struct{}
	// outage is the failure of the last release that no replica has served.
	outage atomic.Pointer[Error]

	mutex    sync.Mutex
	byNumber map[int]*Lease
	// ready has a readyShard for each that the program has not taken.
	ready list.List
}

type readyShard struct {
	*Lease
	// unwatch calls off the release that follows a yield or a loss, and tells whether that was in time.
	unwatch func() bool
}

func newShardSet(active context.Context) *shardSet {
	return &shardSet{
		active: active, byNumber: map[int]*Lease{},
		arrived: make(chan struct{}, 1), turns: make(chan struct{}, maxShardReleases),
	}
}

func (s *shardSet) add(shard *Lease) {
	s.mutex.Lock()
	defer s.mutex.Unlock()
	// The cluster grants a shard only when its last hold is over.
	if earlier := s.byNumber[*shard.number]; earlier != nil {
		earlier.Remaining()
		earlier.hold.end("REVOKED")
	}
	shard.set, s.byNumber[*shard.number] = s, shard
	shard.hold.setReceived(false)
	element := s.ready.PushBack(nil)
	element.Value = readyShard{shard, context.AfterFunc(shard.hold.wanted, func() {
		if s.withdraw(element) {
			_ = releaseAll([]*Lease{shard})
		}
	})}
	s.signal()
}

func (s *shardSet) withdraw(element *list.Element) bool {
	s.mutex.Lock()
	defer s.mutex.Unlock()
	if s.active.Err() != nil {
		return false
	}
	s.ready.Remove(element)
	return true
}

func (s *shardSet) signal() {
	select {
	case s.arrived <- struct{}{}:
	default:
	}
}

// take waits for news, and returns the oldest shard that is ready, or nil.
func (s *shardSet) take(ctx context.Context) *Lease {
	select {
	case <-s.arrived:
	case <-s.active.Done():
	case <-ctx.Done():
	}
	s.mutex.Lock()
	defer s.mutex.Unlock()
	for element := s.ready.Front(); element != nil && s.active.Err() == nil; element = element.Next() {
		if shard := element.Value.(readyShard); shard.stepDown() == nil && shard.unwatch() {
			s.ready.Remove(element)
			s.signal()
			shard.hold.setReceived(true)
			return shard.Lease
		}
	}
	return nil
}

func (s *shardSet) takeAll() (shards []*Lease) {
	s.mutex.Lock()
	defer s.mutex.Unlock()
	for s.ready.Len() > 0 {
		shards = append(shards, s.ready.Remove(s.ready.Front()).(readyShard).Lease)
	}
	return shards
}

func (s *shardSet) unreleased() []*Lease {
	s.mutex.Lock()
	defer s.mutex.Unlock()
	return slices.Collect(maps.Values(s.byNumber))
}

// release sends the release of a shard when it has its turn. If no replica serves one, all that wait fail with it.
func (s *shardSet) release(ctx context.Context, shard *Lease, release *call) error {
	if lost, _ := context.Cause(shard.hold.ctx).(*LostError); lost != nil && lost.Reason == keptReason {
		return nil
	}
	before := s.outage.Load()
	select {
	case s.turns <- struct{}{}:
		defer func() { <-s.turns }()
	case <-ctx.Done():
		return context.Cause(ctx)
	}
	if outage := s.outage.Load(); outage != before {
		return outage
	}
	err := shard.client.transport.run(ctx, release)
	if failure := details(err); failure.temporary() {
		s.outage.Store(failure)
	}
	s.mutex.Lock()
	defer s.mutex.Unlock()
	if err == nil && s.byNumber[*shard.number] == shard {
		delete(s.byNumber, *shard.number)
	}
	return err
}

// releaseAll ends the holds of shards, and returns the first failure of their releases.
func releaseAll(shards []*Lease) (err error) {
	results := make(chan error)
	for _, shard := range shards {
		shard.end()
		go func() { results <- shard.release(context.Background(), 0, "") }()
	}
	for range shards {
		err = cmp.Or(err, <-results)
	}
	return err
}
