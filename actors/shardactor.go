package actors

import (
	"container/list"
	"context"
	"fmt"
	"log/slog"
	"maps"
	"runtime/debug"
	"slices"
	"time"

	"github.com/asynkron/protoactor-go/actor"

	"writ/actors/internal/activation"
	"writ/actors/internal/admission"
	"writ/actors/internal/purge"
	"writ/actors/internal/relay"
	"writ/actors/internal/timerqueue"
	"writ/base/model"
)

// shardActor is the permanent actor of one hosted shard. It is the only actor that knows which entities are
// active, and the only one that sends them work.
type shardActor struct {
	rt         *Runtime
	shard      *shard
	leadership Leadership // nil while this node is not the leader
	// epoch and term are those of the newest leadership so far.
	epoch, term uint64
	// entries holds the entities that are active or stopping in this term.
	entries map[model.Ref]*entry
	// children holds every activation that has not terminated, by the id of its PID. It includes those of
	// earlier terms.
	children map[string]*entry
	// contended holds the entries whose calls have had to wait, each with the time at which it last kept up.
	contended map[*entry]time.Time
	// forSinks holds the deliveries to sinks that wait for memory.
	forSinks map[*admission.Call]struct{}
	// probation and used are two LRU lists of the entries, least recently used first. Every entry starts in
	// s.probation. It moves to s.used once its entity counts as frequently used: it has received
	// probationUses calls, and not all of them within one tick.
	probation, used list.List
	// busy is the number of activations that are stopping or have declined to stop (see entry.busy).
	// busyBytes is the total size of their states, each measured when the activation became busy.
	busy      int
	busyBytes int64
	now       time.Time // the time of the last tick, which is precise enough for idle times
	restarts  restarts
	backlog   *relay.Backlog    // nil while there is no leadership
	timers    *timerqueue.Queue // nil while there is no leadership
	purger    *purge.Purger     // nil while there is no leadership
	closing   bool
}

// entry is the shard actor's record of one activation.
type entry struct {
	ref   model.Ref
	pid   *actor.PID
	owner *shardActor
	// calls and events count the entity's calls and event deliveries that are in progress. Whichever
	// goroutine answers a call or delivery also decrements the matching count.
	calls  admission.Gauge
	events admission.Gauge
	activation.Usage

	// The remaining fields are accessed only by the shard actor.
	state        entryState
	held         []*admission.Call // calls that arrived while the activation was stopping
	bounced      []*admission.Call // calls that the activation handed back; older than those in e.held
	usedAt       time.Time         // time of the activation's last call, or of its last check for idleness
	list         *list.List        // the shard actor's LRU list that holds this entry: "probation" or "used"
	place        *list.Element
	uses         uint8 // number of calls, up to probationUses
	recurs       bool  // set if the activation has received a call after the tick in which it started
	busy         bool  // set if the activation is stopping, or declined to stop and has had no call since
	countedBytes int64 // the state size that this entry has added to shardActor.busyBytes
	// reserved is the activation's reservation of memory when it was last looked at, and reservedAt is since
	// when it has had that size. See writeOffHung.
	reserved   int64
	reservedAt time.Time
}

// entryState determines what the shard actor does with calls for an entity.
type entryState int

const (
	// serving means that calls are passed to the activation. The next state is "ending" or "orphaned".
	serving entryState = iota
	// ending means that the activation has been asked to stop, and calls are held back until it has. If it
	// declines to stop, the state returns to "serving".
	ending
	// orphaned means that the activation belongs to an earlier term, and the shard actor only waits for it to
	// stop.
	orphaned
)

func newShardActor(rt *Runtime, s *shard) *shardActor {
	return &shardActor{
		rt: rt, shard: s, entries: map[model.Ref]*entry{}, children: map[string]*entry{},
		forSinks: map[*admission.Call]struct{}{}, contended: map[*entry]time.Time{}, now: time.Now(),
	}
}

// Receive handles one message. It recovers from a panic, so that a failure loses only that message and never
// the shard.
func (s *shardActor) Receive(c actor.Context) {
	defer func() {
		if p := recover(); p != nil {
			s.rt.log.Error("a shard actor panicked", s.attr(), slog.Any("panic", p),
				slog.String("stack", string(debug.Stack())))
			if call, ok := c.Message().(*admission.Call); ok {
				call.Refuse(model.Errorf(model.OutcomeUnknown,
					"the node failed while accepting the call: retry with the same key"))
			}
		}
	}()
	switch m := c.Message().(type) {
	case *admission.Call:
		s.take(c, m)
	case *batch:
		s.takeBatch(c, m)
	case sinkGrant:
		s.onSinkGrant(c, m.call)
	case *lead:
		s.begin(m.leadership)
	case *leadershipEnded:
		if s.leadership == m.leadership {
			s.endTerm(false)
		}
	case *broken:
		s.onBroken(m.entry)
	case *busy:
		s.resume(m.entry)
	case *bounced:
		s.onBounced(c, m.entry, m.call)
	case *finished:
		c.Stop(m.entry.pid)
	case *actor.Terminated:
		s.onTerminated(c, m.Who)
	case *resumable:
		if m.leadership == s.leadership && s.leads() {
			s.resumeLanes(c, m.page)
		}
	case timerqueue.Message:
		if s.leads() {
			s.timers.Receive(m, func(call *admission.Call) { s.take(c, call) })
		}
	case listEntries:
		m.reply <- slices.Collect(maps.Values(s.entries))
	case tick:
		s.housekeep(c, m.now)
	case relay.RoutesChanged:
		if s.leads() {
			s.backlog.RoutesChanged()
		}
		for _, e := range s.entries {
			if e.Relaying.Load() > 0 {
				s.rt.system.Send(e.pid, m)
			}
		}
	case shutdown:
		s.closing = true
		s.endTerm(true)
		s.stopIfDrained(c)
	}
}

