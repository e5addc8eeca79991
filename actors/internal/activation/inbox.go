package activation

import (
	"bytes"
	"errors"
	"fmt"
	"strings"
	"time"

	"writ/actors/internal/admission"
	"writ/actors/internal/config"
	"writ/actors/internal/purge"
	"writ/base/fault"
	"writ/base/fault/boundary"
	"writ/base/model"
	"writ/base/observe"
	"writ/base/record"
	"writ/base/textutil"
	"writ/base/wire"
	nodev1 "writ/proto/writ/node/v1"
	recordv1 "writ/proto/writ/record/v1"
)

// inbox is the part of an activation that applies incoming events, once each and in lane order.
type inbox struct {
	a       *activation
	sources map[model.Ref]*inboundLane // the lanes that have events in commits in flight, by emitter
}

// Delivery holds consecutive events of one lane, on their way to the destination's activation. It travels in
// the Work field of an admission.Call.
type Delivery struct {
	// JSONBytes is the memory that a sink needs for the events' JSON, beyond their WorkBytes.
	JSONBytes int64

	source  model.Ref
	events  []*recordv1.Row
	ordinal []byte
	opens   bool // set if the delivery starts a lane; the ordinal is then stored with the lane's first applied mark
	// again is set when the delivery is being tried a second time. The first try found that earlier events of
	// the lane were missing; see inbox.gap.
	again bool
	// handled is the number of events that earlier time slices have dealt with.
	handled int
	// lane is the state of the delivery's lane. It is set once all events of the delivery have been applied
	// or proposed, and is updated as they are committed.
	lane    *inboundLane
	counted bool // a sink has counted its duplicates
}

// OpenDelivery validates a request that delivers events of one lane. It stores the destination in c.Ref, and
// the work for that entity in c.Work.
func (n *Node) OpenDelivery(c *admission.Call, req *nodev1.DeliverRequest) error {
	events := req.GetRows()
	if len(events) == 0 {
		return model.Errorf(model.Invalid, "the delivery has no events")
	}
	source, destination := model.RefOf(events[0].GetSource()), model.RefOf(events[0].GetDestination())
	for i, event := range events {
		if model.RefOf(event.GetSource()) != source || model.RefOf(event.GetDestination()) != destination {
			return model.Errorf(model.Invalid, "the delivery has events of more than one lane")
		}
		if event.GetLaneSequence() != events[0].GetLaneSequence()+uint64(i) || event.GetLaneSequence() == 0 {
			return model.Errorf(model.Invalid, "the events of the delivery are not consecutive")
		}
		c.Size += int64(len(event.GetEvent().GetData()))
	}
	for _, ref := range []model.Ref{source, destination} {
		if !n.cfg.Limits.ValidRef(ref) {
			return model.Errorf(model.Invalid, "the delivery names an entity that cannot exist")
		}
	}
	if source.Tenant != destination.Tenant {
		return model.Errorf(model.Invalid, "the delivery goes to another tenant")
	}
	c.Ref = destination
	if step := req.GetPurge(); step != nil {
		// This request is a step in purging the lane. The event that it carries is empty, and serves only to
		// identify the lane.
		c.Work = &purge.Request{Step: step, From: source}
		return nil
	}
	d := &Delivery{source: source, events: events, ordinal: req.GetStamp()}
	if c.Size >= wire.Tiny && n.cfg.Registry.Kind(destination.Kind) == nil {
		for _, event := range events {
			d.JSONBytes += n.jsonBytes(event)
		}
	}
	c.Work = d
	return nil
}

// KeepInert shortens a delivery to its first event if that can have no effect, and reports whether it has. Such an event was
// skipped, or is a call that has ended. It can then leave its lane while those behind it are held back.
func KeepInert(c *admission.Call) bool {
	d, ok := c.Work.(*Delivery)
	if !ok || (d.events[0].GetEvent() != nil && d.events[0].GetDirect().GetAnswer() == nil) {
		return false
	}
	d.events = d.events[:1]
	return true
}

