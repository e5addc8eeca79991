package server

import (
	"cmp"
	"slices"

	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"

	"writ/actors/entity"
	"writ/actors/sink"
	"writ/internal/util/protoref"
	"writ/persistence"
	nodev1 "writ/proto/writ/node/v1"
	recordv1 "writ/proto/writ/record/v1"
)

// inspectMax bounds the lanes, and the rows of a lane, of one inspection.
const inspectMax = 100

// Inspect reads an entity without payloads: they may be nobody's business.
func Inspect(store *persistence.Store, def *entity.Definition, ref entity.Ref, req *nodev1.InspectRequest, res *nodev1.InspectResponse) (err error) {
	if res.Entity, err = store.Entity(ref); err != nil {
		return err
	}
	if res.Ledger, err = sink.LedgerOf(res.GetEntity()); err != nil {
		return err
	}
	if res.GetEntity().GetState() != nil {
		res.Entity.State.Data = nil
	}
	if len(req.GetKey()) > 0 {
		// In this order: a reply that is completed between the two reads is found by both.
		if res.Pending, err = findPending(store, def, ref, req); err != nil {
			return err
		}
		if res.Key, err = findKey(store, def, ref, req); err != nil {
			return err
		}
		if res.GetKey() != nil {
			res.Pending = nil
		}
		if res.GetKey().GetOutcome().GetReply() != nil {
			res.Key.Outcome.Reply.Data = nil
		}
	}
	if err := inspectOutgoing(store, ref, res); err != nil {
		return err
	}
	if req.GetSource() != nil {
		mark, err := store.Applied(ref, protoref.Entity(req.GetSource()))
		if err != nil {
			return err
		}
		res.Applied = mark.GetLaneSequence()
	}
	marks, err := store.MarksOf(ref, inspectMax+1)
	for i, m := range marks {
		if i == inspectMax {
			res.CutIncoming = true
			break
		}
		res.Incoming = append(res.Incoming, &nodev1.AuditLane{Source: protoref.Of(m.Source), Destination: protoref.Of(ref), Applied: m.Mark.GetLaneSequence()})
	}
	return err
}

// findKey looks a key up; without a command's type under all commands of the kind.
func findKey(store *persistence.Store, def *entity.Definition, ref entity.Ref, req *nodev1.InspectRequest) (found *recordv1.KeyRecord, err error) {
	if req.GetCommandType() != "" || def == nil {
		return store.Key(ref, req.GetCommandType(), req.GetKey())
	}
	protoregistry.GlobalTypes.RangeMessages(func(mt protoreflect.MessageType) bool {
		if name := string(mt.Descriptor().FullName()); def.Command(name) != nil {
			found, err = store.Key(ref, name, req.GetKey())
		}
		return found == nil && err == nil
	})
	return found, err
}

// findPending is findKey for the timer of a pending reply.
func findPending(store *persistence.Store, def *entity.Definition, ref entity.Ref, req *nodev1.InspectRequest) (*recordv1.Timer, error) {
	types := []string{req.GetCommandType()}
	if req.GetCommandType() == "" && def != nil {
		types = def.Commands()
	}
	for _, name := range types {
		if timer, err := store.Timer(ref, entity.ReplyTimer(name, string(req.GetKey()))); timer != nil || err != nil {
			dropPayloads(timer)
			return timer, err
		}
	}
	return nil, nil
}

// dropPayloads leaves only the types of a timer's messages.
func dropPayloads(t *recordv1.Timer) {
	for _, p := range []*recordv1.Payload{t.GetMessage(), t.GetReply().GetCarrier(), t.GetReply().GetOutcome().GetReply()} {
		if p != nil {
			p.Data = nil
		}
	}
}

// inspectOutgoing shows the lanes that the key's command has emitted to, the others
// in which most rows wait, and then any. Those that wait come first.
func inspectOutgoing(store *persistence.Store, ref entity.Ref, res *nodev1.InspectResponse) (err error) {
	known := map[entity.Ref]bool{}
	var named []*nodev1.InspectedLane
	for _, e := range cmp.Or(res.GetKey().GetOutcome(), res.GetPending().GetReply().GetOutcome()).GetEmitted() { // few: an outcome names no more
		to := entity.Ref{Tenant: ref.Tenant, Kind: e.GetKind(), ID: e.GetId()}
		lane, err := store.Lane(ref, to)
		if err != nil {
			return err
		}
		if lane != nil && !known[to] {
			known[to] = true
			named = append(named, &nodev1.InspectedLane{Destination: protoref.Of(to), Lane: lane})
		}
	}
	others, cut, err := otherLanes(store, ref, known, inspectMax-len(named))
	if err != nil {
		return err
	}
	res.Outgoing, res.Cut = append(named, others...), cut
	slices.SortFunc(res.GetOutgoing(), byWaiting)
	for _, l := range res.GetOutgoing() {
		if waiting(l.GetLane()) == 0 {
			break
		}
		at := persistence.LaneName{Source: ref, Destination: protoref.Entity(l.GetDestination())}
		if err := eachRow(store, persistence.LaneState{LaneName: at, Lane: l.GetLane()}, inspectMax, func(row *recordv1.Row, _ uint64) error {
			l.Rows = append(l.Rows, row)
			return nil
		}); err != nil {
			return err
		}
	}
	return nil
}

// otherLanes are the lanes of a source in which most rows wait, and then any, but
// not those that are known already: at most limit of them. An entity may have opened
// a million lanes: at no time there are more in memory than those of two pages.
func otherLanes(store *persistence.Store, source entity.Ref, known map[entity.Ref]bool, limit int) (lanes []*nodev1.InspectedLane, cut bool, err error) {
	add := func(page []persistence.LaneState) {
		for _, l := range page {
			if !known[l.Destination] {
				lanes = append(lanes, &nodev1.InspectedLane{Destination: protoref.Of(l.Destination), Lane: l.Lane})
			}
		}
		slices.SortFunc(lanes, byWaiting)
		if len(lanes) > limit {
			lanes, cut = slices.Clip(lanes[:limit]), true
		}
	}
	for at := (persistence.LaneName{Source: source}); ; {
		page, err := store.LanesFrom(at, true, pageRows)
		if err != nil {
			return nil, false, err
		}
		add(page)
		if len(page) < pageRows {
			break
		}
		at = page[len(page)-1].LaneName
	}
	if cut {
		return lanes, cut, nil // more wait than are shown
	}
	for _, l := range lanes {
		known[protoref.Entity(l.GetDestination())] = true
	}
	// As many as are known, and what there is room for, and one that tells that there
	// are more.
	page, err := store.LanesFrom(persistence.LaneName{Source: source}, false, len(known)+limit-len(lanes)+1)
	add(page)
	return lanes, cut, err
}

// byWaiting is the order in which lanes are shown.
func byWaiting(a, b *nodev1.InspectedLane) int {
	return cmp.Or(-cmp.Compare(waiting(a.GetLane()), waiting(b.GetLane())),
		cmp.Compare(a.GetDestination().GetKind(), b.GetDestination().GetKind()), cmp.Compare(a.GetDestination().GetId(), b.GetDestination().GetId()))
}

// waiting is the number of a lane's rows that are not confirmed.
func waiting(l *recordv1.Lane) uint64 { return l.GetNumbered() - l.GetConfirmed() }
