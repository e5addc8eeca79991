package replica

import (
	"cmp"
	"maps"
	"time"

	"writ/persistence/consensus"
)

const (
	// sampleTimeout is the minimum time to wait for the acknowledgement of the entry that is being timed.
	// After that, the entry may be presumed lost, and a later one is timed instead.
	sampleTimeout = 100 * time.Millisecond
	// forgetPeer is how long a node's measurement is kept after the last entry to that node was timed.
	forgetPeer = time.Minute
	// maxDistance is the longest round trip that distance alone can explain.
	maxDistance = 300 * time.Millisecond
)

// roundTrips measures, for each node, the time from sending it a log entry until it has acknowledged that
// entry. This time reflects the network distance to the node, the speed of its disk and its load.
type roundTrips map[string]*roundTrip

// roundTrip is the measurement of one node. It times one entry at a time.
type roundTrip struct {
	average time.Duration
	spare   bool // set if the latest entry could reach a majority without this node
	sent    time.Time
	shard   uint32
	index   uint64 // 0 if no entry is being timed

	shortest time.Duration // of all round trips

	// These fields cover the time since the last call of take.
	recent  meanTime
	waiting time.Duration // for the timed entry, as of the last message
	bytes   int
}

// sent starts to time a message, if it has entries and no other message to its node is being timed.
func (r roundTrips) sent(shard uint32, m consensus.Message, now time.Time) {
	if !m.Appends() || shard == metaShard { // the meta group has its own connection
		return
	}
	t := r[m.To.Node]
	if t != nil && t.index != 0 {
		t.waiting = now.Sub(t.sent)
	}
	if m.LastIndex() > 0 {
		r.start(m.To.Node, shard, m.LastIndex(), now)
		r[m.To.Node].bytes += m.Size()
	}
}

// start begins to time the message with an index, unless another message to the node is being timed.
func (r roundTrips) start(node string, shard uint32, index uint64, now time.Time) {
	t := r[node]
	if t == nil {
		t = &roundTrip{}
		r[node] = t
	}
	if t.index != 0 {
		if now.Sub(t.sent) < max(sampleTimeout, 4*t.average) {
			return
		}
		t.observe(now) // the entry or its acknowledgement may be lost
	}
	t.sent, t.shard, t.index = now, shard, index
}

// received records a round trip if the message acknowledges the entry that is being timed for the node that
// the message came from.
func (r roundTrips) received(shard uint32, m consensus.Message) {
	if t := r[m.From.Node]; t != nil && t.shard == shard && m.Rejects() {
		t.index = 0 // no acknowledgement will come, however fast the node is
	}
	r.answered(m.From.Node, shard, m.Acknowledged())
}

// answered records a round trip if the index covers the message that is being timed for the node.
func (r roundTrips) answered(node string, shard uint32, index uint64) {
	if t := r[node]; t != nil && t.index != 0 && t.shard == shard && index >= t.index {
		now := time.Now()
		took := max(1, now.Sub(t.sent))
		t.shortest = min(cmp.Or(t.shortest, maxDistance), took)
		t.observe(now)
	}
}

func (t *roundTrip) observe(now time.Time) {
	const smoothing = 8
	took := min(now.Sub(t.sent), time.Second)
	t.average = cmp.Or(t.average, took)
	t.average += (took - t.average) / smoothing
	t.index = 0
	t.recent.add(took)
}

// take returns the queueing delay and the bytes sent since the last call. The delay is 0 only if it is not known.
// It leaves out twice the shortest round trip, which covers the distance and its jitter.
func (t *roundTrip) take() (delay time.Duration, bytes int) {
	if took := cmp.Or(t.recent.take(), t.waiting); took > 0 {
		delay = max(1, took-2*t.shortest)
	}
	bytes, t.bytes, t.waiting = t.bytes, 0, 0
	return delay, bytes
}

// faster reports whether node a acknowledges entries faster than node b, according to roundTrip.cost. It
// returns false if either has not been measured.
func (r roundTrips) faster(a, b string, now time.Time) bool {
	if r[a] == nil || r[b] == nil {
		return false
	}
	return cmp.Or(cmp.Compare(r[a].cost(now), r[b].cost(now)), cmp.Compare(a, b)) < 0
}

// cost returns the value by which nodes are ranked for speed; lower is faster. It is the average round trip,
// with two adjustments:
//
//   - While an entry is unacknowledged, the cost is at least half the time since it was sent. A node that has
//     stalled thus loses its rank after about three round trips.
//   - The cost of a spare node, one that commits do not need for a majority, is multiplied by 1.5, so that
//     jitter does not let it overtake a needed node. Entries for a spare node are held back and sent in
//     batches, and each change of the ranking would send them early.
func (t *roundTrip) cost(now time.Time) time.Duration {
	cost := t.average
	if t.index != 0 {
		cost = max(cost, now.Sub(t.sent)/2)
	}
	if t.spare {
		cost += cost / 2
	}
	return cost
}

// setSpare records whether a node is spare: commits do not need it for a majority, so its entries may be
// delayed.
func (r roundTrips) setSpare(node string, spare bool) {
	if t := r[node]; t != nil {
		t.spare = spare
	}
}

// prune forgets the nodes that no longer get entries.
func (r roundTrips) prune(now time.Time) {
	maps.DeleteFunc(r, func(_ string, t *roundTrip) bool { return now.Sub(t.sent) > forgetPeer })
}
