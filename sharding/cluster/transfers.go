package cluster

import (
	"maps"
	"sync"
	"time"
)

const (
	// transferTimeout limits one transfer of leadership, which first waits for the entries in flight.
	transferTimeout = 30 * time.Second
	// A failed transfer blocks its shard for a moment, so the pause before the next one doubles. It doubles
	// maxTargetBackoff times for balancing, and maxShardBackoff times if the leader must leave.
	maxTargetBackoff = 5
	maxShardBackoff  = 2
	// requestLife is how long a change of a shard's preferred leader counts as a recent request.
	requestLife = time.Minute
)

// TransferCounts counts a node's attempts to transfer a leadership.
type TransferCounts struct{ Succeeded, Failed uint64 }

// transfers spaces out the transfers of leadership that one node begins. It is safe for concurrent use.
type transfers struct {
	pause time.Duration

	mu        sync.Mutex
	byShard   map[uint32]attempt
	byTarget  map[string]attempt
	preferred map[uint32]preference
	counts    TransferCounts
}

// attempt is the latest of a series of transfers.
type attempt struct {
	at       time.Time
	failures int    // in a row
	version  uint64 // of the meta state
}

// preference is a shard's preferred leader, and when this node saw it change.
type preference struct {
	node    string
	changed time.Time
}

func newTransfers(pause time.Duration) *transfers {
	return &transfers{pause: pause, byShard: map[uint32]attempt{}, byTarget: map[string]attempt{}, preferred: map[uint32]preference{}}
}

// waits reports whether the pause after an attempt still lasts.
func (t *transfers) waits(a attempt, maxBackoff int) bool {
	return time.Since(a.at) < t.pause<<min(max(a.failures-1, 0), maxBackoff)
}

// prefer notes a shard's preferred leader. A change ends the shard's pause, so that an operator's request takes
// effect at once.
func (t *transfers) prefer(shard uint32, node string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	switch last, known := t.preferred[shard]; {
	case !known:
		t.preferred[shard] = preference{node: node}
	case last.node != node:
		t.preferred[shard] = preference{node, time.Now()}
		delete(t.byShard, shard)
	}
}

// requested reports whether a shard's preferred leader has changed recently, and no transfer has failed since.
func (t *transfers) requested(shard uint32) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return time.Since(t.preferred[shard].changed) < requestLife && t.byShard[shard].failures == 0
}

// due reports whether a shard's leadership may be transferred now. After a success, the pause applies only under
// the same version of the meta state.
func (t *transfers) due(shard uint32, version uint64) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	last := t.byShard[shard]
	return !t.waits(last, maxShardBackoff) || last.failures == 0 && last.version != version
}

// failing reports whether transfers to a node are backing off.
func (t *transfers) failing(node string) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.waits(t.byTarget[node], maxTargetBackoff)
}

// lastFailure returns when a transfer to a node last failed, or the zero time if one has succeeded since.
func (t *transfers) lastFailure(node string) time.Time {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.byTarget[node].at
}

// record notes the result of a transfer.
func (t *transfers) record(shard uint32, to string, version uint64, err error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	now := time.Now()
	if err == nil {
		t.counts.Succeeded++
		t.byShard[shard] = attempt{at: now, version: version}
		delete(t.byTarget, to)
		return
	}
	t.counts.Failed++
	t.byShard[shard] = attempt{at: now, failures: t.byShard[shard].failures + 1}
	target := t.byTarget[to]
	if !t.waits(target, 0) { // shards that fail together count once
		target.failures++
	}
	target.at = now
	t.byTarget[to] = target
}

// retain forgets the shards that are not open, and failures that are long past.
func (t *transfers) retain(open map[uint32]bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	maps.DeleteFunc(t.byShard, func(shard uint32, _ attempt) bool { return !open[shard] })
	maps.DeleteFunc(t.preferred, func(shard uint32, _ preference) bool { return !open[shard] })
	maps.DeleteFunc(t.byTarget, func(_ string, a attempt) bool { return time.Since(a.at) > 2*t.pause<<maxTargetBackoff })
}

func (t *transfers) count() TransferCounts {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.counts
}