func (s *shardActor) attr() slog.Attr { return slog.Uint64("shard", uint64(s.shard.Number)) }

// leads reports whether the shard actor holds a live leadership and is not shutting down.
func (s *shardActor) leads() bool {
	return s.leadership != nil && s.leadership.Context().Err() == nil && !s.closing
}

// refusal returns the error for a call that arrives while the shard actor does not lead.
func (s *shardActor) refusal() *model.Error {
	if s.closing {
		return errClosed()
	}
	return activation.NotLeading(s.rt.cfg.Node, s.shard.Number)
}

// begin starts a term. It ignores a Leadership that arrives after a newer one: the older one has already
// ended, and accepting it would make the shard refuse all work until the next term.
func (s *shardActor) begin(leadership Leadership) {
	epoch, term := leadership.Epoch(), leadership.Term()
	if epoch < s.epoch || epoch == s.epoch && term < s.term {
		return
	}
	s.endTerm(false)
	if s.closing {
		return
	}
	s.leadership, s.epoch, s.term = leadership, epoch, term
	s.rt.sender.Lead(leadership)
	s.shard.latestLeadership.Store(&leadership)
	// Tell the shard actor when this Leadership ends. Every Leadership does end, so the callback never needs
	// to be unregistered. The message is ignored if a later term has begun or the shard actor has stopped.
	context.AfterFunc(leadership.Context(), func() { s.rt.system.Send(s.shard.shardActor, &leadershipEnded{leadership}) })
	s.backlog = s.startBacklog()
	s.shard.backlog.Store(s.backlog)
	cfg, system, number, store, self := &s.rt.cfg, s.rt.system, s.shard.Number, s.shard.store, s.shard.shardActor
	s.timers = timerqueue.Start(cfg, system, timerqueue.Shard{
		Number: number, Store: store, Leadership: leadership, Actor: self, Refusals: &s.shard.timerRefusals,
		Memory: s.rt.shardShare,
	})
	s.purger = purge.New(cfg, system, s.rt.sender, purge.Shard{
		Number: number, Store: store, Leadership: leadership, Actor: self, Failures: &s.shard.purgeFailures, Senders: &s.shard.Senders,
	})
	s.rt.log.Info("shard is led", s.attr(), slog.Uint64("epoch", epoch), slog.Uint64("term", term))
}

// endTerm stops all activations and refuses the calls that are held for them. If the parameter "now" is true,
// the activations stop without waiting for their proposed records to commit.
func (s *shardActor) endTerm(now bool) {
	if s.leadership != nil {
		s.rt.log.Info("this node no longer leads the shard", s.attr(), slog.Uint64("term", s.leadership.Term()))
		s.backlog.Stop()
		s.timers.Stop()
		s.purger.Stop()
	}
	s.leadership, s.timers, s.purger = nil, nil, nil
	s.backlog, s.restarts = nil, restarts{}
	s.shard.backlog.Store(nil)
	for _, e := range s.entries {
		e.state = orphaned
		s.rt.system.Send(e.pid, activation.Revoke{Now: now})
		s.refuseHeld(e)
	}
	// Make the activations of earlier terms stop at once too. They may still be waiting for their proposed
	// records to commit.
	if now {
		for _, e := range s.children {
			s.rt.system.Send(e.pid, activation.Revoke{Now: true})
		}
	}
	for call := range s.forSinks {
		call.Refuse(s.refusal())
	}
	clear(s.forSinks)
	clear(s.entries)
	s.busy, s.busyBytes = 0, 0
	s.shard.crowded.clear()
	s.probation.Init()
	s.used.Init()
}

func (s *shardActor) refuseHeld(e *entry) {
	for _, c := range append(e.bounced, e.held...) {
		c.Refuse(s.refusal())
	}
	e.bounced, e.held = nil, nil
}

// take routes one call to the activation of its entity.
func (s *shardActor) take(c actor.Context, call *admission.Call) {
	now := time.Now()
	if e := s.admit(c, now, call); e != nil {
		s.enqueue(e, now, call)
	}
}

