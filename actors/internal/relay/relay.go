package relay

import (
	"iter"
	"log/slog"
	"runtime/debug"
	"slices"
	"sync/atomic"

	"github.com/asynkron/protoactor-go/actor"

	"writ/actors/internal/config"
	"writ/actors/internal/small"
	"writ/base/invariants"
	"writ/base/model"
	recordv1 "writ/proto/writ/record/v1"
)

// Source describes the entity whose outbox a relay drains.
type Source struct {
	Ref model.Ref
	// Name is the protobuf form of Ref. All records of the entity share this one value.
	Name *recordv1.Ref
	// Owner is the entity's activation.
	Owner      *actor.PID
	Leadership config.Leadership
	Store      config.Store
	Counts     *Counts
	// Errors receives the transient errors of the entity's lanes.
	Errors *TransientErrors
	// Backlog decides which lanes may stay in memory.
	Backlog *Backlog
}

// Counts holds the counters that a relay shares with its activation and the shard actor.
type Counts struct {
	// Pending counts unacknowledged events, including those of commits in flight. The activation adds
	// the events that it numbers, and the relay subtracts those that are acknowledged.
	Pending atomic.Int64
	// Relaying counts the relay's outstanding work: its busy lanes, plus the messages from the activation
	// that it has not handled yet. Only the activation raises the count from 0, so an activation that reads 0
	// can stop without leaving events undelivered.
	Relaying atomic.Int64
}

// Work is a message from an activation that concerns some of its lanes: [Committed], [WaitingLanes], [Withdrawn] or
// [Change]. The relay commits each Change, and sends it back to the activation with the result.
type Work interface {
	// Lanes yields the destinations of those lanes.
	Lanes() iter.Seq[model.Ref]
}

// Lanes implements Work.
func (m Committed) Lanes() iter.Seq[model.Ref] {
	return func(yield func(model.Ref) bool) {
		for _, event := range m {
			if !yield(model.RefOf(event.GetDestination())) {
				return
			}
		}
	}
}

// Lanes implements Work.
func (m WaitingLanes) Lanes() iter.Seq[model.Ref] { return slices.Values(m) }

// Lanes implements Work.
func (m Withdrawn) Lanes() iter.Seq[model.Ref] { return slices.Values([]model.Ref{m.To}) }

// Lanes implements Work.
func (m *Change) Lanes() iter.Seq[model.Ref] { return slices.Values([]model.Ref{m.To}) }

// These are messages that a relay accepts.
type (
	// Committed holds the events of a commit.
	Committed []*recordv1.Row
	// WaitingLanes lists the destinations of undelivered events that were found in the store.
	WaitingLanes []model.Ref
	// RoutesChanged reports that shards may have new leaders, so lanes that are backing off after a transient
	// error should retry at once.
	RoutesChanged struct{}
	// Stop asks the relay to stop once the records that it has proposed have their results, or immediately if
	// Now is set.
	Stop struct{ Now bool }
)

// MaybeIdle asks an activation to check whether its relay is idle, and to stop the relay if it is.
type MaybeIdle struct{}

// relay drains the outbox of one entity and owns its lanes. It is a child of the entity's
// activation, and lives only while there are events to send. Lanes do not wait for each other.
type relay struct {
	// The fields in this group do not change once the relay has started, so the Sender's goroutines and timer
	// callbacks can read them.
	Source
	cfg    *config.Config
	sender *Sender
	self   *actor.PID

	// lanes holds all busy lanes, and up to MaxIdleLanes others.
	lanes   small.Map[model.Ref, *Lane]
	records int // number of records in flight
	// ending is set once the relay must start no new work. The relay then stops as soon as its records in
	// flight have their results.
	ending atomic.Bool
	ended  bool
	// reports is set if the relay must send MaybeIdle to its activation when it runs out of work. It is
	// cleared when that message is sent.
	reports bool
	// ready holds the deliveries that the current message has caused. They are queued together, to share a batch.
	ready  []*job
	inline [1]*job // backs ready while it holds only one
}

// New returns the actor that drains an entity's outbox. If report is set, the relay sends MaybeIdle to the
// entity's activation the first time that the outbox is empty.
func New(s *Sender, source Source, report bool) actor.Actor {
	r := &relay{Source: source, cfg: s.cfg, sender: s, reports: report}
	r.ready = r.inline[:0]
	return r
}

