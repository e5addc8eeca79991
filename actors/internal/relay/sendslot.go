package relay

import (
	"maps"
	"runtime"
	"time"

	"writ/internal/base/format"
)

// A batch is open until its slowest lane is answered. For each open batch beyond maxOpenBatches, a route (the queue
// of deliveries to one shard) delays its next batch by batchSlowdown. Slowing down is a compromise. With a hard limit,
// lanes that hang would block all others. With no limit, they would use up the streams of a connection.
const (
	maxOpenBatches = 32
	batchSlowdown  = 500 * time.Microsecond
)

// sendSlot schedules the next network call to one node. The call carries one batch from each route that is
// waiting in the slot. A route is the queue of deliveries to one shard. A sendSlot is guarded by Sender.mu.
type sendSlot struct {
	node   string // the node that leads the destination shards, or "" if the slot serves a single route
	routes []*route
	timer  *time.Timer // set from when the call is scheduled until its batches are packed
}

// slotKey identifies a shared sendSlot by the node that leads the destination shards. The fields "retry" and
// "outside" keep lanes that are likely to be slow in separate slots; see routeKey.
type slotKey struct {
	node           string
	retry, outside bool
}

// plan schedules the next batch of a route (a queue of deliveries to one shard), if the route has something to
// send and is not scheduled yet. The caller holds mu.
func (s *Sender) plan(r *route) {
	if r.planned || !s.sendable(r) {
		return
	}
	d := s.slotOf(r)
	r.planned, d.routes = true, append(d.routes, r)
	s.schedule(d, time.Duration(max(0, r.open-maxOpenBatches))*batchSlowdown)
}

// slotOf returns the sendSlot that schedules the next batch of a route (a queue of deliveries to one shard).
// Routes to shards with the same leader share a slot, so that their batches go out in one call. A route gets
// its own slot if batches cannot be bundled or the leader is unknown. It also gets one if it has more than
// maxOpenBatches batches in flight, because it is then slowed down, which must not delay other routes.
func (s *Sender) slotOf(r *route) *sendSlot {
	if s.bundler == nil || r.open > maxOpenBatches || s.cfg.Format() < format.Bundles {
		return &r.alone
	}
	key := slotKey{s.bundler.LeaderOf(r.key.shard), r.key.retry, r.key.outside}
	if key.node == "" {
		return &r.alone
	}
	if s.shared[key] == nil {
		s.shared[key] = &sendSlot{node: key.node}
	}
	return s.shared[key]
}

// schedule starts a slot's next call once the goroutines that are ready have run. An idle node thus sends at once,
// and on a busy one the events of those goroutines share the call, a record and a sync.
func (s *Sender) schedule(d *sendSlot, slowdown time.Duration) {
	if d.timer != nil || len(d.routes) == 0 || s.life.Err() != nil {
		return
	}
	s.wg.Add(1)
	d.timer = time.AfterFunc(slowdown, func() {
		defer s.wg.Done()
		runtime.Gosched()
		s.dispatch(d.node, s.fill(d))
	})
}

func (s *Sender) cancelSlot(d *sendSlot) {
	if d.timer != nil && d.timer.Stop() {
		s.wg.Done()
	}
}

// fill packs one batch for each route that is waiting in the send slot, and returns the batches. It also
// schedules the slot's next network call.
func (s *Sender) fill(d *sendSlot) (batches []*batch) {
	s.mu.Lock()
	defer s.mu.Unlock()
	routes := d.routes
	d.routes = nil // s.pack releases the lock; routes that are added meanwhile are sent in the next call
	for _, r := range routes {
		p := s.pack(r)
		if len(p.jobs) == 0 {
			r.open--
			continue
		}
		batches = append(batches, p)
	}
	d.timer = nil
	for _, r := range routes {
		r.planned = false
		s.plan(r)
	}
	s.schedule(d, 0)
	return batches
}

// dispatch sends batches in as few calls as the size of a message allows.
func (s *Sender) dispatch(node string, batches []*batch) {
	for len(batches) > 0 {
		n, bytes := 1, batches[0].bytes
		for ; n < len(batches) && bytes+batches[n].bytes <= maxBatchBytes; n++ {
			bytes += batches[n].bytes
		}
		call := batches[:n]
		batches = batches[n:]
		if len(batches) == 0 {
			s.send(node, call...)
		} else {
			s.wg.Go(func() { s.send(node, call...) })
		}
	}
}

// Tidy removes idle routes (per-shard queues) and send slots (per-node schedules). Otherwise those of shards
// that have split, and of nodes that have left, would stay forever.
func (s *Sender) Tidy() {
	s.mu.Lock()
	defer s.mu.Unlock()
	maps.DeleteFunc(s.shared, func(_ slotKey, d *sendSlot) bool { return d.timer == nil })
	maps.DeleteFunc(s.routes, func(_ routeKey, r *route) bool {
		return len(r.recipients) == 0 && r.open == 0 && !r.planned
	})
}
