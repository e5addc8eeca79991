package activation

import (
	"errors"
	"fmt"
	"log/slog"
	"runtime/debug"

	"github.com/asynkron/protoactor-go/actor"
	"google.golang.org/protobuf/proto"

	"writ/actors/apps/saga"
	"writ/actors/internal/admission"
	"writ/actors/internal/config"
	"writ/actors/internal/purge"
	"writ/actors/internal/relay"
	"writ/actors/internal/timerqueue"
	"writ/base/invariants"
	"writ/base/model"
	journalv1 "writ/proto/writ/journal/v1"
	nodev1 "writ/proto/writ/node/v1"
	recordv1 "writ/proto/writ/record/v1"
)

// activation is the in-memory actor of one entity during one Raft term. It owns the entity's state and the
// queue of proposed commits. Each feature, such as timers or the outbox, is implemented by one of its fields.
type activation struct {
	node       *Node
	cfg        *config.Config
	shard      *Shard
	leadership config.Leadership
	backlog    *relay.Backlog
	supervisor Supervisor
	usage      *Usage
	ref        model.Ref
	name       *recordv1.Ref     // a.ref in protobuf form, shared by the entity's records
	def        *model.Definition // nil if the kind is not defined on this node
	kinds      *model.Snapshot   // all kinds, as of the last check whether a deploy changed a.def
	self       *actor.PID

	// loaded is set while the entity's state is in memory. The first call loads it. stateSize is the state's
	// encoded size, or 0 if that is not known yet. stateWeight is at least that; see weight.
	loaded      bool
	stateSize   int64
	stateWeight int64
	stateScale  stateScale
	// current is the state that the next message works on. It includes the commits in flight.
	current snapshot
	// committed is the state that reads see.
	committed snapshot
	sequence  uint64 // the sequence number of the last event that the entity has emitted
	queue     queue
	shared    sharedRecord

	scheduler scheduler
	memory    memory
	commands  commands
	reads     reads
	inbox     inbox
	out       outbox
	timers    timers
	replies   replies
	sagas     sagas
	tables    tables
	journals  journals
	sink      sinkCaller
	direct    directCalls
	purging   purging
	ahead     lookahead

	handlerName string // type of the message whose handler ran last
	workerName  string // the worker that ran it, if any
	stepName    string // set if that was a step of a saga, other than its first
	// workerResult is that handler's result. It is kept only during its call, because it holds a whole frame.
	workerResult model.WorkerResult

	failure error // error of the first record that failed
	loadErr error // reason why the state could not be read
	phase   phase
	idle    bool // set if the activation stops because it is not used
	// backingOff is set while an activation whose proposal was refused delays its end.
	backingOff bool
	// half says which half of the shard's hash range contains the entity: 0 or 1.
	half uint8
}

// snapshot is an entity's state at one version. The message is immutable, because handlers work on clones.
type snapshot struct {
	version uint64
	state   proto.Message
	// exists is false if the entity is deleted or has never had a state. The state is then an empty one.
	exists bool
}

// phase is a stage in the life cycle of an activation.
type phase uint8

const (
	// active means that the activation accepts work. The next phase is "breaking", "leaving" or "revoked".
	active phase = iota
	// breaking means that the activation has stopped accepting work, and has reported that with
	// Supervisor.Broken. The next phase is "leaving" or "revoked".
	breaking
	// leaving means that the shard actor has asked the activation to stop, and sends it no more work. The
	// next phase is normally "over".
	leaving
	// revoked means that this node no longer leads the shard. The next phase is "over".
	revoked
	// over is the final phase. The activation has nothing in flight, and is about to stop.
	over
)

// New returns the actor of the given entity for one term. The actor keeps *usage up to date for the shard
// actor.
func New(
	n *Node, s *Shard, leadership config.Leadership, backlog *relay.Backlog, ref model.Ref, usage *Usage, supervisor Supervisor,
) actor.Actor {
	kinds := n.cfg.Registry.Load()
	a := &activation{
		node: n, cfg: n.cfg, shard: s, leadership: leadership, supervisor: supervisor, usage: usage,
		ref: ref, name: model.RecordRef(ref), kinds: kinds, def: kinds.Kinds[ref.Kind],
		backlog: backlog, half: halfOf(n.cfg, s.Number, ref),
	}
	a.memory.a, a.commands.a, a.reads.a, a.inbox.a, a.out.a, a.timers.a = a, a, a, a, a, a
	a.replies.a, a.tables.a, a.journals.a, a.sink.a, a.purging.a, a.scheduler.a = a, a, a, a, a, a
	a.sagas.a, a.direct.a = a, a
	return a
}

