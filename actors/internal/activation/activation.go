package activation

import (
	"errors"
	"fmt"
	"log/slog"
	"runtime/debug"

	"github.com/asynkron/protoactor-go/actor"
	"google.golang.org/protobuf/proto"

	"writ/actors/entity"
	"writ/actors/internal/admission"
	"writ/actors/internal/config"
	"writ/actors/internal/ports"
	"writ/actors/internal/purge"
	"writ/actors/internal/relay"
	"writ/actors/internal/timerqueue"
	"writ/internal/shardmap"
	"writ/internal/util/protoref"
	journalv1 "writ/proto/writ/journal/v1"
	nodev1 "writ/proto/writ/node/v1"
	recordv1 "writ/proto/writ/record/v1"
)

// activation is the live actor of one entity in one term. It owns the entity's state and the queue
// of proposals, and delegates each feature to one of its parts.
type activation struct {
	node       *Node
	cfg        *config.Config
	shard      *Shard
	leadership ports.Leadership
	supervisor supervisor
	usage      *Usage
	ref        entity.Ref
	name       *recordv1.Ref      // ref as a message, shared by all records of the entity
	def        *entity.Definition // nil if the kind is not defined on this node
	self       *actor.PID

	// current is the state that the next message works on. It includes the commits in flight.
	current snapshot
	// committed is the state that reads see.
	committed snapshot
	sequence  uint64 // last sequence number given to an event
	queue     queue
	shared    sharedRecord

	commands commands
	reads    reads
	inbox    inbox
	out      outbox
	timers   timers
	replies  replies
	tables   tables
	journals journals
	sink     sinkCaller
	purging  purging

	handlerName string // type of the message whose handler ran last

	phase   phase
	failure error // error of the first record that failed
	loadErr error // reason why the state could not be read
	idle    bool  // set if the activation stops because it is not used
	// announce is set if the supervisor must be told when the state has been read.
	announce bool
	// half is the half of its shard's range that contains the entity.
	half uint8
}

// snapshot is a state at a version. The message is never changed: handlers work
// on clones.
type snapshot struct {
	version uint64
	state   proto.Message
}

// phase is where an activation stands in its life.
type phase int

const (
	// active: takes work. Next: breaking, leaving, revoked.
	active phase = iota
	// breaking: takes no more, and has told the shard actor. Next: leaving, revoked.
	breaking
	// leaving: the shard actor sends no more. Next: over.
	leaving
	// revoked: the leadership has ended. Next: over.
	revoked
	// over: the shard actor has been told that nothing is in flight.
	over
)

// New returns the actor of an entity for one term. The actor keeps usage up to date. If
// announce is set, it calls Supervisor.Loaded when it has read its state.
func New(n *Node, s *Shard, leadership ports.Leadership, ref entity.Ref, usage *Usage, supervisor supervisor, announce bool) actor.Actor {
	a := &activation{
		node: n, cfg: n.cfg, shard: s, leadership: leadership, supervisor: supervisor, usage: usage,
		ref: ref, name: protoref.Of(ref), def: n.cfg.Registry.Kind(ref.Kind),
		announce: announce, half: halfOf(n.cfg, s.Number, ref),
	}
	a.commands.a, a.reads.a, a.inbox.a, a.out.a, a.timers.a = a, a, a, a, a
	a.replies.a, a.tables.a, a.journals.a, a.sink.a, a.purging.a = a, a, a, a, a
	return a
}