// enqueue adds calls to the queue of an activation.
func (s *shardActor) enqueue(e *entry, now time.Time, calls ...*admission.Call) {
	notify, contended := e.Queue.Push(now, calls...)
	if notify {
		s.rt.system.Send(e.pid, activation.CallsWait{})
	}
	if contended && s.contended[e].IsZero() {
		s.contended[e] = now
	}
}

// admit counts a call against its entity's limits, and returns the entry of the activation that should get
// the call. It starts that activation if necessary. It returns nil if the caller has nothing to send, because
// the call was refused, held back or passed to the purger, or is a read that needs no activation.
func (s *shardActor) admit(c actor.Context, now time.Time, call *admission.Call) *entry {
	if !s.leads() {
		call.Refuse(s.refusal())
		return nil
	}
	if call.Abandoned(now) {
		call.Refuse(admission.ErrAbandoned())
		return nil
	}
	if req, ok := call.Work.(*purge.Request); ok {
		s.purger.Take(call, req)
		return nil
	}
	call.Class = activation.ClassOf(call)
	delivery, isEvent := call.Work.(*activation.Delivery)
	if isEvent && !delivery.IsPoll() && call.Loan == nil && s.rt.cfg.Registry.Kind(call.Ref.Kind) == nil {
		s.awaitSinkMemory(call, activation.WorkBytes(call.Size)+delivery.JSONBytes)
		return nil
	}
	e := s.entries[call.Ref]
	if e == nil {
		// On a crowded shard, reads get an activation too, so that the limits of their entity apply.
		if s.shard.calls.Load() <= int64(s.rt.cfg.Limits.EntityCalls/2) && activation.ReadInactive(call, &s.shard.Shard, s.leadership) {
			return nil
		}
		var err error
		if e, err = s.activate(c, call.Ref); err != nil {
			s.rt.log.Error("cannot start an activation", s.attr(), slog.Any("error", err))
			call.Refuse(model.Errorf(model.NotExecuted,
				"the entity could not be started: retry with the same key; the log of node %s says why", s.rt.cfg.Node))
			return nil
		}
	}
	count, limits := &e.calls, &s.rt.cfg.Limits
	if isEvent || activation.IsDirectResult(call) {
		count = &e.events
	}
	if full := call.EnterEntity(count, limits); full != nil {
		if count == &e.calls && *full == admission.EntityCalls(limits) {
			s.shard.crowded.add(e, limits.EntityCalls)
		}
		call.Refuse(admission.ErrCrowded(*full))
		return nil
	}
	s.touch(e)
	s.markBusy(e, false)
	if e.state != serving {
		e.held = append(e.held, call)
		return nil
	}
	return e
}

// activate starts the activation of an entity.
func (s *shardActor) activate(c actor.Context, ref model.Ref) (*entry, error) {
	e := &entry{ref: ref, owner: s}
	e.Memory.Owner = &e.ref
	s.evictIfNeeded()
	pid, err := s.rt.system.Spawn(c, activation.New(s.rt.node, &s.shard.Shard, s.leadership, s.backlog, ref, &e.Usage, e))
	if err != nil {
		return nil, fmt.Errorf("spawn: %w", err)
	}
	e.pid = pid
	e.usedAt = s.now
	e.list, e.place = &s.probation, s.probation.PushBack(e)
	s.entries[ref] = e
	s.children[pid.Id] = e
	s.shard.activations.Add(1)
	s.rt.cfg.Metrics.Add(Activations, "", 1)
	return e, nil
}

// onTerminated removes a stopped activation, and starts the entity again if it has calls or undelivered
// events.
func (s *shardActor) onTerminated(c actor.Context, who *actor.PID) {
	e := s.children[who.Id]
	if e == nil {
		return
	}
	delete(s.children, who.Id)
	delete(s.contended, e)
	s.shard.activations.Add(-1)
	if e.Exit.Idle {
		s.rt.cfg.Metrics.Add(Passivations, "", 1)
	}
	if e.state == orphaned {
		s.stopIfDrained(c)
		return
	}
	if e.state == serving {
		s.rt.log.Error("an entity actor stopped unexpectedly", s.attr(), slog.String("entity", e.ref.String()))
	}
	delete(s.entries, e.ref)
	s.markBusy(e, false)
	s.shard.crowded.forget(e)
	e.list.Remove(e.place)
	calls := slices.Concat(e.bounced, e.Queue.Drain(), e.held)
	for _, call := range calls {
		s.take(c, call)
	}
	if (e.Exit.Undelivered || e.Exit.Failed) && s.leads() {
		s.restart(c, e.ref, e.Exit)
	}
}

// stopIfDrained stops the shard actor if it is shutting down and all of its activations have terminated.
func (s *shardActor) stopIfDrained(c actor.Context) {
	if !s.closing || len(s.children) > 0 {
		return
	}
	select {
	case <-s.shard.ended:
	default:
		c.Stop(c.Self())
		close(s.shard.ended)
	}
}
