package replica

import (
	"runtime"
	"sync"
	"time"
)

const (
	// roundRecords is the number of records in flight at which a node counts as busy, and starts to propose
	// the entries of its shards together, in rounds. With fewer records, entries are proposed at once,
	// because waiting for other shards would only delay a single command.
	roundRecords = 4
	// maxRoundWait limits how long a slow shard, or one without a majority, can delay the others.
	maxRoundWait = 10 * time.Millisecond
)

// rounds implements group commit across the shards that a node leads. On a busy node, the shards propose
// their entries together once the previous entries are answered. They then share one sync on each node and
// one packet to each peer. Rounds affect only performance. The zero value is ready for use.
type rounds struct {
	mu sync.Mutex
	// Invariant: next is set only while current has entries in flight.
	current, next *round
}

// round is a set of entries that are proposed together.
type round struct {
	entries int // the entries that are not answered yet
	records int // the records in those entries
	begun   chan struct{}
	overdue *time.Timer
}

// join waits until an entry may be proposed, and then calls the function "take" to collect the entry's
// records. The caller must later pass the batch to rounds.answered.
func (r *rounds) join(take func() *batch) *batch {
	r.mu.Lock()
	if r.current == nil {
		r.current = &round{}
	}
	if r.next == nil && r.current.records >= roundRecords {
		next := &round{begun: make(chan struct{})}
		next.overdue = time.AfterFunc(maxRoundWait, func() {
			r.mu.Lock()
			defer r.mu.Unlock()
			if r.next == next {
				r.begin()
			}
		})
		r.next = next
	}
	own, waits := r.current, r.next != nil
	if waits {
		own = r.next
	}
	own.entries++
	r.mu.Unlock()
	if waits {
		<-own.begun
		runtime.Gosched() // let runnable entities add their records first
	}
	b := take()
	r.mu.Lock()
	defer r.mu.Unlock()
	b.round = own
	own.records += len(b.items)
	return b
}

func (r *rounds) answered(b *batch) {
	r.mu.Lock()
	defer r.mu.Unlock()
	b.round.entries--
	b.round.records -= len(b.items)
	if r.current.entries == 0 && r.next != nil {
		r.begin()
	}
}

func (r *rounds) busy() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.current != nil && r.current.records >= roundRecords
}

// begin starts the next round. The caller holds r.mu.
func (r *rounds) begin() {
	r.current, r.next = r.next, nil
	r.current.overdue.Stop()
	close(r.current.begun)
}
