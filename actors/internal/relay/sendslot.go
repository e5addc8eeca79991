package relay

import (
	"maps"
	"time"

	"writ/internal/format"
)

// The pace of batches.
const (
	// batchDelay is the minimum time that a row waits. It leaves the CPUs free
	// for the callers that have just been answered.
	batchDelay = time.Millisecond
	// Between two batches lies rowInterval for each row of the first, within these bounds.
	// Rows that travel together share a call, a record and a sync, which they would
	// otherwise take from commands. Few rows gain little by waiting, a backlog nothing.
	minInterval   = 4 * time.Millisecond
	maxInterval   = 12 * time.Millisecond
	eventInterval = time.Millisecond
	// Every open batch of a route beyond batchesOpen adds batchSlowdown to the interval. A batch is
	// open until its slowest lane is answered, so a fixed bound would let lanes that hang
	// stop all others; with none they would use up the streams of a connection.
	maxOpenBatches = 32
	batchSlowdown  = 500 * time.Microsecond
)

// sendSlot is the next call for the routes that share it. It is guarded by sender.mu.
type sendSlot struct {
	node   string // that leads their shards; "" for the departure of a single route
	routes []*route
	next   time.Time   // the earliest for it
	timer  *time.Timer // not nil from when it is planned until its batches are packed
}

// slotKey is a routeKey with a node in place of the shard.
type slotKey struct {
	node           string
	retry, outside bool
}

// plan has a route send a batch with its next departure. The caller holds mu.
func (s *Sender) plan(r *route) {
	if r.planned || !s.sendable(r) {
		return
	}
	d := s.slotOf(r)
	r.planned, d.routes = true, append(d.routes, r)
	s.schedule(d, time.Duration(max(0, r.open-maxOpenBatches))*batchSlowdown)
}

// slotOf is that of the shard's leader, if it is known and takes bundles. A route whose
// batches hang leaves alone, so that its slowdown holds up no other.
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

func (s *Sender) schedule(d *sendSlot, slowdown time.Duration) {
	if d.timer != nil || len(d.routes) == 0 || s.life.Err() != nil {
		return
	}
	s.wg.Add(1)
	d.timer = time.AfterFunc(max(batchDelay, time.Until(d.next)+slowdown), func() {
		defer s.wg.Done()
		s.dispatch(d.node, s.fill(d))
	})
}

func (s *Sender) cancelSlot(d *sendSlot) {
	if d.timer != nil && d.timer.Stop() {
		s.wg.Done()
	}
}

// fill packs a batch of each route, and plans the next departure.
func (s *Sender) fill(d *sendSlot) (batches []*batch) {
	s.mu.Lock()
	defer s.mu.Unlock()
	routes, events, backlog := d.routes, 0, false
	d.routes = nil // pack unlocks: routes that come meanwhile take the next departure
	for _, r := range routes {
		p := s.pack(r)
		events, backlog = max(events, p.events), backlog || p.events >= MaxBatchLanes || p.bytes >= maxBatchBytes/2
		if len(p.jobs) == 0 {
			r.open--
			continue
		}
		batches = append(batches, p)
	}
	interval := minInterval
	if !backlog {
		interval = min(max(interval, time.Duration(events)*eventInterval), maxInterval)
	}
	d.timer, d.next = nil, time.Now().Add(interval)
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

// Tidy forgets idle routes and departures: their shards may have split, and their nodes left.
func (s *Sender) Tidy(now time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()
	maps.DeleteFunc(s.shared, func(_ slotKey, d *sendSlot) bool { return d.timer == nil && now.After(d.next) })
	maps.DeleteFunc(s.routes, func(_ routeKey, r *route) bool {
		return len(r.recipients) == 0 && r.open == 0 && !r.planned && now.After(r.alone.next)
	})
}
