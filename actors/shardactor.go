package actors

import (
	"container/list"
	"context"
	"fmt"
	"log/slog"
	"runtime/debug"
	"sync/atomic"
	"time"

	"github.com/asynkron/protoactor-go/actor"

	"writ/actors/entity"
)

// shardActor is the permanent actor of one hosted shard. It alone knows which entities
// are active, and it alone gives them work.
type shardActor struct {
	rt         *Runtime
	shard      *shard
	leadership Leadership // nil: none
	// epoch and term are those of the newest leadership so far.
	epoch, term uint64
	// entries: entities that are active or ending in this term.
	entries map[entity.Ref]*entry
	// children: every child that has not terminated, by the id of its PID; also
	// those of terms that have ended.
	children map[string]*entry
	// probation and used hold the entries that are serving, least recently used first. An entity starts on
	// probation, and moves to used when it has had probationUses pieces of work, and not all in one tick.
	probation, used list.List
	// busy and busyBytes are how many of the entries are busy, and their bytes then.
	busy      int
	busyBytes int64
	now       time.Time // of the last tick: good enough for idle times
	takeover  takeover
	timers    timers
	purger    purger
	expiring  bool // an Expire record is in flight
	closing   bool
}

// entry is the shard actor's side of one activation.
type entry struct {
	ref entity.Ref
	pid *actor.PID
	// Work in progress, counted down by whoever answers it.
	calls  gauge
	events gauge
	// pending counts unconfirmed rows, those of commits in flight too: the activation adds
	// what it numbers, the relay takes off what is confirmed.
	pending atomic.Int64
	// relaying counts lanes that are not at rest, and work on its way to the relay. Only
	// the activation raises it from 0, so when it sees 0 it may end without leaving rows.
	relaying atomic.Int64
	// bytes of its encoded state, as the activation knows them.
	bytes atomic.Int64

	// The rest belongs to the shard actor.
	state    entryState
	held     []*call    // work that came while the activation was ending
	bounced  []*call    // work that it gave back: older than what is held
	usedAt   time.Time  // of its last work, or of the last sweep that looked at it
	workedAt time.Time  // of its last work, or of its start
	list     *list.List // probation or used
	place    *list.Element
	uses     uint8 // pieces of work, up to probationUses
	recurs   bool  // has had work in a later tick than that of its start
	starting bool  // counts against the bound of takeover
	busy     bool  // ends, or would not end when it was last asked, and has had no call since
	heavy    int64 // its bytes in busyBytes
	resumed  bool  // counted in takeover.resumed
	evicted  bool  // asked to end although it has events to send
	again    bool  // start it again when it has ended
	later    bool  // … but not at once
}

// entryState is what the shard actor does with work for the entity.
type entryState int

const (
	// serving: work is passed on. Next: ending, orphaned.
	serving entryState = iota
	// ending: work is held back until the activation has ended. Next: serving if
	// it turns out busy, gone, orphaned.
	ending
	// orphaned: of a term that has ended; the shard actor only waits for its end.
	orphaned
)

func newShardActor(rt *Runtime, s *shard) *shardActor {
	return &shardActor{rt: rt, shard: s, entries: map[entity.Ref]*entry{}, children: map[string]*entry{}, now: time.Now()}
}

