package replica

import (
	"cmp"
	"runtime"
	"sync"
	"time"
)

const (
	// roundRecords is the number of records in flight at which a node counts as busy, and starts to propose
	// the entries of its shards together, in rounds. With fewer records, entries are proposed at once,
	// because waiting for other shards would only delay a single command. If commits take longer than
	// nearCommit, this threshold is scaled up in proportion, because the same load then keeps more records in
	// flight.
	roundRecords = 4
	nearCommit   = 750 * time.Microsecond
	// maxRoundWait limits how long a slow shard, or one without a majority, can delay the others.
	maxRoundWait = 10 * time.Millisecond
	// nearEntries is the number of log entries that a shard may have in flight if the latency between its
	// replicas is low. Otherwise distantEntries applies. Records that arrive while the shard is at this limit
	// are combined into one entry, which is much faster than many small entries.
	nearEntries = 2
)

// These constants apply when the replicas are far apart, which is assumed if even the fastest commit takes at
// least maxRoundWait. Waiting for each commit would then leave the CPU and the disk idle, so the node
// pipelines:
//
//   - A shard may have distantEntries entries in flight.
//   - A busy node begins roundsPerCommit rounds in the time of one commit, at least minRoundWait apart.
//   - A shard with more than pacedEntries in flight waits for the next round even if the node is not busy,
//     so that a burst does not use up all of its distantEntries at once.
const (
	roundsPerCommit = 12
	minRoundWait    = 2 * time.Millisecond
	distantEntries  = 32
	pacedEntries    = 8
)

// These constants let a node whose commits queue sync its own entries together with those of its peers (see
// rounds.peerWait).
const (
	// minPeerWait is the resolution of Go's timers on an idle CPU, where the timer slack can add as much again.
	minPeerWait, maxPeerWait = time.Millisecond, 2 * time.Millisecond
	// lately is how long a node counts as busy after its last full round, and expects more entries from its peers
	// after their last ones.
	lately = 20 * time.Millisecond
)

// These constants define when a node is congested: its commits have each lost congestionLoss in queues for congestionOnset,
// without a break of congestionBreak. They lose less at half of the node's capacity, where events must not be delayed. The
// stall of a flush or a garbage collection is shorter, and larger batches would only prolong it.
const (
	congestionLoss  = 7 * time.Millisecond
	congestionOnset = 200 * time.Millisecond
	congestionBreak = 50 * time.Millisecond
)

// rounds implements group commit across the shards that a node leads. On a busy node, the shards wait until
// their previous log entries have been answered, and then propose their next entries together, as one round.
// The entries of a round share one disk sync on each node, and one packet to each peer. Rounds affect only
// performance. The zero value is ready for use.
type rounds struct {
	mu sync.Mutex
	// current is the round in progress, and next is the round that begins after it, or nil if no entry waits.
	current, next *round
	// fastest estimates how long a commit takes when it does not have to wait behind others. It is 0 before
	// the first commit.
	fastest time.Duration
	// recent is the fastest of the latest commits, of which lone have run alone. It is 0 if there are none.
	recent time.Duration
	lone   int
	// usual is the average duration of recent commits, each counted as at most maxRoundWait.
	usual time.Duration
	// These are the last times at which a round was full of urgent records, a round was answered, and a peer's entries arrived.
	fullAt, answeredAt, receivedAt time.Time
	// Commits have waited in queues from queuedSince until queuedAt.
	queuedSince, queuedAt time.Time
	// released counts the entries for which the event loop should wait (see rounds.expect).
	released int
}

// round is a set of entries that are proposed together.
type round struct {
	entries int // the entries that are not answered yet
	records int // the records in those entries
	urgent  int // those of them that are not deferred
	begun   chan struct{}
	overdue *time.Timer
}

