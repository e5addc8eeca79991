package replica

import (
	"runtime"
	"sync"
	"time"
)

const (
	// roundRecords is how many records in flight make a node busy. Below that nothing
	// waits: a lone command would only lose time behind the event of the one before.
	roundRecords = 4
	// maxRoundWait bounds what a slow shard, or one without a majority, costs the others.
	maxRoundWait = 10 * time.Millisecond
)

// rounds is group commit across the shards that a node leads. On a busy node they propose
// together, when the entries before are answered, and so share one sync on each node and
// one packet to each peer. Each at its own pace, they would share next to none. Only speed
// rests on it. The zero value is ready for use.
type rounds struct {
	mu sync.Mutex
	// Invariant: next is set only while current has entries in flight.
	current, next *round
}

// round is entries that are proposed together.
type round struct {
	entries int // not answered yet
	records int // of those that are made
	begun   chan struct{}
	overdue *time.Timer
}

// join waits until an entry may be proposed, and only then takes its records. The batch
// must be passed to answered.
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
		runtime.Gosched() // entities that can run add their records first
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

// begin needs r.mu.
func (r *rounds) begin() {
	r.current, r.next = r.next, nil
	r.current.overdue.Stop()
	close(r.current.begun)
}