// Receive handles one message. A shard actor must not die: a failure loses the
// message, never the shard.
func (g *shardActor) Receive(c actor.Context) {
	defer func() {
		if p := recover(); p != nil {
			g.rt.log.Error("a shard actor panicked", g.attr(), slog.Any("panic", p), slog.String("stack", string(debug.Stack())))
			if call, ok := c.Message().(*call); ok {
				call.refuse(entity.Errorf(entity.OutcomeUnknown, "the node failed while accepting the call: retry with the same key"))
			}
		}
	}()
	switch m := c.Message().(type) {
	case *call:
		g.take(c, m)
	case *batch:
		g.takeBatch(c, m)
	case *lead:
		g.begin(m.leadership)
	case *leadershipEnded:
		if g.leadership == m.leadership {
			g.endTerm(false)
		}
	case *loaded:
		g.started(c, m.entry)
	case *broken:
		g.breakOff(m.entry)
	case *busy:
		g.carryOn(m.entry)
	case *bounced:
		g.takeBack(c, m.entry, m.call)
	case *finished:
		m.entry.again, m.entry.later = m.rows || m.failed, m.failed
		if m.idle {
			g.rt.cfg.Metrics.Add(Passivations, "", 1)
		}
		c.Stop(m.entry.pid)
	case *actor.Terminated:
		g.onTerminated(c, m.Who)
	case *page:
		g.turnPage(c, m)
	case *timerSet:
		if m.leadership == g.leadership {
			g.timers.arm(g, m.next)
		}
	case *timerDue:
		if m.leadership == g.leadership && g.leads() {
			g.timers.look(g)
		}
	case *timerRead:
		g.timersRead(c, m)
	case *timerDone:
		g.timerDone(m)
	case *purged:
		g.passEnded(m)
	case *expired:
		g.expiring = g.expiring && m.leadership != g.leadership
	case tick:
		g.housekeep(c, m.now)
	case routesChanged:
		for _, e := range g.entries {
			if e.relaying.Load() > 0 {
				g.rt.send(e.pid, m)
			}
		}
	case shutdown:
		g.closing = true
		g.endTerm(true)
		g.rest(c)
	}
}

func (g *shardActor) attr() slog.Attr { return slog.Uint64("shard", uint64(g.shard.number)) }

// leads reports whether the shard actor may work now.
func (g *shardActor) leads() bool {
	return g.leadership != nil && g.leadership.Context().Err() == nil && !g.closing
}

// refusal is the answer to work that cannot be taken.
func (g *shardActor) refusal() *entity.Error {
	if g.closing {
		return errClosed()
	}
	return notLeading(g.rt.cfg.Node, g.shard.number)
}

func notLeading(node string, shard uint32) *entity.Error {
	return entity.Errorf(entity.NotExecuted, "node %s does not lead shard %d", node, shard)
}

// begin starts a term. A Leadership may arrive late. An older one has already
// ended, and if it replaced the newer one, all work would be refused until the
// next term.
func (g *shardActor) begin(leadership Leadership) {
	epoch, term := leadership.Epoch(), leadership.Term()
	if epoch < g.epoch || epoch == g.epoch && term < g.term {
		return
	}
	g.endTerm(false)
	if g.closing {
		return
	}
	g.leadership, g.epoch, g.term = leadership, epoch, term
	// No cleanup is needed, because every Leadership ends. The message is
	// ignored if it finds a later Leadership or no shard actor.
	context.AfterFunc(leadership.Context(), func() { g.rt.send(g.shard.shardActor, &leadershipEnded{leadership}) })
	g.takeover.begin(g)
	g.timers.begin(g)
	g.rt.log.Info("shard is led", g.attr(), slog.Uint64("epoch", epoch), slog.Uint64("term", term))
}

// endTerm ends all activations and refuses what waits for them. now: without
// waiting for records in flight.
func (g *shardActor) endTerm(now bool) {
	if g.leadership != nil {
		g.rt.log.Info("this node no longer leads the shard", g.attr(), slog.Uint64("term", g.leadership.Term()))
	}
	g.leadership, g.expiring = nil, false
	g.takeover = takeover{}
	g.purger = purger{}
	g.timers.end()
	for _, e := range g.entries {
		e.state = orphaned
		g.rt.send(e.pid, revoke{now: now})
		g.refuseHeld(e)
	}
	if now { // those of earlier terms may still wait for their records
		for _, e := range g.children {
			g.rt.send(e.pid, revoke{now: true})
		}
	}
	clear(g.entries)
	g.busy, g.busyBytes = 0, 0
	g.shard.crowded.clear()
	g.probation.Init()
	g.used.Init()
}

func (g *shardActor) refuseHeld(e *entry) {
	for _, c := range append(e.bounced, e.held...) {
		c.refuse(g.refusal())
	}
	e.bounced, e.held = nil, nil
}