// Receive handles one message. A panic in this package's own code stops the activation. Panics in handlers
// are recovered separately.
func (a *activation) Receive(c actor.Context) {
	defer func() {
		if p := recover(); p != nil {
			a.cfg.Logger.Error("an activation failed", a.attr(), slog.Any("panic", p),
				slog.String("stack", string(debug.Stack())))
			if call := a.scheduler.running; call != nil {
				a.scheduler.running = nil
				call.Refuse(model.Errorf(model.OutcomeUnknown,
					"the node failed while it worked on the call: retry with the same key"))
			}
			a.proposeShared()
			a.stopAccepting()
			a.scheduler.endMessage()
			a.memory.settle()
			// Try to complete the shutdown now. The panic has skipped the usual call of a.leave at the end of
			// Receive, and no further message may arrive.
			a.leave(c)
		}
	}()
	switch m := c.Message().(type) {
	case *actor.Started:
		a.self = c.Self()
	case *actor.Stopping:
		a.out.killRelay(c)
		return
	case *actor.Stopped:
		a.memory.withdrawAll()
		a.memory.release()
		a.setStateSize(nil)
		return
	case *admission.Loan:
		a.memory.onGrant(m)
	case Resume:
		a.usage.UnreadResumes.Add(-1)
		a.out.resume(m)
	case CallsWait:
		a.scheduler.runSlice()
	case *proposal:
		a.settle(m)
		if a.scheduler.stalled {
			a.scheduler.wake()
		}
	case *outCall:
		a.sink.returned(m)
	case reportDue:
		a.sink.report(m.out)
	case *queries:
		a.sagas.queueAnswers(m)
	case *versionWait:
		a.reads.expire(m)
	case *replyWait:
		a.replies.endWait(m)
	case backoffOver:
		a.backingOff = false
	case Retire:
		a.retire()
	case Revoke:
		a.revoke(m.Now)
	case *relay.Change:
		a.out.laneChanged(m)
	case relay.MaybeIdle:
		a.out.checkRelay()
	case *actor.Terminated:
		a.out.relayEnded()
	case relay.RoutesChanged:
		if a.out.relay != nil {
			a.node.system.Send(a.out.relay, m)
		}
	}
	a.scheduler.endMessage()
	if invariants.Enabled && a.phase == active {
		invariants.Check(a.cfg.Logger, a.checkProposals())
	}
	a.proposeShared()
	a.memory.settle()
	a.out.wakeRelay(c)
	a.leave(c)
}

func (a *activation) attr() slog.Attr { return slog.String("entity", a.ref.String()) }

// failLoad stops an activation whose entity or lanes cannot be read.
func (a *activation) failLoad(err error) {
	a.cfg.LogReadError("cannot read an entity", err, a.attr())
	if !model.IsSealed(err) {
		a.cfg.Metrics.Add(config.LoadFailures, "", 1)
	}
	a.loadErr = err
	a.stopAccepting()
}

// load reads the entity's state, unless it is larger than the activation has reserved memory for. It then
// only notes its size. No proposal is in flight while the state is not loaded, so the store is up to date.
//
// load turns a panic into an error, so that the waiting calls are refused. Otherwise they would be passed on
// to the entity's next activation, which would panic too, and so on in a tight loop.
func (a *activation) load() (err error) {
	defer func() {
		if p := recover(); p != nil {
			err = fmt.Errorf("panic: %v\n%s", p, debug.Stack())
		}
	}()
	limit := a.stateSize + smallState
	rec, size, err := a.shard.Store.EntityWithin(a.ref, limit)
	if err != nil {
		return fmt.Errorf("read entity: %w", err)
	}
	if size > limit {
		a.stateSize, a.stateWeight = size, size
		return nil
	}
	data, reserved := rec.GetState().GetData(), a.stateWeight+smallState
	a.stateSize, a.stateWeight = size, a.stateScale.weigh(a.def, data)
	if a.stateWeight > reserved {
		return nil
	}
	if a.current, err = decodeState(a.def, rec); err != nil {
		return fmt.Errorf("%w: %w", errDecode, err)
	}
	a.loaded, a.purging.stateless = true, rec.GetState() == nil
	a.committed, a.sequence, a.replies.count = a.current, rec.GetSourceSequence(), int(rec.GetReplies())
	a.setStateSize(data)
	if rec == nil {
		a.purging.floor, err = a.shard.Store.SequenceFloor(a.ref)
		a.sequence = a.purging.floor
	}
	switch {
	case err != nil || a.out.counted:
		return err
	case a.sequence == a.purging.floor: // the entity has never emitted an event, so it has no lanes
		a.out.counted = true
		return nil
	}
	return a.out.loadLanes()
}