// join adds one log entry of a shard to a round, and waits until that round has begun. It then calls the
// function "take" to collect the entry's records, and returns that batch. inFlight is the number of the
// shard's entries that are proposed but not yet answered. The caller must later pass the batch to
// rounds.answered.
func (r *rounds) join(inFlight int, take func() *batch) *batch {
	r.mu.Lock()
	if r.current == nil {
		r.current = &round{}
	}
	if wait := r.delay(inFlight); r.next == nil && wait > 0 {
		next := &round{begun: make(chan struct{})}
		next.overdue = time.AfterFunc(wait, func() {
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
	b.round, b.proposed, b.alone = own, time.Now(), own.entries == 1 && !waits && !r.busyLately()
	own.records += len(b.items)
	own.urgent += b.urgent()
	return b
}

// delay returns how long a new entry may wait for the next round, or 0 if it should be proposed at once. The
// caller holds r.mu.
func (r *rounds) delay(inFlight int) time.Duration {
	if r.fullOfUrgent() {
		r.fullAt = time.Now()
	}
	switch wait := r.peerWait(); {
	case r.full(), inFlight > pacedEntries, wait > 0 && r.current.entries > 0:
		return r.wait()
	case wait > 0:
		return max(0, wait-time.Since(r.answeredAt))
	}
	return 0
}

// queueing returns the time that the commits of a busy node lose in queues. It is 0 on a node that keeps up with its load
// or whose replicas are distant, where waiting would only add latency. The caller holds r.mu.
func (r *rounds) queueing() time.Duration {
	if lost := r.usual - r.fastest; lost >= 2*minPeerWait && r.busyLately() {
		return lost
	}
	return 0
}

// peerWait returns how long a round, and then its write to the log, may wait for the entries of a peer, which
// cause a sync anyway. The caller holds r.mu.
func (r *rounds) peerWait() time.Duration {
	if time.Since(r.receivedAt) > lately {
		return 0
	}
	return min(r.queueing()/2, maxPeerWait)
}

// congested reports whether the node is congested. The event loop calls it in each iteration.
func (r *rounds) congested() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.queueing() < congestionLoss {
		return false
	}
	now := time.Now()
	if now.Sub(r.queuedAt) > congestionBreak {
		r.queuedSince = now
	}
	r.queuedAt = now
	return now.Sub(r.queuedSince) >= congestionOnset
}

// expect is called by the event loop in each iteration, and is told whether a peer's entries have arrived. If so,
// it begins a round that waits only for them. It returns peerWait, and the number of entries that have been
// released since the last call and should share one sync.
func (r *rounds) expect(received bool) (entries int, wait time.Duration) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if received {
		r.receivedAt = time.Now()
	}
	wait = r.peerWait()
	if wait > 0 && received && r.next != nil && r.current.entries == 0 {
		r.begin()
	}
	entries, r.released = r.released, 0
	return entries, wait
}

func (r *rounds) answered(b *batch) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if b.err == nil && b.bytes > 0 {
		r.observe(time.Since(b.proposed), b.alone)
	}
	b.round.entries--
	b.round.records -= len(b.items)
	b.round.urgent -= b.urgent()
	if r.current.entries > 0 {
		return
	}
	r.answeredAt = time.Now()
	switch wait := r.peerWait(); {
	case r.next == nil:
	case wait > 0:
		r.next.overdue.Reset(wait)
	default:
		r.begin()
	}
}

// observe updates r.usual and r.fastest with the duration of one commit. Any commit can lower r.fastest. It rises only
// after several commits have run alone, and only to the fastest commit of that time. Otherwise a node that is overloaded,
// or short of CPU time, would mistake its delays for network latency, and propose more and smaller entries.
// The caller holds r.mu.
func (r *rounds) observe(took time.Duration, alone bool) {
	const smoothing, loneCommits = 16, 12
	r.usual += (min(took, maxRoundWait) - r.usual) / smoothing
	took = max(took, 1)
	r.fastest, r.recent = min(cmp.Or(r.fastest, took), took), min(cmp.Or(r.recent, took), took)
	if alone {
		r.lone++
	}
	if r.lone == loneCommits {
		r.fastest, r.recent, r.lone = r.recent, 0, 0
	}
}

// wait returns how long the next round may wait for the current one. The caller holds r.mu.
func (r *rounds) wait() time.Duration {
	if r.fastest < maxRoundWait {
		return maxRoundWait
	}
	return min(max(r.fastest/roundsPerCommit, minRoundWait), maxRoundWait)
}

// entriesInFlight returns how many entries of one shard may be proposed and not answered yet.
func (r *rounds) entriesInFlight() int {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.fastest < maxRoundWait {
		return nearEntries
	}
	return distantEntries
}

func (r *rounds) busy() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.full()
}

// busyLately reports whether a round is full of urgent records, or has just been. The caller holds r.mu.
func (r *rounds) busyLately() bool { return r.fullOfUrgent() || time.Since(r.fullAt) <= lately }

// fullOfUrgent is like full, but does not let deferred records fill a round. A few of them can gather even for a lone
// client, and the jitter of its commits would then count as queueing. The caller holds r.mu.
func (r *rounds) fullOfUrgent() bool { return r.full() && r.current.urgent >= roundRecords }

// full reports whether the current round has so many records that further ones should wait. The caller holds r.mu.
func (r *rounds) full() bool {
	return r.current != nil && time.Duration(r.current.records)*nearCommit >= roundRecords*max(r.fastest, nearCommit)
}

// begin starts the next round. The caller holds r.mu.
func (r *rounds) begin() {
	r.current, r.next = r.next, nil
	r.current.overdue.Stop()
	r.released += r.current.entries
	close(r.current.begun)
}