// take routes one call to the activation of its entity.
func (g *shardActor) take(c actor.Context, call *call) {
	if e := g.admit(c, call); e != nil {
		g.rt.send(e.pid, call)
	}
}

// admit counts a call in and finds the activation to send it to; nil if the call is
// refused or held back.
func (g *shardActor) admit(c actor.Context, call *call) *entry {
	if !g.leads() {
		call.refuse(g.refusal())
		return nil
	}
	if call.abandoned() {
		call.refuse(errAbandoned())
		return nil
	}
	if d, ok := call.work.(*delivery); ok && d.purge != nil {
		g.takePurge(call, d)
		return nil
	}
	e := g.entries[call.ref]
	if e == nil {
		var err error
		if e, err = g.activate(c, call.ref, false); err != nil {
			g.rt.log.Error("cannot start an activation", g.attr(), slog.Any("error", err))
			call.refuse(entity.Errorf(entity.NotExecuted, "the entity could not be started: retry with the same key; the log of node %s says why", g.rt.cfg.Node))
			return nil
		}
	}
	count, limits := &e.calls, g.rt.cfg.Limits
	if _, isEvent := call.work.(*delivery); isEvent {
		count = &e.events
	}
	call.leave()
	if full := count.enter(call.size, limits.entityCalls(), bound{"EntityBytes", limits.EntityBytes}); full != nil {
		if count == &e.calls && full.field == limits.entityCalls().field {
			g.shard.crowded.add(e, limits.EntityCalls)
		}
		call.refuse(errCrowded(*full))
		return nil
	}
	call.entity = count
	g.touch(e)
	g.markBusy(e, false)
	if e.state != serving {
		e.held = append(e.held, call)
		return nil
	}
	return e
}

// activate starts the activation of an entity.
func (g *shardActor) activate(c actor.Context, ref entity.Ref, starting bool) (*entry, error) {
	e := &entry{ref: ref, starting: starting, resumed: starting}
	g.evictIfNeeded()
	pid, err := g.rt.spawn(c, newActivation(g.rt, g.shard, g.leadership, e))
	if err != nil {
		return nil, fmt.Errorf("spawn: %w", err)
	}
	e.pid = pid
	e.usedAt, e.workedAt = g.now, g.now
	e.list, e.place = &g.probation, g.probation.PushBack(e)
	g.entries[ref] = e
	g.children[pid.Id] = e
	g.shard.activations.Add(1)
	g.rt.cfg.Metrics.Add(Activations, "", 1)
	return e, nil
}

// onTerminated takes note of a child's end and starts it again if there is work.
func (g *shardActor) onTerminated(c actor.Context, who *actor.PID) {
	e := g.children[who.Id]
	if e == nil {
		return
	}
	delete(g.children, who.Id)
	g.shard.activations.Add(-1)
	g.shard.states.Add(-e.bytes.Load())
	if e.starting {
		g.started(c, e)
	}
	if e.state == orphaned {
		g.rest(c)
		return
	}
	if e.state == serving {
		g.rt.log.Error("an entity actor stopped unexpectedly", g.attr(), slog.String("entity", e.ref.String()))
	}
	delete(g.entries, e.ref)
	g.markBusy(e, false)
	g.shard.crowded.forget(e)
	e.list.Remove(e.place)
	calls := append(e.bounced, e.held...)
	for _, call := range calls {
		g.take(c, call)
	}
	resumed := g.takeover.release(e)
	switch {
	case e.again && e.evicted:
		g.takeover.rescan = true
	case e.again && g.entries[e.ref] == nil:
		g.takeover.add(g, c, e.ref, e.later)
	case resumed && g.leads():
		g.takeover.pump(g, c)
	}
}

// rest ends a closing shard actor when its last child has ended.
func (g *shardActor) rest(c actor.Context) {
	if !g.closing || len(g.children) > 0 {
		return
	}
	select {
	case <-g.shard.ended:
	default:
		c.Stop(c.Self())
		close(g.shard.ended)
	}
}