// tell sends a message to the relay itself. It may be called from any goroutine.
func (r *relay) tell(message any) { r.sender.system.Send(r.self, message) }

// MaxIdleLanes limits how many idle lanes of one entity stay in memory. Keeping them saves reads when an
// entity emits to the same destinations repeatedly. Without a limit, an entity that always emits to new
// destinations would use ever more memory.
const MaxIdleLanes = 64

// Receive handles one message. After a store error or a panic, the relay stops, and so does its activation.
// The entity's next activation and relay read everything from the store again.
func (r *relay) Receive(c actor.Context) {
	defer func() {
		if p := recover(); p != nil {
			r.cfg.Logger.Error("a relay failed", r.attr(), slog.Any("panic", p),
				slog.String("stack", string(debug.Stack())))
			r.end(true)
		}
		if r.ending.Load() && r.records <= 0 && !r.ended {
			r.ended = true
			c.Stop(c.Self())
		}
	}()
	switch m := c.Message().(type) {
	case *actor.Started:
		r.self = c.Self()
	case *actor.Stopping:
		r.ended = true
		r.end(true)
	case Stop:
		r.end(m.Now)
	case *written:
		r.written(m)
	default:
		if !r.stopped() {
			r.work(m)
		}
	}
	if len(r.ready) > 0 {
		r.sender.queue(r.ready)
		r.ready, r.inline = slices.Delete(r.ready, 0, len(r.ready)), [1]*job{}
	}
	if r.reports && r.Counts.Relaying.Load() == 0 {
		r.reports = false
		r.sender.system.Send(r.Owner, MaybeIdle{})
	}
}

// work handles a message that may make the relay send deliveries or propose records.
func (r *relay) work(message any) {
	switch m := message.(type) {
	case WaitingLanes:
		for _, to := range m {
			l := r.current(to)
			l.resumed = l.resumed || !l.busy && l.state.open()
			r.step(l)
		}
		r.taken()
	case Committed:
		r.grow(m)
		r.taken()
	case *Change:
		l := r.current(m.To)
		if m.Update == nil {
			l.endPause()
			r.sender.system.Send(r.Owner, m)
		} else {
			l.changes = append(l.changes, m)
		}
		if l.writing {
			r.flushNow()
		}
		r.step(l)
		r.taken()
	case Withdrawn:
		l := r.current(m.To)
		r.withdraw(l)
		r.step(l)
		r.taken()
	case *job:
		r.sent(m)
		r.step(m.lane)
	case *pause:
		if m.lane.pause == m { // otherwise the pause was ended earlier
			m.lane.endPause()
			r.step(m.lane)
		}
	case ackDue:
		if m.lane.ackTimer != nil {
			m.lane.stopAckTimer()
			r.step(m.lane)
		}
	case RoutesChanged:
		for l := range r.lanes.Values() {
			if l.pause != nil && l.pause.transient {
				l.endPause()
				r.step(l)
			}
		}
	}
}

// taken decrements Counts.Relaying after the relay has handled a message from its activation. Call it only
// after relay.step has counted the lanes that the message made busy, or the count could briefly drop to 0. A
// stopped relay does not decrement the count, so that the activation sees that events remain undelivered.
func (r *relay) taken() {
	if !r.stopped() {
		r.Counts.Relaying.Add(-1)
	}
}

func (r *relay) attr() slog.Attr { return slog.String("entity", r.Ref.String()) }

// stopped reports whether the relay must start nothing new. It may be called from any goroutine.
func (r *relay) stopped() bool { return r.ending.Load() || r.Leadership.Context().Err() != nil }

// end begins the relay's shutdown. If now is set, the relay does not wait for its records in flight.
func (r *relay) end(now bool) {
	if !r.ending.Swap(true) {
		for l := range r.lanes.Values() {
			r.release(l)
			r.Backlog.leave(l)
		}
	}
	if now {
		r.records = 0
	} else if r.records > 0 {
		r.flushNow()
	}
}

// release stops a lane's timers and clears its failure state, including the error shown to operators.
func (r *relay) release(l *Lane) {
	l.endPause()
	l.stopAckTimer()
	r.resetRetries(l)
	if l.reported {
		r.Errors.forget(r, l)
		l.phase, l.reported = "", false
	}
}

