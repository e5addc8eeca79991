package actors

import (
	"container/list"
	"time"

	"github.com/asynkron/protoactor-go/actor"

	recordv1 "writ/proto/writ/record/v1"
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
func (g *shardActor) touch(e *entry) {
	e.uses, e.recurs = min(e.uses+1, probationUses), e.recurs || !e.usedAt.Equal(g.now)
	if e.uses == probationUses && e.recurs && e.state == serving && e.list == &g.probation {
		g.probation.Remove(e.place)
		e.list, e.place = &g.used, g.used.PushBack(e)
	}
	e.usedAt, e.workedAt = g.now, g.now
	e.list.MoveToBack(e.place)
	g.takeover.release(e)
}

// excess is how far the idle activations of a shard are over each of their bounds. Busy
// ones do not count: while a destination is away, no others would live beside them.
type excess struct {
	count          int
	states, memory int64
}

func (g *shardActor) excess() excess {
	cfg := &g.rt.cfg
	count, states := len(g.entries)-g.busy, g.shard.states.Load()-g.busyBytes
	x := excess{count: count - cfg.Limits.Activations, states: states - cfg.Limits.ActivationBytes}
	if cfg.IdleBytes != nil {
		x.memory = int64(count)*activationBytes + stateFactor*states - g.idleBytes()
	}
	return x
}

// idleBytes is this shard's part of Config.IdleBytes.
func (g *shardActor) idleBytes() int64 { return g.rt.cfg.IdleBytes() / max(1, g.rt.hosted.Load()) }

func (x *excess) none() bool { return x.count <= 0 && x.states <= 0 && x.memory <= 0 }

func (x *excess) subtract(e *entry) {
	state := e.bytes.Load()
	x.count, x.states, x.memory = x.count-1, x.states-state, x.memory-activationBytes-stateFactor*state
}

// unused reports whether an activation has no work that the shard actor knows of.
func (e *entry) unused() bool {
	return e.state == serving && e.calls.items.Load() == 0 && e.events.items.Load() == 0
}

// evictIfNeeded is called before each activation, so that memory is bounded between two sweeps
// too. It looks at two candidates, and so catches up after some were not ready to go.
func (g *shardActor) evictIfNeeded() {
	for range 2 {
		from := &g.probation
		if from.Len() < probationSize {
			if g.excess().memory <= 0 {
				return
			}
			if from.Len() < g.used.Len() {
				from = &g.used
			}
		}
		if from.Len() == 0 {
			return
		}
		e := from.Front().Value.(*entry)
		from.MoveToBack(e.place)
		if e.unused() && !e.starting && e.relaying.Load() == 0 {
			g.retire(e)
		}
	}
}

// sweep asks idle activations to end: all that were last used by the time oldest, and
// as many others as are over the bounds, least recently used first.
func (g *shardActor) sweep(oldest time.Time) {
	over := g.excess()
	for _, from := range []*list.List{&g.probation, &g.used} {
		for range from.Len() {
			e := from.Front().Value.(*entry)
			if e.usedAt.After(oldest) && over.none() {
				break
			}
			e.usedAt = g.now // whatever it answers, it has its turn only once
			from.MoveToBack(e.place)
			if e.unused() {
				if !e.busy {
					over.subtract(e)
				}
				g.retire(e)
			}
		}
	}
}

func (g *shardActor) retire(e *entry) {
	e.state = ending
	e.list.Remove(e.place) // it is no candidate any more
	g.markBusy(e, true)    // if it still counted, the next sweep would end another one in its place
	g.rt.send(e.pid, retire{withEvents: e.evicted})
}

// breakOff holds work back from an activation that takes no more.
func (g *shardActor) breakOff(e *entry) {
	if e.state == serving {
		g.retire(e)
	}
}

// carryOn gives a busy activation what was held back from it.
func (g *shardActor) carryOn(e *entry) {
	if e.state != ending {
		return
	}
	e.state, e.evicted = serving, false
	e.place = e.list.PushBack(e)
	g.markBusy(e, true)
	for _, call := range e.held {
		g.rt.send(e.pid, call)
	}
	e.held = nil
}

// markBusy notes whether an activation ends, or would not end when it was asked.
func (g *shardActor) markBusy(e *entry, busy bool) {
	if e.busy == busy {
		return
	}
	e.busy = busy
	if busy {
		e.heavy = e.bytes.Load()
		g.busy, g.busyBytes = g.busy+1, g.busyBytes+e.heavy
	} else {
		g.busy, g.busyBytes = g.busy-1, g.busyBytes-e.heavy
	}
}

// takeBack keeps work that an ending activation has not begun.
func (g *shardActor) takeBack(c actor.Context, e *entry, call *call) {
	if e.state == ending {
		e.bounced = append(e.bounced, call)
		return
	}
	g.take(c, call)
}

// housekeep is what a shard actor does with time.
func (g *shardActor) housekeep(c actor.Context, now time.Time) {
	g.now = now
	if !g.leads() {
		return
	}
	if g.rt.cfg.shedding() {
		g.sweep(now)
	} else {
		g.sweep(now.Add(-g.rt.cfg.Passivation))
	}
	g.shard.crowded.tidy(g.rt.cfg.Limits.EntityCalls)
	g.rotateBacklog()
	g.takeover.retry(g, c)
	g.timers.relieve(g, now)
	g.timers.look(g)
	g.expire()
	g.purge()
}

// expire has the keys forgotten whose time has passed, by a record.
func (g *shardActor) expire() {
	if g.expiring {
		return
	}
	leadership := g.leadership
	through, ok := g.shard.store.Expirable(leadership.LogTime())
	if !ok {
		return
	}
	g.expiring = true
	rec := &recordv1.Record{Body: &recordv1.Record_Expire{Expire: &recordv1.Expire{ThroughGeneration: through}}}
	// The result does not matter: keys that are not expired now are found again
	// later.
	leadership.Propose(rec, func(error) { g.rt.send(g.shard.shardActor, &expired{leadership}) })
}
