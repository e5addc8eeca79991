package activation

import (
	"fmt"
	"log/slog"
	"slices"
	"time"

	"github.com/asynkron/protoactor-go/actor"
	"google.golang.org/protobuf/proto"

	"writ/actors/internal/admission"
	"writ/actors/internal/purge"
	"writ/actors/internal/relay"
	"writ/actors/internal/small"
	"writ/base/model"
	recordv1 "writ/proto/writ/record/v1"
)

// outbox is the part of an activation that numbers emitted events and passes them to the relay once they are
// committed. The relay owns all other state of the lanes.
type outbox struct {
	a *activation
	// numbers caches the last sequence number assigned in each lane. It covers every lane that has events in
	// flight, and up to relay.MaxIdleLanes other lanes. For any lane that is not cached, the store has the
	// current number.
	numbers small.Map[model.Ref, uint64]

	relay *actor.PID   // nil if no relay is running
	work  []relay.Work // messages to send to the relay once the current message has been handled
	check *time.Timer  // triggers checkRelay; nil for an activation's first relay, which reports when it is idle
	// changes holds the operators' calls that the relay has not answered yet.
	changes map[*relay.Change]*admission.Call

	counted  bool // set once Counts.Pending includes the events that earlier activations have left
	used     bool // set if the relay has had work since checkRelay last ran
	hadRelay bool // set if this activation has started a relay before
	stopping bool // set if the relay has been asked to stop
	failed   bool // set if the relay has stopped by itself, could not start, or may have missed a commit's events
}

// resume passes lanes whose events wait in the store to the relay. If none is given, it looks for them.
func (o *outbox) resume(m Resume) {
	switch {
	case m.Inherited && o.counted: // the activation has found its lanes itself, and they may be drained already
	case len(m.Lanes) > 0:
		o.enqueue(m.Lanes)
	default:
		if err := o.loadLanes(); err != nil {
			o.a.failLoad(err)
		}
	}
}

// loadLanes passes one page of the entity's waiting lanes to the relay, and leaves the others to the backlog.
// The first time, it also counts their events.
func (o *outbox) loadLanes() error {
	a := o.a
	var found struct {
		events  int64
		resumed relay.WaitingLanes
	}
	// A relay that is already running subtracts the events that it delivers meanwhile, whether or not they
	// are found here. The count can therefore be a little too low, but never too high.
	before := a.usage.Pending.Load()
	err := a.shard.Store.WaitingLanes(a.ref, func(to model.Ref, l *recordv1.Lane) {
		found.events += int64(l.GetNumbered() - l.GetConfirmed())
		switch {
		case !relay.IsOpen(l):
		case len(found.resumed) < a.backlog.PageSize():
			found.resumed = append(found.resumed, to)
		default:
			a.backlog.SetAside(to.Kind)
		}
	})
	if err != nil {
		return fmt.Errorf("read lanes: %w", err)
	}
	if !o.counted {
		o.counted = true
		a.usage.Pending.Add(found.events - before)
	}
	if len(found.resumed) > 0 {
		o.enqueue(found.resumed)
	}
	return nil
}

func (o *outbox) full() bool {
	return o.a.usage.Pending.Load() >= int64(o.a.cfg.Limits.Outbox)
}

// lastNumber returns the last sequence number assigned in the lane to a destination.
func (o *outbox) lastNumber(to model.Ref) (uint64, error) {
	a := o.a
	if n, ok := o.numbers.Lookup(to); ok {
		return n, nil
	}
	var stored *recordv1.Lane
	var err error
	// Read the lane only if the entity has ever emitted an event. Otherwise it has no lanes.
	if a.sequence > a.purging.floor {
		stored, err = a.shard.Store.Lane(a.ref, to)
	}
	if err != nil {
		return 0, a.errRead("lane", err)
	}
	if stored == nil {
		a.cfg.Tasks.Created(purge.LanesTask, 1)
		a.cfg.Tasks.Created(purge.QuestionsTask, 1)
		return o.newLaneBase()
	}
	if stored.GetClosing() {
		return 0, model.Errorf(model.NotExecuted,
			`the entity's former lane to %v is being purged: retry with the same key; if this persists, "writ lanes list" says why`, to)
	}
	return stored.GetNumbered(), nil
}

