package actors

import (
	"container/list"
	"time"

	"github.com/asynkron/protoactor-go/actor"

	"writ/actors/internal/activation"
	"writ/actors/internal/admission"
)

// An activation is stopped without losing work, by the following exchange of messages. The shard actor sends
// Retire, and holds back new work from then on. All earlier work is already in the activation's
// queue. If the activation answers Busy, it keeps running and receives the held work. Otherwise it
// stops.
//
// An activation that fails sends Broken to the shard actor. Until Retire arrives, it passes every call back
// to the shard actor. Once all of its proposed records have succeeded or failed, it sends Finished, and is stopped.
//
// The entity's next activation starts only after the shard actor has received Terminated for the old one.

const (
	// probationSize limits the probation list, which holds a shard's entities that are in memory but have
	// rarely been used. The limit is small because a large cache would rarely be hit when there are far more
	// entities than fit, and the garbage collector would still have to scan it.
	probationSize = 512
	// probationUses is the number of calls after which an entity counts as frequently used. It then leaves
	// the probation list, from which entities are evicted early. Two calls would be too few: among a million
	// entities, so many get a second call, by chance or from a retry, that the cache would double in size.
	probationUses = 3
	// activationBytes is the approximate heap size of an idle activation without its state.
	activationBytes = 1536
)

// touch records that an entity has received a call. Rarely used entities are on the probation list, and leave
// memory early. Once an entity is used often, touch moves it to the main LRU list (s.used), where it stays in
// memory longer.
func (s *shardActor) touch(e *entry) {
	e.uses, e.recurs = min(e.uses+1, probationUses), e.recurs || !e.usedAt.Equal(s.now)
	if e.uses == probationUses && e.recurs && e.state == serving && e.list == &s.probation {
		s.probation.Remove(e.place)
		e.list, e.place = &s.used, s.used.PushBack(e)
	}
	e.usedAt = s.now
	e.list.MoveToBack(e.place)
}

// excess returns the bytes by which the idle activations of a shard exceed Limits.ActivationBytes, or their
// equal share of Config.IdleBytes. Busy activations are not counted. If they were, activations that keep
// retrying events to an unreachable destination could fill the limit, and all others would be evicted.
func (s *shardActor) excess() int64 {
	cfg := &s.rt.cfg
	limit := cfg.Limits.ActivationBytes
	if cfg.IdleBytes != nil {
		limit = min(limit, cfg.IdleBytes()/max(1, s.rt.hosted.Load()))
	}
	return heapBytes(int64(len(s.entries)-s.busy), s.shard.States.Load()-s.busyBytes) - limit
}

// heapBytes estimates the memory of idle activations, given their number and the weight of their states.
func heapBytes(activations, states int64) int64 {
	return activations*activationBytes + activation.StateFactor*states
}

// unused reports whether an activation has no work that the shard actor knows of.
func (e *entry) unused() bool {
	return e.state == serving && e.calls.Load() == 0 && e.events.Load() == 0
}

// evictIfNeeded evicts up to two idle entities if memory is short, or if the list of rarely used entities
// (s.probation) is full. It runs before each new activation, so that memory also stays bounded between
// periodic sweeps. Evicting two lets it catch up after earlier runs that found only busy entities.
func (s *shardActor) evictIfNeeded() {
	for range 2 {
		from, short := &s.probation, s.probation.Len() < probationSize
		if short {
			if s.excess() <= 0 {
				return
			}
			if from.Len() < s.used.Len() {
				from = &s.used
			}
		}
		if from.Len() == 0 {
			return
		}
		e := from.Front().Value.(*entry)
		from.MoveToBack(e.place)
		// An entity that is sending declines to stop. Ask it only if memory is short: it then drops its state,
		// and no longer counts as idle.
		if e.unused() && e.UnreadResumes.Load() == 0 && (e.Relaying.Load() == 0 || short && !e.busy) {
			s.retire(e)
		}
	}
}

