package actors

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
	intervalLeast = 4 * time.Millisecond
	maxInterval   = 12 * time.Millisecond
	rowInterval   = time.Millisecond
	// Every open batch of a route beyond batchesOpen adds batchSlowdown to the interval. A batch is
	// open until its slowest lane is answered, so a fixed bound would let lanes that hang
	// stop all others; with none they would use up the streams of a connection.
	batchesOpen   = 32
	batchSlowdown = 500 * time.Microsecond
)

// departure is the next call for the routes that share it. It is guarded by sender.mu.
type departure struct {
	node   string // that leads their shards; "" for the departure of a single route
	routes []*route
	next   time.Time   // the earliest for it
	timer  *time.Timer // not nil from when it is planned until its batches are packed
}

// departureKey is a routeKey with a node in place of the shard.
type departureKey struct {
	node           string
	again, outside bool
}

// plan has a route send a batch with its next departure. The caller holds mu.
func (s *sender) plan(r *route) {
	if r.planned || !s.sendable(r) {
		return
	}
	d := s.departureOf(r)
	r.planned, d.routes = true, append(d.routes, r)
	s.schedule(d, time.Duration(max(0, r.open-batchesOpen))*batchSlowdown)
}

// departureOf is that of the shard's leader, if it is known and takes bundles. A route whose
// batches hang leaves alone, so that its slowdown holds up no other.
func (s *sender) departureOf(r *route) *departure {
	if s.bundler == nil || r.open > batchesOpen || s.rt.cfg.Format() < format.Bundles {
		return &r.alone
	}
	key := departureKey{s.bundler.LeaderOf(r.key.shard), r.key.again, r.key.outside}
	if key.node == "" {
		return &r.alone
	}
	if s.shared[key] == nil {
		s.shared[key] = &departure{node: key.node}
	}
	return s.shared[key]
}

func (s *sender) schedule(d *departure, slowdown time.Duration) {
	if d.timer != nil || len(d.routes) == 0 || s.life.Err() != nil {
		return
	}
	s.wg.Add(1)
	d.timer = time.AfterFunc(max(batchDelay, time.Until(d.next)+slowdown), func() {
		defer s.wg.Done()
		s.depart(d.node, s.load(d))
	})
}

func (s *sender) callOff(d *departure) {
	if d.timer != nil && d.timer.Stop() {
		s.wg.Done()
	}
}

// load packs a batch of each route, and plans the next departure.
func (s *sender) load(d *departure) (parcels []*parcel) {
	s.mu.Lock()
	defer s.mu.Unlock()
	routes, rows, backlog := d.routes, 0, false
	d.routes = nil // pack unlocks: routes that come meanwhile take the next departure
	for _, r := range routes {
		p := s.pack(r)
		rows, backlog = max(rows, p.rows), backlog || p.rows >= batchLanes || p.bytes >= batchBytes/2
		if len(p.jobs) == 0 {
			r.open--
			continue
		}
		parcels = append(parcels, p)
	}
	interval := intervalLeast
	if !backlog {
		interval = min(max(interval, time.Duration(rows)*rowInterval), maxInterval)
	}
	d.timer, d.next = nil, time.Now().Add(interval)
	for _, r := range routes {
		r.planned = false
		s.plan(r)
	}
	s.schedule(d, 0)
	return parcels
}

// depart sends batches in as few calls as the size of a message allows.
func (s *sender) depart(node string, parcels []*parcel) {
	for len(parcels) > 0 {
		n, bytes := 1, parcels[0].bytes
		for ; n < len(parcels) && bytes+parcels[n].bytes <= batchBytes; n++ {
			bytes += parcels[n].bytes
		}
		call := parcels[:n]
		parcels = parcels[n:]
		if len(parcels) == 0 {
			s.carry(node, call...)
		} else {
			s.wg.Go(func() { s.carry(node, call...) })
		}
	}
}

// tidy forgets idle routes and departures: their shards may have split, and their nodes left.
func (s *sender) tidy(now time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()
	maps.DeleteFunc(s.shared, func(_ departureKey, d *departure) bool { return d.timer == nil && now.After(d.next) })
	maps.DeleteFunc(s.routes, func(_ routeKey, r *route) bool {
		return len(r.recipients) == 0 && r.open == 0 && !r.planned && now.After(r.alone.next)
	})
}