// newLaneBase returns the sequence number after which a new lane starts counting. That is normally 0. But if
// one of the entity's earlier lanes may have been removed, the new lane must not reuse that lane's numbers.
// The result is then the total number of events that the entity has emitted.
//
// Call newLaneBase only after looking for the lane in the store and not finding it. If it were called first,
// the lane could be removed before the lookup, and the new lane would then reuse its numbers.
func (o *outbox) newLaneBase() (uint64, error) {
	a := o.a
	if a.sequence == 0 {
		return 0, nil
	}
	floor, err := a.shard.Store.LaneFloor(a.ref)
	switch {
	case err != nil:
		return 0, a.errRead("lane", err)
	case floor == 0:
		return 0, nil
	}
	return a.sequence, nil
}

// proposed records the sequence numbers of the events in a proposed commit.
func (o *outbox) proposed(events []*recordv1.Row) {
	for _, event := range events {
		o.numbers.Set(model.RefOf(event.GetDestination()), event.GetLaneSequence())
	}
	o.a.sequence += uint64(len(events))
	o.a.usage.Pending.Add(int64(len(events)))
}

// committed passes the events of a committed record to the relay.
func (o *outbox) committed(commit *recordv1.Commit) {
	kept := relay.MaxIdleLanes
	if o.a.sink.calls != nil {
		// If the entity belongs to a sink, do not cache the last sequence numbers of its idle lanes. A purge
		// could remove such a lane, and the next commit that used the cached number would be refused. A
		// sink's commit holds the result of a call to the external system, which would then be lost.
		kept = 0
	}
	for _, event := range commit.GetRows() {
		if to := model.RefOf(event.GetDestination()); o.numbers.Len() > kept &&
			o.numbers.Get(to) == event.GetLaneSequence() {
			o.numbers.Delete(to)
		}
	}
	events := commit.GetRows()
	if slices.ContainsFunc(events, isRunning) {
		events = slices.DeleteFunc(slices.Clone(events), isRunning)
	}
	if replaced := commit.GetDirect().GetRow(); replaced != nil {
		events = append([]*recordv1.Row{replaced}, events...)
	}
	if len(events) > 0 {
		o.enqueue(relay.Committed(events))
	}
}

func (o *outbox) enqueue(work relay.Work) {
	if o.a.direct.unshared.Len() > 0 {
		for to := range work.Lanes() {
			o.a.direct.share(to)
		}
	}
	o.a.usage.Relaying.Add(1)
	o.used = true
	o.work = append(o.work, work)
}

// wakeRelay sends the queued work to the relay, and starts a relay if there is none. It is called after the
// activation has handled a message. No work is lost if the activation stops before a relay receives it: the
// shard actor then sees that Counts.Relaying is above zero, and starts the entity again.
func (o *outbox) wakeRelay(c actor.Context) {
	if o.stopping && o.a.phase == active {
		return // the relay is stopping because it was idle, so keep the work for the next relay
	}
	if len(o.work) > 0 && o.relay == nil && o.a.phase == active {
		o.startRelay(c)
	}
	if o.relay != nil {
		for _, work := range o.work {
			o.a.node.system.Send(o.relay, work)
		}
	}
	clear(o.work)
	o.work = o.work[:0]
}

// startRelay starts a relay. An activation's first relay stops as soon as it has drained the outbox, because
// most entities emit once and are then idle. If the activation needs a relay again, that one keeps running
// until it has had no work for a while (see relayTicks).
func (o *outbox) startRelay(c actor.Context) {
	a := o.a
	r := relay.New(a.node.sender, relay.Source{
		Ref: a.ref, Name: a.name, Owner: a.self, Leadership: a.leadership,
		Store: a.shard.Store, Counts: &a.usage.Counts, Errors: &a.shard.TransientErrors, Backlog: a.backlog,
	}, !o.hadRelay)
	o.used = o.hadRelay
	if o.hadRelay {
		o.checkRelayLater()
	}
	o.hadRelay = true
	var err error
	if o.relay, err = a.node.system.Spawn(c, r); err != nil {
		a.cfg.Logger.Error("cannot start a relay", a.attr(), slog.Any("error", err))
		o.relayEnded()
	}
}

// relayTicks is the time between two checks of whether a relay is idle, as a multiple of Config.TickInterval.
const relayTicks = 2

func (o *outbox) checkRelayLater() {
	after := relayTicks * o.a.cfg.TickInterval()
	if o.check != nil {
		o.check.Reset(after)
		return
	}
	system, self := o.a.node.system, o.a.self
	o.check = time.AfterFunc(after, func() { system.Send(self, relay.MaybeIdle{}) })
}