// inboundLane tracks how far a destination has applied a lane's events. It holds two lane sequences:
// "applied" covers only committed events, and "current" also covers the events of commits in flight.
type inboundLane struct {
	epoch    uint64
	current  uint64
	applied  uint64
	skipped  uint64 // lane sequence of the latest committed event that was skipped instead of handled
	opened   []byte // the ordinal of the lane's first delivery; see ordinal.go in package relay
	inFlight int
}

// lane returns how far this entity has applied the events from the given emitter. That state stays in memory
// only while events of the lane are in flight, because an entity may receive events from very many emitters.
func (in *inbox) lane(ref model.Ref) (*inboundLane, error) {
	if s := in.sources[ref]; s != nil {
		return s, nil
	}
	stored, err := in.a.shard.Store.Applied(in.a.ref, ref)
	if err != nil {
		return nil, err
	}
	return &inboundLane{
		epoch: stored.GetEpoch(), current: stored.GetLaneSequence(), applied: stored.GetLaneSequence(), skipped: stored.GetSkipped(),
		opened: stored.GetOpened(),
	}, nil
}

// mark fills and returns the applied mark to commit with event. It advances the lane's stored position to that event,
// so that a redelivery is recognized as a duplicate.
func (s *inboundLane) mark(mark *recordv1.AppliedMark, event *recordv1.Row) *recordv1.AppliedMark {
	*mark = recordv1.AppliedMark{Source: event.GetSource(), Epoch: event.GetEpoch(), LaneSequence: event.GetLaneSequence(), Skipped: event.GetEvent() == nil}
	mark.Opens = event.GetOpens()
	if s.current == 0 {
		mark.Opened = s.opened
	}
	return mark
}

// eventOrder says whether an incoming event is a duplicate, is the next one in its lane, or follows a gap.
type eventOrder int

const (
	known eventOrder = iota // already applied, or in a commit in flight
	next
	beyond // earlier events are missing
)

// orderOf reports whether event is a duplicate, the next event of its lane, or comes after a gap. It compares
// the epoch as well as the lane sequence. After a restore, an emitter continues its numbering from the backup
// in a higher epoch, so a new event can have a number that was already applied in an earlier epoch.
func (s *inboundLane) orderOf(event *recordv1.Row) eventOrder {
	switch n := event.GetLaneSequence(); {
	case event.GetEpoch() > s.epoch && n <= s.current+1:
		return next
	case n <= s.current:
		return known
	case (n == s.current+1 || event.GetOpens()) && event.GetEpoch() >= s.epoch:
		return next
	default:
		return beyond
	}
}

// deliver applies the new events of a delivery, and answers when all of them are committed.
func (in *inbox) deliver(c *admission.Call, d *Delivery) {
	a := in.a
	if a.sink.takes(d) {
		a.sink.deliver(c, d)
		return
	}
	s := in.laneOf(c, d)
	if s == nil {
		return
	}
	if err := a.checkCapacity(); err != nil {
		c.Refuse(err)
		return
	}
	caughtUp, ran := false, false
	for i, event := range d.events {
		switch s.orderOf(event) {
		case known:
			if i >= d.handled {
				in.appliedBefore(event)
				boundary.Count(boundary.Discarded, 1)
			}
		case beyond:
			in.gap(c, d)
			return
		case next:
			over := ran && a.scheduler.sliceOver(time.Now())
			if over && c.Waited() < a.cfg.SendTimeout/10 {
				d.handled = i
				a.take(c)
				return
			}
			if over || (i > 0 && !a.memory.reserve(c)) {
				// The earlier events have used up the time or the memory. Acknowledge them, and the rest is sent again.
				a.settled(func(err error) { in.ack(c, d, &nodev1.DeliverResponse{}, asNotExecuted(err)) })
				return
			}
			a.ahead.events, ran = d.events[i+1:], true
			if refusal, err := in.apply(s, event, &caughtUp); err != nil {
				in.postpone(c, d, i, err)
				return
			} else if refusal != nil {
				in.refuseEvent(c, d, event.GetLaneSequence(), refusal)
				return
			}
		}
	}
	d.lane = s
	a.settled(func(err error) { in.ack(c, d, &nodev1.DeliverResponse{}, asNotExecuted(err)) })
}

