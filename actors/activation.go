package actors

import (
	"errors"
	"fmt"
	"log/slog"
	"runtime/debug"

	"github.com/asynkron/protoactor-go/actor"
	"google.golang.org/protobuf/proto"

	"writ/actors/entity"
	"writ/internal/util/protoref"
	journalv1 "writ/proto/writ/journal/v1"
	nodev1 "writ/proto/writ/node/v1"
	recordv1 "writ/proto/writ/record/v1"
)

// activation is the live actor of one entity in one term.
type activation struct {
	rt         *Runtime
	shard      *shard
	leadership Leadership
	entry      *entry
	ref        entity.Ref
	name       *recordv1.Ref      // ref, shared by all its records
	def        *entity.Definition // nil: the kind is not defined here
	self       *actor.PID

	// What the next message works on: ahead of what is committed.
	current  snapshot
	sequence uint64 // last source sequence given out
	floor    uint64 // at which the sequence began, if the entity had no record
	// What is committed: what reads see.
	committed     snapshot
	queue         queue
	keys          smallMap[keyID, *proposal] // commands in flight under a key
	sources       map[entity.Ref]*source     // lanes of events in flight
	waits         []*versionWait             // reads that wait for a version
	timers        map[string]pendingTimer    // of commits in flight
	entries       *pendingEntries            // of commits in flight; nil: none
	maintainAfter uint64                     // version whose commit leaves work for Runtime.Maintain
	replies       *replies
	shared        sharedRecord
	out           outbox
	// outCalls are a sink's calls under way, by emitter. It is nil until the ledger is read.
	outCalls map[entity.Ref]*outCall

	handles string // type of the message whose handler ran last

	phase   phase
	failure error // of the first record that failed
	unread  error // why the state could not be read
	idle    bool  // ends because it is not used
	// announce: tell the shard actor when the state is read.
	announce bool
	// half is the half of its shard's range that the entity is in.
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

func newActivation(rt *Runtime, s *shard, leadership Leadership, e *entry) *activation {
	return &activation{
		rt: rt, shard: s, leadership: leadership, entry: e, ref: e.ref, name: protoref.Of(e.ref),
		def:      rt.cfg.Registry.Kind(e.ref.Kind),
		announce: e.starting, half: rt.halfOf(s.number, e.ref),
	}
}

// Receive takes one message. What goes wrong in this package's own code breaks
// the activation; handlers are guarded on their own.
func (a *activation) Receive(c actor.Context) {
	defer func() {
		if p := recover(); p != nil {
			a.rt.log.Error("an activation failed", a.attr(), slog.Any("panic", p), slog.String("stack", string(debug.Stack())))
			if call, ok := c.Message().(*call); ok {
				call.refuse(entity.Errorf(entity.OutcomeUnknown, "the node failed while it worked on the call: retry with the same key"))
			}
			if together, ok := c.Message().(*deliveries); ok {
				for _, call := range together.calls {
					call.refuse(entity.Errorf(entity.OutcomeUnknown, "the node failed while it worked on the rows"))
				}
			}
			a.proposeShared()
			a.breakOff()
			a.leave() // no further message may come
		}
	}()
	switch m := c.Message().(type) {
	case *actor.Started:
		a.start(c)
	case *call:
		a.take(m)
	case *deliveries:
		a.takeTogether(m.calls)
	case *proposal:
		a.settle(m)
	case *outCall:
		a.returned(m)
	case *versionWait:
		a.expire(m)
	case *replyWait:
		a.endWait(m)
	case retire:
		a.retire(m.withEvents)
	case revoke:
		a.revoke(m.now)
	case *laneChange:
		a.laneChanged(m)
	case checkRelay:
		a.checkRelay()
	case *actor.Terminated:
		a.relayEnded()
	case routesChanged:
		if a.out.relay != nil {
			a.rt.send(a.out.relay, m)
		}
	}
	a.proposeShared()
	a.wakeRelay(c)
	a.leave()
}

func (a *activation) attr() slog.Attr { return slog.String("entity", a.ref.String()) }

// start reads the entity, once.
func (a *activation) start(c actor.Context) {
	a.self = c.Self()
	if err := a.load(); err != nil {
		a.rt.log.Error("cannot read an entity", a.attr(), slog.Any("error", err))
		a.rt.cfg.Metrics.Add(LoadFailures, "", 1)
		a.unread = err
		a.breakOff()
	}
	if a.announce {
		a.tellShardActor(&loaded{a.entry})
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
	rec, err := a.shard.store.Entity(a.ref)
	if err != nil {
		return fmt.Errorf("read entity: %w", err)
	}
	if a.current, err = decodeState(a.def, rec); err != nil {
		return err
	}
	a.committed, a.sequence = a.current, rec.GetSourceSequence()
	if rec == nil {
		a.floor, err = a.shard.store.SequenceFloor(a.ref)
		a.sequence = a.floor
		return err
	}
	if n := rec.GetReplies(); n > 0 {
		a.replies = newReplies(int(n))
	}
	if !rec.GetDeleted() {
		a.weigh(len(rec.GetState().GetData()))
	}
	if a.sequence == 0 {
		return nil // has never emitted: no lanes
	}
	lanes, err := a.shard.store.WaitingLanes(a.ref)
	if err != nil {
		return fmt.Errorf("read lanes: %w", err)
	}
	a.loadLanes(lanes)
	return nil
}

// weigh notes the size of the state, encoded, which stands for what it takes in memory.
func (a *activation) weigh(size int) {
	a.shard.states.Add(int64(size) - a.entry.bytes.Swap(int64(size)))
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
func (r *Runtime) errUnread(err error) *entity.Error {
	if other, ok := errors.AsType[*entity.OtherStateError](err); ok {
		return entity.Errorf(entity.NotExecuted, "the entity could not be read on node %s: %v", r.cfg.Node, other)
	}
	return entity.Errorf(entity.NotExecuted, "the entity could not be read: retry with the same key; the log of node %s says why", r.cfg.Node)
}

// take does one piece of work.
func (a *activation) take(c *call) {
	switch {
	case a.leadership.Context().Err() != nil || a.phase == revoked || a.phase == over:
		c.refuse(notLeading(a.rt.cfg.Node, a.shard.number))
		return
	case a.unread != nil:
		c.refuse(a.rt.errUnread(a.unread))
		return
	case a.phase != active:
		a.bounce(c)
		return
	case c.abandoned():
		c.refuse(errAbandoned())
		return
	}
	switch work := c.work.(type) {
	case *submit:
		a.submit(c, work)
	case *read:
		a.read(c, work)
	case *outcome:
		a.outcome(c, work)
	case *delivery:
		a.deliver(c, work)
	case *idleExpiry:
		a.expireIdle(c, work)
	case *journalv1.Maintenance:
		a.maintain(c, work)
	case forcedDeletion:
		a.deleteForced(c)
	case *firing:
		a.fire(c, work)
	case *laneChange:
		a.changeLane(c, work)
	case *nodev1.ChangeTimerRequest:
		a.changeTimer(c, work)
	case *nodev1.SettleCallRequest:
		a.settleCall(c, work)
	default:
		c.refuse(errors.New("unknown work"))
	}
}

func (a *activation) bounce(c *call) { a.tellShardActor(&bounced{a.entry, c}) }

func (a *activation) tellShardActor(message any) { a.rt.send(a.shard.shardActor, message) }

// breakOff has the activation take no more work. What is in flight goes on.
func (a *activation) breakOff() {
	if a.phase == active {
		a.phase = breaking
		a.tellShardActor(&broken{a.entry})
	}
}

// retire is the shard actor's word that it sends no more.
func (a *activation) retire(withEvents bool) {
	switch {
	case a.phase == breaking:
		a.phase = leaving
	case a.phase != active:
	case a.queue.empty() && len(a.waits) == 0 && !a.replies.waited() && len(a.outCalls) == 0 && (withEvents || a.entry.relaying.Load() == 0):
		a.phase, a.idle = leaving, true
	default:
		a.tellShardActor(&busy{a.entry})
	}
}

// revoke ends the activation with its leadership.
func (a *activation) revoke(now bool) {
	if a.phase == over {
		return
	}
	a.phase = revoked
	for _, w := range a.waits {
		w.stop()
		w.call.refuse(notLeading(a.rt.cfg.Node, a.shard.number))
	}
	a.waits = nil
	if now {
		a.abandon()
	}
	a.endRelay(now)
}

// leave tells the shard actor when nothing is in flight any more.
func (a *activation) leave() {
	if a.phase != leaving && a.phase != revoked {
		return
	}
	for _, out := range a.outCalls {
		a.hangUp(out)
	}
	a.endRelay(false)
	if !a.queue.empty() || a.out.relay != nil {
		return
	}
	for _, w := range a.waits { // the next activation does them from the start
		w.stop()
		a.bounce(w.call)
	}
	a.waits = nil
	a.dropWaits()
	a.phase = over
	a.tellShardActor(&finished{entry: a.entry, idle: a.idle, rows: a.entry.relaying.Load() > 0, failed: a.unread != nil || a.out.fails})
}