// lane returns a lane from memory, or loads it from the store.
func (r *relay) lane(to model.Ref) *Lane {
	l := r.lanes.Get(to)
	if l == nil {
		state, _ := r.read(to)
		l = &Lane{to: to, state: state, applied: state.acked}
		r.lanes.Set(to, l)
	}
	return l
}

// current is like lane, but reads an idle lane again, because direct calls use it without telling the relay.
func (r *relay) current(to model.Ref) *Lane {
	if l := r.lanes.Get(to); l != nil && l.quiescent() {
		l.state, _ = r.read(to)
		l.applied = l.state.acked
	}
	return r.lane(to)
}

// read returns the stored state of the lane to the given destination. If the store fails, read stops the relay
// and returns false.
func (r *relay) read(to model.Ref) (laneState, bool) {
	stored, err := r.Store.Lane(r.Ref, to)
	if err != nil && !r.stopped() {
		r.cfg.LogReadError("cannot read a lane", err, r.attr())
		r.end(false)
	}
	return stateOf(stored), err == nil
}

// reload replaces a lane's in-memory state with the state in the store.
func (r *relay) reload(l *Lane) {
	state, ok := r.read(l.to)
	if !ok {
		return
	}
	if state.numbered == 0 || state.base > l.state.acked {
		// The stored lane was removed, and may have been started again. A lane is removed only when all of
		// its events are acknowledged, so count them as acknowledged.
		r.acknowledged(l, l.state.numbered)
		l.state.acked, l.applied = state.base, state.base
	}
	r.acknowledged(l, state.acked)
	l.state = state
}

// grow adds the events of a commit to their lanes.
func (r *relay) grow(events []*recordv1.Row) {
	for _, event := range events {
		switch l, n := r.lanes.Get(model.RefOf(event.GetDestination())), event.GetLaneSequence(); {
		case l == nil: // the lane is not in memory, and is read from the store below
		case event.GetDirect() != nil && l.busy: // the lane has waited for the result of this event's direct attempt
			l.state.numbered = max(l.state.numbered, n)
			r.release(l)
		case n == l.state.numbered+1 && l.state.numbered > 0:
			l.state.numbered = n
		case l.quiescent(): // the lane is idle: the event is already delivered, or it restarts a removed lane
			l.state, _ = r.read(l.to)
			l.applied = l.state.acked
		case n > l.state.numbered:
			// The event's number does not follow the last one in memory. The stored lane was removed before
			// the relay heard of the lane's last acknowledgement, and this event starts it again.
			r.reload(l)
		}
	}
	for _, event := range events {
		if event.GetAwaited() != nil || event.GetRequest() != nil || event.GetAnswers() != nil {
			r.lane(model.RefOf(event.GetDestination())).urgent = true
		}
	}
	for _, event := range slices.Backward(events) {
		r.step(r.lane(model.RefOf(event.GetDestination())), event)
	}
}

// step advances a lane: it proposes the lane's next record and queues its next delivery, if either is due. It
// must be called after every change of the lane. The optional events are ones that were just committed, and
// can save a read of the store.
func (r *relay) step(l *Lane, fresh ...*recordv1.Row) {
	if r.stopped() {
		return
	}
	if invariants.Enabled {
		invariants.Check(r.cfg.Logger, l.checkOrder())
	}
	if !l.busy && !l.quiescent() {
		if !r.Backlog.enter(r.Ref, l) && !r.Backlog.enterReserve(r.Ref, l) {
			r.lanes.Delete(l.to)
			return
		}
		l.busy = true
		r.Counts.Relaying.Add(1)
	}
	r.write(l)
	r.send(l, fresh)
	setAside := l.awaitsRetry() && !r.Backlog.keepRetrying(l)
	if setAside && l.pause.alarm != nil {
		r.Backlog.watchDeadline(l.pause.alarm.lane)
	}
	if l.busy && (setAside || l.quiescent()) {
		l.busy = false
		r.Backlog.leave(l)
		r.Counts.Relaying.Add(-1)
		r.release(l)
	}
	if setAside || !l.busy && r.lanes.Len() > MaxIdleLanes {
		r.lanes.Delete(l.to)
	}
}
