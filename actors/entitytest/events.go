package entitytest

import (
	"cmp"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/anypb"

	"writ/actors/entity"
	"writ/base/model"
	recordv1 "writ/proto/writ/record/v1"
)

const tenant = "default"

// Event is an event that was committed.
type Event[E proto.Message] struct {
	From, To entity.Ref
	Message  E
}

// Emitted returns the events of type E emitted so far, to entities and to
// sinks, in commit order, whether or not they have been delivered. Use E =
// proto.Message for all events.
func Emitted[E proto.Message](w *World) (events []Event[E]) {
	w.t.Helper()
	w.scheduler.between(func() {})
	for _, event := range w.runLog.emitted() {
		packed := &anypb.Any{TypeUrl: event.GetEvent().GetType(), Value: event.GetEvent().GetData()}
		message, err := packed.UnmarshalNew()
		if err != nil { // its type is not linked into the program
			message = packed
		}
		if e, ok := message.(E); ok {
			lane := laneOf(event)
			events = append(events, Event[E]{lane.Source, lane.Destination, e})
		}
	}
	return events
}

// Emit puts an event into the outbox of an entity of the tenant "default", as
// if its handler had emitted it. The emitter's kind need not exist unless the
// receiver replies to it.
func (w *World) Emit(from, to entity.Address, event proto.Message) {
	w.t.Helper()
	pending := &recordv1.Row{Source: refOf(from), Destination: refOf(to), Epoch: epoch, Event: w.payload(event), Hops: 1}
	w.inject(from, func(commit *recordv1.Commit, stored *recordv1.EntityRecord) error {
		name := laneOf(pending)
		lane, err := w.store.Lane(name.Source, name.Destination)
		last := lane.GetNumbered()
		if lane == nil && err == nil && stored != nil {
			last, err = w.store.LaneFloor(name.Source)
		}
		pending.Sequence, pending.LaneSequence, pending.AcceptedAt = stored.GetSourceSequence()+1, last+1, time.Now().UnixNano()
		commit.Rows = []*recordv1.Row{pending}
		return err
	})
}

// Put stores the state of an entity of the tenant "default", without a handler.
// To test entity.Upgrade, pass a former state message of the kind.
func (w *World) Put(at entity.Address, state proto.Message) {
	w.t.Helper()
	def, err := w.node.Load().registry.Find(at.Kind)
	w.must(err)
	value := w.payload(state)
	_, err = def.DecodeState(value.GetType(), value.GetData())
	w.must(err)
	w.inject(at, func(commit *recordv1.Commit, _ *recordv1.EntityRecord) error {
		commit.Mutations = []*recordv1.Mutation{{Bucket: recordv1.Bucket_STATE, Value: value}}
		return nil
	})
}

// inject commits a record for an entity directly to the store, bypassing the runtime. The function fill
// supplies the record's contents. inject then starts a new leadership term, so that the runtime reloads the
// entity.
func (w *World) inject(at entity.Address, fill func(*recordv1.Commit, *recordv1.EntityRecord) error) {
	w.t.Helper()
	w.do(func() error {
		stored, err := w.store.Entity(model.RefOf(refOf(at)))
		commit := &recordv1.Commit{Entity: refOf(at), BaseVersion: stored.GetVersion()}
		if err := cmp.Or(err, fill(commit, stored)); err != nil {
			return err
		}
		n := w.node.Load()
		n.leadership.end(nil)
		return cmp.Or(w.apply(n.leadership, &recordv1.Record{Body: &recordv1.Record_Commit{Commit: commit}}), w.lead(*n))
	})
}

func (w *World) payload(m proto.Message) *recordv1.Payload {
	w.t.Helper()
	data, err := proto.MarshalOptions{Deterministic: true}.Marshal(m)
	w.must(err)
	return &recordv1.Payload{Type: string(proto.MessageName(m)), Schema: 1, Data: data}
}

func refOf(a entity.Address) *recordv1.Ref {
	return &recordv1.Ref{Tenant: tenant, Kind: a.Kind, Id: a.ID}
}