// postpone answers a delivery whose event at index i has failed with a transient error. It normally refuses
// the whole delivery. But if the event's handler returned NotYet, postpone acknowledges the delivery's
// earlier events, if there are any. Unacknowledged, those events would stay in the emitter's outbox while the
// lane waits, and an operator would mistake one of them for the event that blocks the lane.
func (in *inbox) postpone(c *admission.Call, d *Delivery, i int, err error) {
	if i == 0 || model.ReasonOf(err) != model.NotYet {
		c.Refuse(err)
		return
	}
	in.a.settled(func(err error) { in.ack(c, d, &nodev1.DeliverResponse{}, asNotExecuted(err)) })
}

// ack answers a delivery with the number of the last event of its lane that is committed. If err is not nil,
// it refuses the call instead.
func (in *inbox) ack(c *admission.Call, d *Delivery, answer *nodev1.DeliverResponse, err error) {
	if err == nil {
		s := d.lane
		if s == nil {
			s, err = in.lane(d.source)
		}
		if err == nil {
			answer.Applied, answer.Skipped = s.applied, s.skipped
			_ = fault.Point(fault.ConsumerAfterCommit)
			c.Answer(answer, nil)
			return
		}
		err = model.Errorf(model.NotExecuted, "the applied mark could not be read")
	}
	c.Refuse(err)
}

// gap handles a delivery whose first new event is not the next one in its lane. It waits for a barrier, tries
// the delivery once more, and only then reports the gap. The barrier is needed because a deposed leader could
// wrongly conclude that events are missing.
func (in *inbox) gap(c *admission.Call, d *Delivery) {
	in.a.barrier(func(err error) {
		switch {
		case err != nil:
			c.Refuse(asNotExecuted(err))
		case in.a.phase != active:
			in.a.supervisor.Bounce(c)
		case !d.again:
			d.again = true
			in.a.take(c)
		default:
			in.ack(c, d, &nodev1.DeliverResponse{Gap: true}, nil)
		}
	})
}

// refuseEvent tells the sender of a delivery that the event with the given lane sequence was refused, and
// that the events before it were applied. It first waits for a barrier, because the refusal is valid only if
// the state that the handler saw is committed and this node is still the leader.
func (in *inbox) refuseEvent(c *admission.Call, d *Delivery, sequence uint64, refusal *nodev1.Refusal) {
	in.a.barrier(func(err error) {
		answer := &nodev1.DeliverResponse{Refusal: refusal}
		if s, unread := in.lane(d.source); unread == nil && s.applied >= sequence {
			answer.Refusal = nil // another attempt has applied the same event meanwhile
		}
		in.ack(c, d, answer, asNotExecuted(err))
	})
}

// apply decides one event and proposes the result. It returns a refusal if the event is at fault, and an error for a
// transient failure.
func (in *inbox) apply(s *inboundLane, event *recordv1.Row, caughtUp *bool) (*nodev1.Refusal, error) {
	d := in.a.newDecision()
	d.span = in.applySpan(event)
	d.from = derived(event)
	d.from.trace = traceAfter(d.span, d.from.trace)
	var m struct { // one allocation
		marks [1]*recordv1.AppliedMark
		mark  recordv1.AppliedMark
	}
	d.marks, d.mergeable = append(m.marks[:0], s.mark(&m.mark, event)), true
	err := in.decide(&d, event, caughtUp)
	if err == nil {
		boundary.Reach(boundary.DuringApply)
		if injected := fault.Point(fault.ConsumerBeforeCommit); injected != nil {
			err = model.Errorf(model.NotExecuted, "%v", injected)
		} else {
			err = in.a.commit(&d, nil)
		}
	}
	switch {
	case err == nil:
		in.proposed(s, event)
		return nil, nil
	case mustWait(err):
		endSpan(d.span, err)
		return nil, err
	}
	refusal := in.refusalOf(err)
	endSpan(d.span, observe.RefusedError(refusal))
	return refusal, nil
}

// proposed notes that the applied mark of an event is in a commit in flight.
func (in *inbox) proposed(s *inboundLane, event *recordv1.Row) {
	if in.sources == nil {
		in.sources = map[model.Ref]*inboundLane{}
	}
	in.sources[model.RefOf(event.GetSource())] = s
	s.epoch, s.current = event.GetEpoch(), event.GetLaneSequence()
	s.inFlight++
}

