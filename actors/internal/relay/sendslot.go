package relay

import (
	"maps"
	"runtime"
	"slices"
	"time"

	"writ/base/syncutil"
)

// A batch is open until its slowest lane is answered. For each open batch beyond maxOpenBatches, a route (the queue
// of deliveries to one shard) delays its next batch by batchSlowdown. Slowing down is a compromise. With a hard limit,
// lanes that hang would block all others. With no limit, they would use up the streams of a connection.
const (
	maxOpenBatches = 32
	batchSlowdown  = 500 * time.Microsecond
)

// After a call with several events, those that nobody waits for pause, so that more of them share a call, a record and a
// sync. The pause is pausePerEvent for each further event of that call, and at most maxPause. On a congested node it is
// congestedPauses times as long, unless the call has left deliveries behind, which a longer pause would let pile up.
const (
	pausePerEvent   = time.Millisecond
	maxPause        = 10 * time.Millisecond
	congestedPauses = 5
)

// sendSlot schedules the next network call to one node. The call carries one batch from each route that is
// waiting in the slot. A route is the queue of deliveries to one shard. A sendSlot is guarded by Sender.mu.
type sendSlot struct {
	node   string // the node that leads the destination shards, or "" if the slot serves a single route
	routes []*route
	timer  *time.Timer // set from when the call is scheduled until its batches are packed
	// pausedUntil is the end of the pause after the latest call. pausing is set while the timer waits for it.
	pausedUntil time.Time
	pausing     bool
}

// slotKey identifies a shared sendSlot by the node that leads the destination shards. The other fields
// keep lanes that are likely to be slow in separate slots; see routeKey.
type slotKey struct {
	node                   string
	retry, outside, polled bool
}

// plan schedules the next batch of a route (a queue of deliveries to one shard), if the route has something to
// send and is not scheduled yet. The caller holds mu.
func (s *Sender) plan(r *route) {
	if r.slot == nil && s.sendable(r) {
		r.slot = s.slotOf(r)
		r.slot.routes = append(r.slot.routes, r)
		s.schedule(r.slot, time.Duration(max(0, r.open-maxOpenBatches))*batchSlowdown)
	}
	if d := r.slot; d != nil && d.pausing && r.awaited > 0 {
		d.pausing = false
		if d.timer.Stop() {
			d.timer.Reset(s.shortestWait())
		}
	}
}

// slotOf returns the sendSlot that schedules the next batch of a route (a queue of deliveries to one shard).
// Routes to shards with the same leader share a slot, so that their batches go out in one call. A route gets
// its own slot if batches cannot be bundled or the leader is unknown. It also gets one if it has more than
// maxOpenBatches batches in flight, because it is then slowed down, which must not delay other routes.
func (s *Sender) slotOf(r *route) *sendSlot {
	if s.bundler == nil || r.open > maxOpenBatches {
		return &r.alone
	}
	key := slotKey{s.bundler.LeaderOf(r.key.shard), r.key.retry, r.key.outside, r.key.polled}
	if key.node == "" {
		return &r.alone
	}
	if s.shared[key] == nil {
		s.shared[key] = &sendSlot{node: key.node}
	}
	return s.shared[key]
}

// schedule starts a slot's next call after its pause, once the goroutines that are ready have run. On a busy node, the
// events of those goroutines share the call.
func (s *Sender) schedule(d *sendSlot, slowdown time.Duration) {
	if d.timer != nil || len(d.routes) == 0 || s.life.Err() != nil {
		return
	}
	s.wg.Add(1)
	pause := time.Until(d.pausedUntil)
	if slices.ContainsFunc(d.routes, func(r *route) bool { return r.awaited > 0 }) {
		pause = 0
	}
	if s.cfg.Unpaced {
		pause, slowdown = 0, 0
	}
	d.pausing = pause > slowdown
	d.timer = time.AfterFunc(max(pause, slowdown, s.shortestWait()), func() {
		defer s.wg.Done()
		syncutil.GrowStack()
		runtime.Gosched()
		s.dispatch(d.node, s.fill(d))
	})
}

// shortestWait returns the least delay of a call. A repeatable simulation needs one: virtual time advances only when
// all goroutines wait, so Go's scheduler then has no say in which events share the call.
func (s *Sender) shortestWait() time.Duration {
	if s.cfg.Retry.Steady && !s.cfg.Unpaced {
		return time.Nanosecond
	}
	return 0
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
	routes, events, backlog, drained := d.routes, 0, false, true
	d.pausing = false
	d.routes = nil // s.pack releases the lock; routes that are added meanwhile are sent in the next call
	for _, r := range routes {
		p := s.pack(r)
		events += p.events
		backlog = backlog || p.events >= MaxBatchLanes || p.bytes >= maxBatchBytes/2
		drained = drained && !p.partial
		if len(p.jobs) == 0 {
			r.open--
			continue
		}
		batches = append(batches, p)
	}
	d.timer, d.pausedUntil = nil, time.Time{}
	if !backlog { // its batches are large already
		pause := min(time.Duration(events-1)*pausePerEvent, maxPause)
		if drained && s.cfg.Tasks.Congested() {
			pause *= congestedPauses
		}
		d.pausedUntil = time.Now().Add(pause)
	}
	for _, r := range routes {
		r.slot = nil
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
		return len(r.recipients) == 0 && r.open == 0 && r.slot == nil
	})
}