// unload frees the memory of the entity's state, which the next call loads again. No proposal may be in
// flight. A sink's ledger stays, because the calls in progress need it.
func (a *activation) unload() {
	if !a.loaded || a.purging.stateless || a.sink.calls != nil || a.ahead.prepared != nil {
		return
	}
	a.countState(0)
	a.loaded, a.current.state, a.committed.state = false, nil, nil
}

// setStateSize records the size and the weight of the state in memory, given its encoding.
func (a *activation) setStateSize(data []byte) {
	a.stateSize, a.stateWeight = int64(len(data)), a.stateScale.weigh(a.def, data)
	a.countState(a.stateWeight)
}

// countState sets the weight with which the state counts toward the memory of the shard and the node.
func (a *activation) countState(now int64) {
	before := a.usage.Bytes.Swap(now)
	a.shard.States.Add(now - before)
	if change := unloadable(now) - unloadable(before); change != 0 {
		a.node.states.Add(change)
	}
}

// unloadable returns the given size of a state, or 0 if the state is too small to be unloaded.
func unloadable(size int64) int64 {
	if size < tinyState {
		return 0
	}
	return size
}

// decodeState returns the state in an entity's record. Both def and rec may be nil.
func decodeState(def *model.Definition, rec *recordv1.EntityRecord) (snapshot, error) {
	s := snapshot{version: rec.GetVersion(), exists: rec.GetState() != nil && !rec.GetDeleted()}
	if def == nil {
		return s, nil
	}
	stored := rec.GetState()
	if !s.exists {
		s.state = def.NewState()
		return s, nil
	}
	var err error
	s.state, err = def.DecodeState(stored.GetType(), stored.GetData())
	return s, err
}

// errUnread returns the error for a call whose entity cannot be read from the store. The error lets the
// caller retry, because the read may succeed on another node, which has a different disk and may run another
// version of the kind.
func (n *Node) errUnread(err error) *model.Error {
	if sealed, ok := errors.AsType[*model.Error](err); ok && model.IsSealed(sealed) {
		return sealed // the shard has split, so the caller retries on a child shard
	}
	if other, ok := errors.AsType[*model.OtherStateError](err); ok {
		return model.Errorf(model.NotExecuted, "the entity could not be read on node %s: %v", n.cfg.Node, other)
	}
	return model.Errorf(model.NotExecuted,
		"the entity could not be read: retry with the same key; the log of node %s says why", n.cfg.Node)
}

// try executes one call. If the activation is stopping, try refuses the call or returns it to the shard actor.
// It returns false if the call must wait for memory.
func (a *activation) try(c *admission.Call) bool {
	switch {
	case a.leadership.Context().Err() != nil || a.phase == revoked || a.phase == over:
		c.Refuse(NotLeading(a.cfg.Node, a.shard.Number))
	case a.loadErr != nil:
		c.Refuse(a.errLoad(c))
	case a.phase != active:
		a.supervisor.Bounce(c)
	case a.purging.removed() || a.redefined():
		// A purge has removed the entity or a deploy has changed its kind, so the state in memory is stale.
		// Stop, and let the next activation read the store.
		a.stopAccepting()
		a.supervisor.Bounce(c)
	default:
		return a.admit(c)
	}
	return true
}