func (in *inbox) decide(d *decision, event *recordv1.Row, caughtUp *bool) error {
	if err := in.a.memory.checkCarried(event); err != nil {
		return err
	}
	switch {
	case event.GetRequest().GetControl() != nil:
		return in.a.sagas.obey(d, event)
	case event.GetRequest().GetCommand():
		return in.decideRequest(d, event, caughtUp)
	case event.GetEvent() == nil: // an operator has skipped it
		return nil
	case event.GetAnswers() != nil:
		return in.takeAnswer(d, event, caughtUp)
	}
	return in.handle(d, event, caughtUp)
}

// handle runs the handler of an ordinary event.
func (in *inbox) handle(d *decision, event *recordv1.Row, caughtUp *bool) error {
	inv, err := in.open(event, caughtUp)
	if err != nil {
		return err
	}
	inv.emitter = model.RefOf(event.GetSource())
	if err = in.a.invoke(d, inv); err != nil {
		in.a.record(d.message) // a rejected event has no commit
	}
	return err
}

// handlerOf returns the kind's handler of an event or a requested command, or nil.
func (a *activation) handlerOf(event *recordv1.Row) *model.Handler {
	if event.GetRequest().GetCommand() {
		return a.def.Command(event.GetEvent().GetType())
	}
	return a.def.Event(event.GetEvent().GetType())
}

// derived returns the details that an incoming event passes on to the events that its handler emits, such as
// the cause and the trace. Sequence numbers are not among them: the new events are numbered from this
// entity's own counters. That is safe because the incoming event is applied only once, so its redelivery
// cannot emit them again.
func derived(event *recordv1.Row) origin {
	from := origin{
		acceptedAt: event.GetAcceptedAt(),
		trace:      event.GetTrace(),
		parent:     &recordv1.EventId{Source: event.GetSource(), Epoch: event.GetEpoch(), Sequence: event.GetSequence()},
		hops:       event.GetHops() + 1,
		chain:      record.NextMark(event.GetChain()),
		cause:      event.GetCause(),
		causedAt:   event.GetCausedAt(),
		awaited:    event.GetAwaited(),
		salvaged:   event.GetSalvaged(),
	}
	if from.salvaged == recordv1.Row_ITSELF {
		from.salvaged = recordv1.Row_ANCESTOR
	}
	return from
}

// open finds an event's handler, and decodes its payload without the fields that a deploy has removed.
func (in *inbox) open(event *recordv1.Row, caughtUp *bool) (inv invocation, _ error) {
	a, name := in.a, event.GetEvent().GetType()
	if int(event.GetHops()) > a.cfg.Limits.Hops {
		return inv, refusal(nodev1.Refusal_HOP_LIMIT,
			"the event is at the end of a chain of more than %d events (limit %s): if that is no endless loop, "+
				"let each request begin a new chain, with NewChain in Go, new_chain in Python or newChain in TypeScript",
			a.cfg.Limits.Hops, config.LimitName("Hops"))
	}
	if a.def == nil {
		return inv, &refusalError{record.UndefinedRefusal("kind", a.ref.Kind, a.cfg.Node)}
	}
	h := a.handlerOf(event)
	if h == nil && event.GetRequest() == nil {
		h = a.journals.feedHandler(name)
	}
	if h == nil {
		return inv, refusal(nodev1.Refusal_UNKNOWN_KIND, "kind %q of node %s does not handle event %q", a.ref.Kind, a.cfg.Node, name)
	}
	if err := a.memory.checkStored(h, event.GetEvent().GetData()); err != nil {
		return inv, err
	}
	message, err := wire.DecodeStored(h.Type, event.GetEvent().GetData())
	if err != nil {
		return inv, refusal(nodev1.Refusal_REJECTED, "the event's bytes are not a %s", name)
	}
	path, err := a.dropRemoved(event.GetSource().GetKind(), message, caughtUp)
	if path != "" {
		// The event has an unknown field, which a newer node wrote. Dropping it would lose information.
		return inv, refusal(nodev1.Refusal_UNKNOWN_KIND, "event %s has a field that node %s does not know: %s%s",
			name, a.cfg.Node, textutil.Truncate(path, 256), reserveHint)
	}
	return invocation{handler: h, message: message, inFlightID: eventInFlight(a.ref, event)}, err
}