// checkRelay stops the relay if it has had no new work since the last check, or since its start.
func (o *outbox) checkRelay() {
	switch {
	case o.relay == nil:
	case o.used || o.a.usage.Relaying.Load() > 0 || !o.a.queue.empty():
		o.used = false
		o.checkRelayLater()
	default:
		o.numbers.Clear()
		o.endRelay(false)
	}
}

// endRelay asks the relay to stop. If now is set, the relay does not wait for its records in flight.
func (o *outbox) endRelay(now bool) {
	if o.relay == nil || (o.stopping && !now) {
		return
	}
	o.stopping = true
	o.a.node.system.Send(o.relay, relay.Stop{Now: now})
}

// killRelay stops the relay of an activation that its supervisor has stopped after a failure. It waits, so that
// the entity never has two relays.
func (o *outbox) killRelay(c actor.Context) {
	if o.relay == nil {
		return
	}
	err := c.StopFuture(o.relay).Wait()
	if err != nil {
		o.a.cfg.Logger.Error("a relay has not stopped", o.a.attr(), slog.Any("error", err))
	}
}

// relayEnded handles the termination of the relay.
func (o *outbox) relayEnded() {
	if !o.stopping { // nobody asked the relay to stop, so it has failed: restart the entity after a delay
		o.failed = true
		o.a.stopAccepting()
	}
	if o.check != nil {
		o.check.Stop()
	}
	o.relay, o.stopping, o.check = nil, false, nil
	if o.a.phase == active {
		return
	}
	for _, c := range o.changes {
		c.Refuse(model.Errorf(model.OutcomeUnknown,
			"the lane's source entity stopped on node %s before the change was committed: try again", o.a.cfg.Node))
	}
	o.changes = nil
}

// changeLane passes an operator's change of a lane to the relay. The activation keeps the call, so that it is
// answered even if the relay fails.
func (o *outbox) changeLane(c *admission.Call, change *relay.Change) {
	if o.changes == nil {
		o.changes = map[*relay.Change]*admission.Call{}
	}
	o.changes[change] = c
	o.enqueue(change)
}

func (o *outbox) laneChanged(change *relay.Change) {
	// The call may already have been answered by relayEnded, because the notice that the relay has terminated
	// can arrive before the relay's answer.
	if c := o.changes[change]; c != nil {
		delete(o.changes, change)
		c.Answer(nil, change.Err)
	}
}

// copyToSinks adds copies of a commit's events to that commit, one copy for each sink that subscribes to the
// event. A copy is addressed to an entity whose kind is the sink's name, and whose id is the emitter's id.
func (o *outbox) copyToSinks(commit *recordv1.Commit) error {
	a := o.a
	if a.sink.calls != nil { // no sink subscribes to a sink's answers
		return nil
	}
	for _, event := range commit.GetRows() {
		if to := a.cfg.Registry.Kind(event.GetDestination().GetKind()); to != nil &&
			(to.Internal() || len(to.Projections()) > 0) {
			continue // do not copy internal events, such as a rejection reported to a source
		}
		if event.GetRequest().GetCommand() || event.GetAnswers().GetCommand() {
			continue // a command is not an event, and may be rejected
		}
		sinks, err := a.cfg.Sinks.Subscribers(a.ref, event.GetEvent().GetType(), event.GetDestination().GetKind())
		if err != nil {
			return err
		}
		for _, name := range sinks {
			second := proto.CloneOf(event)
			second.Destination.Kind, second.Destination.Id, second.Copy = name, a.ref.ID, true
			second.Request, second.Answers = nil, nil
			if err := o.appendEvent(commit, second); err != nil {
				return err
			}
		}
	}
	return nil
}

// appendEvent adds an event to a commit. It numbers the event twice: among all events of this entity, and
// within the event's lane.
func (o *outbox) appendEvent(commit *recordv1.Commit, event *recordv1.Row) error {
	to := model.RefOf(event.GetDestination())
	last, err := o.lastNumber(to)
	for _, before := range slices.Backward(commit.GetRows()) {
		if model.RefOf(before.GetDestination()) == to {
			last = before.GetLaneSequence()
			break
		}
	}
	commit.Rows = append(commit.Rows, event)
	event.Sequence, event.LaneSequence = o.a.sequence+uint64(len(commit.GetRows())), last+1
	return err
}
