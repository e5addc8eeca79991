package activation

import (
	"log/slog"
	"slices"
	"time"

	"github.com/asynkron/protoactor-go/actor"
	"google.golang.org/protobuf/proto"

	"writ/actors/entity"
	"writ/actors/internal/admission"
	"writ/actors/internal/relay"
	"writ/actors/internal/small"
	"writ/internal/util/protoref"
	recordv1 "writ/proto/writ/record/v1"
)

// outbox is an activation's side of its lanes: it gives out lane sequences and tells
// its relay of committed rows. Everything else about a lane is the relay's.
type outbox struct {
	a *activation
	// numbers is the last sequence given out in every lane that has rows in flight, and
	// in up to lanesKept others. For the rest the store is right.
	numbers small.Map[entity.Ref, uint64]

	relay    *actor.PID  // nil: none
	work     []any       // for the relay, at the end of this turn
	used     bool        // it has had work since the last check
	check    *time.Timer // nil: the relay reports when it has drained
	hadRelay bool        // this activation has had a relay before
	// first is a lane that was read before the first relay started, and saves that relay the
	// lookup. Only a relay changes a lane, apart from adding rows, which it is told of.
	first *relay.Lane
	// changes are the calls of operators that the relay has not answered.
	changes  map[*relay.Change]*admission.Call
	stopping bool // the relay has been asked to end
	failed   bool // it has ended by itself, or did not start
}

// loadLanes counts the rows that earlier activations have left, and has them sent.
func (o *outbox) loadLanes(lanes map[entity.Ref]*recordv1.Lane) {
	var waiting relay.WaitingLanes
	for to, l := range lanes {
		o.a.usage.Pending.Add(int64(l.GetNumbered() - l.GetConfirmed()))
		if relay.IsOpen(l) {
			waiting = append(waiting, to)
		}
	}
	if len(waiting) > 0 {
		o.enqueue(waiting)
	}
}

func (o *outbox) full() bool {
	return o.a.usage.Pending.Load() >= int64(o.a.cfg.Limits.Outbox)
}

// lastNumber is the last lane sequence given out.
func (o *outbox) lastNumber(to entity.Ref) (uint64, error) {
	a := o.a
	if n, ok := o.numbers.Lookup(to); ok {
		return n, nil
	}
	var stored *recordv1.Lane
	var err error
	if a.sequence > a.purging.floor { // else it has never emitted, and has no lanes
		stored, err = a.shard.Store.Lane(a.ref, to)
	}
	if err != nil {
		return 0, a.errRead("lane", err)
	}
	if !o.hadRelay && o.first == nil {
		o.first = relay.NewLane(to, stored)
	}
	if stored.GetClosing() {
		return 0, entity.Errorf(entity.NotExecuted,
			`the entity's former lane to %v is being purged: retry with the same key; if this persists, "writ lanes list" says why`, to)
	}
	return stored.GetNumbered(), nil
}

// proposed takes note of rows that were given their numbers.
func (o *outbox) proposed(events []*recordv1.Row) {
	for _, event := range events {
		o.numbers.Set(protoref.Entity(event.GetDestination()), event.GetLaneSequence())
	}
	o.a.sequence += uint64(len(events))
	o.a.usage.Pending.Add(int64(len(events)))
}

// committed takes in rows that are there to be sent now.
func (o *outbox) committed(commit *recordv1.Commit) {
	kept := relay.MaxIdleLanes
	if o.a.sink.calls != nil {
		kept = 0 // a purge outdates a number, and a sink's refused record loses the result of a call
	}
	for _, event := range commit.GetRows() {
		if to := protoref.Entity(event.GetDestination()); o.numbers.Len() > kept && o.numbers.Get(to) == event.GetLaneSequence() {
			o.numbers.Delete(to)
		}
	}
	if len(commit.GetRows()) > 0 {
		o.enqueue(commit)
	}
}

func (o *outbox) enqueue(work any) {
	o.a.usage.Relaying.Add(1)
	o.used = true
	o.work = append(o.work, work)
}