// sweep asks idle activations to stop, least recently used first. It picks all that have not been used since
// the given time, and as many others as are needed to meet the shard's limit on their memory.
func (s *shardActor) sweep(oldest time.Time) {
	over := s.excess()
	for _, from := range []*list.List{&s.probation, &s.used} {
		for range from.Len() {
			e := from.Front().Value.(*entry)
			if e.usedAt.After(oldest) && over <= 0 {
				break
			}
			// Move the entry to the back of the list, so that this sweep does not visit it again even if it
			// stays active.
			e.usedAt = s.now
			from.MoveToBack(e.place)
			if e.unused() {
				if !e.busy {
					over -= heapBytes(1, e.Bytes.Load())
				}
				s.retire(e)
			}
		}
	}
}

func (s *shardActor) retire(e *entry) {
	e.state = ending
	// Take the entity off its LRU list, so that it is not picked for eviction again.
	e.list.Remove(e.place)
	// Stop counting this entity as idle, since it is already being evicted. Otherwise the next sweep would
	// still find too many idle entities, and would evict another one.
	s.markBusy(e, true)
	s.rt.system.Send(e.pid, activation.Retire{})
}

// onBroken retires an activation that has reported that it accepts no more work.
func (s *shardActor) onBroken(e *entry) {
	if e.state == serving {
		s.retire(e)
	}
}

// resume handles an activation that has declined to stop, and sends it the work that was held back.
func (s *shardActor) resume(e *entry) {
	if e.state != ending {
		return
	}
	e.state = serving
	e.place = e.list.PushBack(e)
	s.markBusy(e, false) // count the state again, because the activation may have unloaded it
	s.markBusy(e, true)
	s.enqueue(e, time.Now(), e.held...)
	e.held = nil
}

// markBusy sets e.busy and updates the shard's totals of busy entries. An entry is busy if it is stopping or
// has declined to stop, and it then does not count as an idle activation.
func (s *shardActor) markBusy(e *entry, busy bool) {
	if e.busy == busy {
		return
	}
	e.busy = busy
	if busy {
		e.countedBytes = e.Bytes.Load()
		s.busy, s.busyBytes = s.busy+1, s.busyBytes+e.countedBytes
	} else {
		s.busy, s.busyBytes = s.busy-1, s.busyBytes-e.countedBytes
	}
}

// onBounced handles a call that a stopping activation has returned without starting it. The call is kept for
// the entity's next activation.
func (s *shardActor) onBounced(c actor.Context, e *entry, call *admission.Call) {
	if e.state == ending {
		e.bounced = append(e.bounced, call)
		return
	}
	s.take(c, call)
}

// housekeep does the shard actor's periodic work. It runs at every tick.
func (s *shardActor) housekeep(c actor.Context, now time.Time) {
	s.now = now
	s.writeOffHung()
	s.watchQueues()
	if !s.leads() {
		return
	}
	if s.rt.cfg.Shedding() {
		s.sweep(now)
	} else {
		s.sweep(now.Add(-s.rt.cfg.Passivation))
	}
	s.shard.crowded.tidy(s.rt.cfg.Limits.EntityCalls)
	s.backlog.Tidy()
	s.restartDue(c)
	s.timers.Tick(now)
	s.purger.Tick()
}

// writeOffHung stops counting the memory of activations that have held it for Config.Patience while other
// work waits, so that a handler that never returns blocks only its own entity. It does nothing while the
// heap is really full.
func (s *shardActor) writeOffHung() {
	memory := s.rt.node.Memory()
	if waiting, _ := memory.Waiting(); waiting == 0 || s.rt.cfg.Shedding() {
		return
	}
	for _, e := range s.children {
		switch reserved := e.Memory.Bytes(); {
		case reserved != e.reserved:
			e.reserved, e.reservedAt = reserved, s.now
		case reserved > 0 && s.now.Sub(e.reservedAt) >= s.rt.cfg.Patience:
			memory.WriteOff(&e.Memory)
		}
	}
}
