package actors

import "math"

// An entity whose events cannot be delivered stays active, with its relay, to retry them. While a
// destination is down there may be far more of those than fit into memory. Their events are safe in
// the store, so they then take turns: the shard actor evicts some, and takeover finds them again.

const (
	// sendingBytes is about the heap that an activation takes with a relay and one lane.
	sendingBytes = 4096
	// minBacklog is the number of entities per shard that retry even when memory is exhausted.
	minBacklog = 128
	// turnTicks is how long an entity may try before it has to yield to
	// another.
	turnTicks = 3
)

// maxBacklog is the number of entities that may stay in memory only to send their events. They get
// twice the memory of idle ones.
func (s *shardActor) maxBacklog() int {
	if s.rt.cfg.IdleBytes == nil {
		return math.MaxInt
	}
	return int(max(minBacklog, s.idleBytes()/(sendingBytes/2)))
}

// rotateBacklog is called with every tick. If too many entities wait for their destinations, or
// others wait in the store, it evicts those that have had their turn.
func (s *shardActor) rotateBacklog() {
	limit := s.maxBacklog()
	if len(s.entries) < limit && s.takeover.resumed == 0 {
		return
	}
	turn := turnTicks * s.rt.cfg.TickInterval()
	var waiting int
	var done []*entry
	for _, e := range s.entries {
		switch {
		case e.starting:
		case e.Relaying.Load() == 0:
			s.takeover.release(e)
		default:
			waiting++
			if e.unused() && s.now.Sub(e.workedAt) >= turn {
				done = append(done, e)
			}
		}
	}
	if waiting < limit {
		return
	}
	for _, e := range done[:min(len(done), waiting-limit/2)] {
		e.evicted = true
		s.retire(e)
	}
}