// wakeRelay passes work on to the relay, which it starts if need be. It is called after
// every message. Work that finds no relay stays counted: the next activation does it.
func (o *outbox) wakeRelay(c actor.Context) {
	if o.stopping && o.a.phase == active {
		return // an idle relay is ending: the work is for the next one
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

// startRelay starts a relay. The first one of an activation ends as soon as it has drained
// the outbox, since most entities emit once and are then idle. One that emits again keeps its
// relay until that has had nothing to do for relayTicks.
func (o *outbox) startRelay(c actor.Context) {
	a := o.a
	r := relay.New(a.node.sender, relay.Source{
		Ref: a.ref, Name: a.name, Owner: a.self, Leadership: a.leadership,
		Store: a.shard.Store, Counts: &a.usage.Counts, Errors: &a.shard.TransientErrors,
	}, !o.hadRelay, o.first)
	o.used = o.hadRelay
	if o.hadRelay {
		o.checkRelayLater()
	}
	o.hadRelay, o.first = true, nil
	var err error
	if o.relay, err = a.node.system.Spawn(c, r); err != nil {
		a.cfg.Logger.Error("cannot start a relay", a.attr(), slog.Any("error", err))
		o.relayEnded()
	}
}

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

// checkRelay ends a relay that has had no new work since the last check, or since its start.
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

// endRelay asks the relay to end, once. now: without waiting for its records.
func (o *outbox) endRelay(now bool) {
	if o.relay == nil || (o.stopping && !now) {
		return
	}
	o.stopping = true
	o.a.node.system.Send(o.relay, relay.Stop{Now: now})
}

// relayEnded takes note that the relay is gone.
func (o *outbox) relayEnded() {
	if !o.stopping { // read everything again, but not at once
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
		c.Refuse(entity.Errorf(entity.OutcomeUnknown, "the lane's source entity stopped on node %s before the change was committed: try again", o.a.cfg.Node))
	}
	o.changes = nil
}

// changeLane hands the change to the lane's owner. The call stays here, so that it is
// answered however the relay ends.
func (o *outbox) changeLane(c *admission.Call, change *relay.Change) {
	if o.changes == nil {
		o.changes = map[*relay.Change]*admission.Call{}
	}
	o.changes[change] = c
	o.enqueue(change)
}

func (o *outbox) laneChanged(change *relay.Change) {
	if c := o.changes[change]; c != nil { // word of the relay's end overtakes its messages
		delete(o.changes, change)
		c.Answer(nil, change.Err)
	}
}

// copyToSinks adds a row for each sink that subscribes to an event of a commit. The copies
// commit with their originals, and go to the sink's entity that has the emitter's id.
func (o *outbox) copyToSinks(commit *recordv1.Commit) error {
	a := o.a
	for _, event := range commit.GetRows() {
		if to := a.cfg.Registry.Kind(event.GetDestination().GetKind()); to != nil && (to.Internal() || len(to.Projections()) > 0) {
			continue // Writ's own report, such as a rejection to its source: no event of the kind
		}
		sinks, err := a.cfg.Sinks.Subscribers(a.ref, event.GetEvent().GetType(), event.GetDestination().GetKind())
		if err != nil {
			return err
		}
		for _, name := range sinks {
			second := proto.CloneOf(event)
			second.Destination.Kind, second.Destination.Id, second.Copy = name, a.ref.ID, true
			if err := o.appendEvent(commit, second); err != nil {
				return err
			}
		}
	}
	return nil
}

// appendEvent gives a row the numbers that follow those of a commit's rows.
func (o *outbox) appendEvent(commit *recordv1.Commit, event *recordv1.Row) error {
	to := protoref.Entity(event.GetDestination())
	last, err := o.lastNumber(to)
	for _, before := range slices.Backward(commit.GetRows()) {
		if protoref.Entity(before.GetDestination()) == to {
			last = before.GetLaneSequence()
			break
		}
	}
	commit.Rows = append(commit.Rows, event)
	event.Sequence, event.LaneSequence = o.a.sequence+uint64(len(commit.GetRows())), last+1
	return err
}