// Receive takes one message. What goes wrong in this package's own code breaks
// the activation; handlers are guarded on their own.
func (a *activation) Receive(c actor.Context) {
	defer func() {
		if p := recover(); p != nil {
			a.cfg.Logger.Error("an activation failed", a.attr(), slog.Any("panic", p), slog.String("stack", string(debug.Stack())))
			if call, ok := c.Message().(*admission.Call); ok {
				call.Refuse(entity.Errorf(entity.OutcomeUnknown, "the node failed while it worked on the call: retry with the same key"))
			}
			if together, ok := c.Message().(*Deliveries); ok {
				for _, call := range together.Calls {
					call.Refuse(entity.Errorf(entity.OutcomeUnknown, "the node failed while it worked on the rows"))
				}
			}
			a.proposeShared()
			a.stopAccepting()
			a.leave() // no further message may come
		}
	}()
	switch m := c.Message().(type) {
	case *actor.Started:
		a.start(c)
	case *admission.Call:
		a.take(m)
	case *Deliveries:
		a.inbox.takeAll(m.Calls)
	case *proposal:
		a.settle(m)
	case *outCall:
		a.sink.returned(m)
	case *versionWait:
		a.reads.expire(m)
	case *replyWait:
		a.replies.endWait(m)
	case Retire:
		a.retire(m.WithEvents)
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
	a.proposeShared()
	a.out.wakeRelay(c)
	a.leave()
}

func (a *activation) attr() slog.Attr { return slog.String("entity", a.ref.String()) }

// start reads the entity, once.
func (a *activation) start(c actor.Context) {
	a.self = c.Self()
	if err := a.load(); err != nil {
		a.cfg.LogReadError("cannot read an entity", err, a.attr())
		if !shardmap.IsSealed(err) {
			a.cfg.Metrics.Add(ports.LoadFailures, "", 1)
		}
		a.loadErr = err
		a.stopAccepting()
	}
	if a.announce {
		a.supervisor.Loaded()
	}
}

// load turns a panic into an error. Otherwise the waiting calls would be bounced to the next
// activation, which would panic too, without a pause.
func (a *activation) load() (err error) {
	defer func() {
		if p := recover(); p != nil {
			err = fmt.Errorf("panic: %v\n%s", p, debug.Stack())
		}
	}()
	rec, err := a.shard.Store.Entity(a.ref)
	if err != nil {
		return fmt.Errorf("read entity: %w", err)
	}
	if a.current, err = decodeState(a.def, rec); err != nil {
		return err
	}
	a.purging.stateless = rec.GetState() == nil
	a.committed, a.sequence = a.current, rec.GetSourceSequence()
	if rec == nil {
		a.purging.floor, err = a.shard.Store.SequenceFloor(a.ref)
		a.sequence = a.purging.floor
		return err
	}
	a.replies.count = int(rec.GetReplies())
	if !rec.GetDeleted() {
		a.setStateSize(len(rec.GetState().GetData()))
	}
	if a.sequence == 0 {
		return nil // has never emitted: no lanes
	}
	lanes, err := a.shard.Store.WaitingLanes(a.ref)
	if err != nil {
		return fmt.Errorf("read lanes: %w", err)
	}
	a.out.loadLanes(lanes)
	return nil
}

// setStateSize notes the size of the state, encoded, which stands for what it takes in memory.
func (a *activation) setStateSize(size int) {
	a.shard.States.Add(int64(size) - a.usage.Bytes.Swap(int64(size)))
}

// decodeState is the state of an entity's record; rec may be nil, def as well.
func decodeState(def *entity.Definition, rec *recordv1.EntityRecord) (snapshot, error) {
	s := snapshot{version: rec.GetVersion()}
	if def == nil {
		return s, nil
	}
	stored := rec.GetState()
	if stored == nil || rec.GetDeleted() {
		s.state = def.NewState()
		return s, nil
	}
	var err error
	s.state, err = def.DecodeState(stored.GetType(), stored.GetData())
	return s, err
}

// errUnread is the answer when an entity cannot be read. Other nodes may be able
// to: on another disk, or with another version of the kind.
func (n *Node) errUnread(err error) *entity.Error {
	if sealed, ok := errors.AsType[*entity.Error](err); ok && shardmap.IsSealed(sealed) {
		return sealed // the caller continues with a child of the shard
	}
	if other, ok := errors.AsType[*entity.OtherStateError](err); ok {
		return entity.Errorf(entity.NotExecuted, "the entity could not be read on node %s: %v", n.cfg.Node, other)
	}
	return entity.Errorf(entity.NotExecuted, "the entity could not be read: retry with the same key; the log of node %s says why", n.cfg.Node)
}

// take does one piece of work.
func (a *activation) take(c *admission.Call) {
	switch {
	case a.leadership.Context().Err() != nil || a.phase == revoked || a.phase == over:
		c.Refuse(NotLeading(a.cfg.Node, a.shard.Number))
		return
	case a.loadErr != nil:
		c.Refuse(a.node.errUnread(a.loadErr))
		return
	case a.phase != active:
		a.supervisor.Bounce(c)
		return
	case a.purging.removed(): // the next activation starts from the store
		a.stopAccepting()
		a.supervisor.Bounce(c)
		return
	case c.Abandoned():
		c.Refuse(admission.ErrAbandoned())
		return
	}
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
	case *journalv1.Maintenance:
		a.journals.maintain(c, work)
	case ForcedDeletion:
		a.deleteForced(c)
	case *timerqueue.Firing:
		a.timers.fire(c, work)
	case *relay.Change:
		a.out.changeLane(c, work)
	case *nodev1.ChangeTimerRequest:
		a.timers.change(c, work)
	case *nodev1.SettleCallRequest:
		a.sink.settleCall(c, work)
	default:
		c.Refuse(errors.New("unknown work"))
	}
}

// stopAccepting has the activation take no more work. What is in flight goes on.
func (a *activation) stopAccepting() {
	if a.phase == active {
		a.phase = breaking
		a.supervisor.Broken()
	}
}

// retire is the shard actor's word that it sends no more.
func (a *activation) retire(withEvents bool) {
	switch {
	case a.phase == breaking:
		a.phase = leaving
	case a.phase != active:
	case a.queue.empty() && len(a.reads.waits) == 0 && !a.replies.waited() && len(a.sink.calls) == 0 && (withEvents || a.usage.Relaying.Load() == 0):
		a.phase, a.idle = leaving, true
	default:
		a.supervisor.Busy()
	}
}

// revoke ends the activation with its leadership.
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

// leave tells the shard actor when nothing is in flight any more.
func (a *activation) leave() {
	if a.phase != leaving && a.phase != revoked {
		return
	}
	for _, out := range a.sink.calls {
		a.sink.abortCall(out)
	}
	a.out.endRelay(false)
	if !a.queue.empty() || a.out.relay != nil {
		return
	}
	for _, w := range a.reads.waits { // the next activation does them from the start
		w.stop()
		a.supervisor.Bounce(w.call)
	}
	a.reads.waits = nil
	a.replies.dropWaits()
	a.phase = over
	a.supervisor.Finished(Exit{Idle: a.idle, Undelivered: a.usage.Relaying.Load() > 0, Failed: a.loadErr != nil || a.out.failed})
}