// refusalOf converts an error from an event's handler, or from building its commit, into a refusal. A failed
// handler also stops the activation, unless it has events to send. Its relay would stop too, and forget the
// refusals that it has not recorded yet. An event that the entity has sent to itself would then be repeated
// without a pause, and never be parked.
func (in *inbox) refusalOf(err error) *nodev1.Refusal {
	if refused, ok := errors.AsType[*refusalError](err); ok {
		return refused.Refusal
	}
	kind := nodev1.Refusal_REJECTED
	switch {
	case errors.As(err, new(*crashError)):
		kind = nodev1.Refusal_CRASHED
	case errors.As(err, new(*handlerError)):
		if in.a.usage.Relaying.Load() == 0 {
			in.a.stopAccepting()
		}
		kind = nodev1.Refusal_PANICKED
	case model.ReasonOf(err) == model.TooLarge:
		kind = nodev1.Refusal_TOO_LARGE
	}
	return &nodev1.Refusal{Kind: kind, Reason: textutil.Truncate(err.Error(), in.a.cfg.Limits.Text)}
}

// refusalError says why an event cannot reach its handler.
type refusalError struct{ *nodev1.Refusal }

func (e *refusalError) Error() string { return e.GetReason() }

func refusal(kind nodev1.Refusal_Kind, format string, args ...any) error {
	return &refusalError{&nodev1.Refusal{Kind: kind, Reason: strings.ToValidUTF8(fmt.Sprintf(format, args...), "?")}}
}

// committed updates the lanes' committed positions from the applied marks of a commit.
func (in *inbox) committed(commit *recordv1.Commit) {
	for _, mark := range commit.GetApplied() {
		ref := model.RefOf(mark.GetSource())
		s := in.sources[ref]
		if s.applied == 0 {
			in.a.cfg.Tasks.Created(purge.LanesTask, 1)
			in.a.cfg.Tasks.Created(purge.QuestionsTask, 2) // the first may come before the lane has gone
		}
		in.a.shard.Senders.Add(ref.Kind, in.a.ref.Kind)
		s.applied = mark.GetLaneSequence()
		// Track the latest skipped event with the same rule that the state machine uses for the stored
		// applied mark.
		if mark.GetSkipped() {
			s.skipped = s.applied
		} else if s.applied <= s.skipped {
			s.skipped = 0
		}
		s.inFlight--
		if s.inFlight == 0 {
			delete(in.sources, ref)
		}
	}
	if n := len(commit.GetApplied()); n > 0 {
		in.a.cfg.Metrics.Add(config.Applied, "", n)
	}
}

// laneOf returns the state of the lane that a delivery belongs to. It refuses the call and returns nil if
// that state cannot be read, or if the delivery was sent before a purge removed the lane.
func (in *inbox) laneOf(c *admission.Call, d *Delivery) *inboundLane {
	s, err := in.lane(d.source)
	fence := []byte(nil)
	if err == nil && s.current > 0 {
		fence = s.opened
	} else if err == nil {
		// The lane has no applied mark, possibly because a purge removed it. A late delivery from before that
		// purge must not begin the lane again. So read the purge's fence, which is the lowest delivery ordinal
		// that may begin a lane (see relay/ordinal.go). The fence must be read after the applied mark.
		// Otherwise a purge between the two reads could remove the mark and raise the fence, and the fence
		// that was read would be out of date.
		if fence, err = in.a.shard.Store.Fence(d.source); fence != nil {
			s.opened, d.opens = d.ordinal, true
		}
	}
	switch {
	case err != nil:
		c.Refuse(in.a.errRead("applied mark", err))
	case bytes.Compare(d.ordinal, fence) < 0:
		c.Refuse(model.Errorf(model.NotExecuted, "the delivery was sent before a purge, and must be sent again"))
	default:
		return s
	}
	return nil
}
