package actors

import "math"

// An entity whose events cannot be delivered stays in memory, with its relay, to retry them. While a
// destination is down, there may be far more such entities than fit into memory. Their events are safe in the
// store, so the entities take turns: the shard actor evicts some of them, and later finds them in the store
// and starts them again (see takeover.go).

const (
	// sendingBytes is the approximate heap size of an activation that has a relay and one lane.
	sendingBytes = 4096
	// minBacklog is the lower bound of maxBacklog. Each shard may keep this many entities in memory to retry
	// their events, even when memory is exhausted.
	minBacklog = 128
	// turnTicks is the number of ticks for which an entity may stay in memory to retry its events, before it
	// can be evicted to make room for another such entity.
	turnTicks = 3
)

// maxBacklog returns the number of entities that may stay in memory only to send their events. Together they
// may use twice the shard's memory budget for idle entities.
func (s *shardActor) maxBacklog() int {
	if s.rt.cfg.IdleBytes == nil {
		return math.MaxInt
	}
	return int(max(minBacklog, s.idleBytes()/(sendingBytes/2)))
}

// rotateBacklog limits the number of entities that are in memory only to retry undelivered events. If there
// are too many, it evicts some that have had no call for turnTicks ticks, so that other entities get a turn
// to send. It runs at every tick.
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