// admit reserves the memory for a call, loads the state if necessary, and runs the call. It returns false if
// the call must wait for memory.
func (a *activation) admit(c *admission.Call) bool {
	if change, ok := c.Work.(*relay.Change); ok { // it needs no state
		a.out.changeLane(c, change)
		return true
	}
	for a.memory.reserve(c) {
		if !a.loaded {
			if err := a.load(); err != nil {
				a.failLoad(err)
				c.Refuse(a.errLoad(c))
				return true
			}
		}
		if a.loaded {
			a.dispatch(c)
			return true
		}
	}
	return false
}

// dispatch passes a call to the part of the activation that handles its kind of work.
func (a *activation) dispatch(c *admission.Call) {
	switch work := c.Work.(type) {
	case *submit:
		a.commands.submit(c, work)
	case *read:
		a.reads.read(c, work)
	case *outcome:
		a.commands.outcome(c, work)
	case *Delivery:
		a.inbox.deliver(c, work)
	case *purge.IdleExpiry:
		a.purging.expireIdle(c, work)
	case *purge.LedgerRemoval:
		a.purging.removeLedger(c, work.Step)
	case *journalv1.Maintenance:
		a.journals.maintain(c, work)
	case *nodev1.JobCall:
		a.tables.rewrite(c, work)
	case ForcedDeletion:
		a.deleteForced(c, work)
	case *repair:
		work.run(a, c)
	case *timerqueue.Firing:
		a.timers.fire(c, work)
	case *nodev1.ChangeTimerRequest:
		a.timers.change(c, work)
	case *queries:
		a.sagas.takeAnswers(c, work)
	case *outCall:
		a.sink.finish(work)
		c.Answer(nil, nil)
	case *directCall:
		a.direct.finish(c, work)
	case *saga.ChangeRequest:
		a.sagas.change(c, work)
	case *nodev1.SettleCallRequest:
		a.sink.settleCall(c, work)
	default:
		c.Refuse(errors.New("unknown work"))
	}
}

// stopAccepting makes the activation accept no more work. Proposals in flight are still completed.
func (a *activation) stopAccepting() {
	if a.phase == active {
		a.phase = breaking
		a.supervisor.Broken()
	}
}

// retire handles the shard actor's request to stop. A healthy activation declines the request if it still has
// work. If that work is only to send events, it unloads its state.
func (a *activation) retire() {
	switch {
	case a.phase == breaking:
		a.phase = leaving
	case a.phase != active:
	case !a.queue.empty() || a.usage.Queue.Len()+len(a.reads.waits)+len(a.sink.calls)+a.sagas.asking > 0 || a.replies.waited():
		a.supervisor.Busy()
	case a.usage.Relaying.Load() > 0 || a.direct.open > 0:
		a.unload()
		a.supervisor.Busy()
	default:
		a.phase, a.idle = leaving, true
	}
}

// revoke stops the activation because this node no longer leads the shard. If the argument is true, the
// proposals in flight fail at once instead of waiting for their results.
func (a *activation) revoke(now bool) {
	if a.phase == over {
		return
	}
	a.phase = revoked
	for _, w := range a.reads.waits {
		w.stop()
		w.call.Refuse(NotLeading(a.cfg.Node, a.shard.Number))
	}
	a.reads.waits = nil
	if now {
		a.abandon()
	}
	a.out.endRelay(now)
}

// leave completes the shutdown of a stopping activation: once nothing is in flight, it tells the shard actor.
// An idle activation stops itself instead, because it has returned no call that its termination could overtake.
// leave is called after every message.
func (a *activation) leave(c actor.Context) {
	if a.phase != leaving && a.phase != revoked {
		return
	}
	for _, out := range a.sink.calls {
		a.sink.abortCall(out)
	}
	a.out.endRelay(false)
	if !a.queue.empty() || a.out.relay != nil || a.backingOff && a.phase == leaving {
		return
	}
	// Return the waiting reads to the shard actor, which passes them to the entity's next activation.
	for _, w := range a.reads.waits {
		w.stop()
		a.supervisor.Bounce(w.call)
	}
	a.reads.waits = nil
	a.replies.dropWaits()
	a.phase = over
	a.usage.Exit = Exit{Idle: a.idle, Undelivered: a.usage.Relaying.Load() > 0, Failed: a.loadErr != nil || a.out.failed}
	if a.idle {
		c.Stop(a.self)
	} else {
		a.supervisor.Finished()
	}
}
