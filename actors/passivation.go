package actors

import (
	"container/list"
	"time"

	"github.com/asynkron/protoactor-go/actor"

	"writ/actors/internal/activation"
	"writ/actors/internal/admission"
)

// An activation stops without losing work as follows. The shard actor sends
// retire and holds back new work; earlier work is ahead of retire in the
// mailbox. The activation answers either busy, and receives the held work, or
// finished, and is stopped. An activation that fails first sends broken,
// bounces the work that precedes retire, and finishes when all its records have
// their results. The next activation starts only after Terminated.

const (
	// probationSize is the number of entities per shard that stay in memory although they are rarely used.
	// When there are far more entities than fit, a large cache would rarely be hit, and the
	// garbage collector would have to scan it all the same.
	probationSize = 512
	// probationUses is how often an entity must be used to stay. Among a million entities, a second
	// use by chance or by a retry is common enough to double the size of the cache.
	probationUses = 3
	// activationBytes is about the heap that an idle activation takes beside its state, and
	// stateFactor how much larger a state is in memory than encoded.
	activationBytes = 1536
	stateFactor     = 3
)

// touch notes that an entity has work.
func (s *shardActor) touch(e *entry) {
	e.uses, e.recurs = min(e.uses+1, probationUses), e.recurs || !e.usedAt.Equal(s.now)
	if e.uses == probationUses && e.recurs && e.state == serving && e.list == &s.probation {
		s.probation.Remove(e.place)
		e.list, e.place = &s.used, s.used.PushBack(e)
	}
	e.usedAt, e.workedAt = s.now, s.now
	e.list.MoveToBack(e.place)
	s.takeover.release(e)
}

// excess is how far the idle activations of a shard are over each of their bounds. Busy
// ones do not count: while a destination is away, no others would live beside them.
type excess struct {
	count          int
	states, memory int64
}

func (s *shardActor) excess() excess {
	cfg := &s.rt.cfg
	count, states := len(s.entries)-s.busy, s.shard.States.Load()-s.busyBytes
	x := excess{count: count - cfg.Limits.Activations, states: states - cfg.Limits.ActivationBytes}
	if cfg.IdleBytes != nil {
		x.memory = int64(count)*activationBytes + stateFactor*states - s.idleBytes()
	}
	return x
}

// idleBytes is this shard's part of Config.IdleBytes.
func (s *shardActor) idleBytes() int64 { return s.rt.cfg.IdleBytes() / max(1, s.rt.hosted.Load()) }

func (x *excess) none() bool { return x.count <= 0 && x.states <= 0 && x.memory <= 0 }

func (x *excess) subtract(e *entry) {
	state := e.Bytes.Load()
	x.count, x.states, x.memory = x.count-1, x.states-state, x.memory-activationBytes-stateFactor*state
}

// unused reports whether an activation has no work that the shard actor knows of.
func (e *entry) unused() bool {
	return e.state == serving && e.calls.Load() == 0 && e.events.Load() == 0
}

// evictIfNeeded is called before each activation, so that memory is bounded between two sweeps
// too. It looks at two candidates, and so catches up after some were not ready to go.
func (s *shardActor) evictIfNeeded() {
	for range 2 {
		from := &s.probation
		if from.Len() < probationSize {
			if s.excess().memory <= 0 {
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
		if e.unused() && !e.starting && e.Relaying.Load() == 0 {
			s.retire(e)
		}
	}
}

// sweep asks idle activations to end: all that were last used by the time oldest, and
// as many others as are over the bounds, least recently used first.
func (s *shardActor) sweep(oldest time.Time) {
	over := s.excess()
	for _, from := range []*list.List{&s.probation, &s.used} {
		for range from.Len() {
			e := from.Front().Value.(*entry)
			if e.usedAt.After(oldest) && over.none() {
				break
			}
			e.usedAt = s.now // whatever it answers, it has its turn only once
			from.MoveToBack(e.place)
			if e.unused() {
				if !e.busy {
					over.subtract(e)
				}
				s.retire(e)
			}
		}
	}
}

func (s *shardActor) retire(e *entry) {
	e.state = ending
	e.list.Remove(e.place) // it is no candidate any more
	s.markBusy(e, true)    // if it still counted, the next sweep would end another one in its place
	s.rt.system.Send(e.pid, activation.Retire{WithEvents: e.evicted})
}

// onBroken holds work back from an activation that takes no more.
func (s *shardActor) onBroken(e *entry) {
	if e.state == serving {
		s.retire(e)
	}
}

// resume gives a busy activation what was held back from it.
func (s *shardActor) resume(e *entry) {
	if e.state != ending {
		return
	}
	e.state, e.evicted = serving, false
	e.place = e.list.PushBack(e)
	s.markBusy(e, true)
	for _, call := range e.held {
		s.rt.system.Send(e.pid, call)
	}
	e.held = nil
}

// markBusy notes whether an activation ends, or would not end when it was asked.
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

// onBounced keeps work that an ending activation has not begun.
func (s *shardActor) onBounced(c actor.Context, e *entry, call *admission.Call) {
	if e.state == ending {
		e.bounced = append(e.bounced, call)
		return
	}
	s.take(c, call)
}

// housekeep is what a shard actor does with time.
func (s *shardActor) housekeep(c actor.Context, now time.Time) {
	s.now = now
	if !s.leads() {
		return
	}
	if s.rt.cfg.Shedding() {
		s.sweep(now)
	} else {
		s.sweep(now.Add(-s.rt.cfg.Passivation))
	}
	s.shard.crowded.tidy(s.rt.cfg.Limits.EntityCalls)
	s.rotateBacklog()
	s.takeover.retry(s, c)
	s.timers.Tick(now)
	s.purger.Tick()
}
