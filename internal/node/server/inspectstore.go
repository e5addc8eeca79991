package server

import (
	"cmp"
	"slices"

	"writ/actors/apps/saga"
	"writ/actors/sink"
	"writ/base/model"
	"writ/base/record"
	"writ/persistence"
	nodev1 "writ/proto/writ/node/v1"
	recordv1 "writ/proto/writ/record/v1"
)

// maxInspected is the maximum number of lanes in one inspection, and of events per lane.
const maxInspected = 100

// Inspect fills res with what is stored about an entity. It leaves out all payloads, which may be
// confidential.
func Inspect(store *persistence.Store, def *model.Definition, ref model.Ref, req *nodev1.InspectRequest, res *nodev1.InspectResponse) (err error) {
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
		// Look for a pending reply before looking for the stored key. In the other order, both reads would
		// miss a reply that completes between them.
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
	if err := inspectOutgoing(store, ref, req, res); err != nil {
		return err
	}
	if req.GetSource() != nil {
		mark, err := store.Applied(ref, model.RefOf(req.GetSource()))
		if err != nil {
			return err
		}
		res.Applied = mark.GetLaneSequence()
	}
	marks, err := store.MarksOf(ref, maxInspected+1)
	for i, m := range marks {
		if i == maxInspected {
			res.CutIncoming = true
			break
		}
		res.Incoming = append(res.Incoming, &nodev1.AuditLane{Source: model.RecordRef(m.Source), Destination: model.RecordRef(ref), Applied: m.Mark.GetLaneSequence(), Base: m.Mark.GetBase()})
	}
	return err
}

// keyNames returns the command names under which to look up the idempotency key in req. A key is stored under
// its command's name, or under the original name if the command was renamed. If req specifies no command
// type, keyNames returns a name for every command of the kind.
func keyNames(def *model.Definition, req *nodev1.InspectRequest) []string {
	names := []string{req.GetCommandType()}
	if def == nil {
		return names
	}
	if req.GetCommandType() == "" {
		names = def.Commands()
	}
	for i, name := range names {
		if h := def.Command(name); h != nil {
			names[i] = h.KeyName
		}
	}
	for _, name := range names { // a record of a topic or a table has a key only if it was retried
		names = append(names, model.Retry{Command: name}.Type(1))
	}
	return names
}

// findKey returns the stored record of the idempotency key that req asks about.
func findKey(store *persistence.Store, def *model.Definition, ref model.Ref, req *nodev1.InspectRequest) (*recordv1.KeyRecord, error) {
	for _, name := range keyNames(def, req) {
		if found, err := store.Key(ref, name, req.GetKey()); found != nil || err != nil {
			return found, err
		}
	}
	return nil, nil
}

// findPending is like findKey, but looks for the timer of a pending reply.
func findPending(store *persistence.Store, def *model.Definition, ref model.Ref, req *nodev1.InspectRequest) (*recordv1.Timer, error) {
	for _, name := range keyNames(def, req) {
		if timer, err := store.Timer(ref, model.ReplyTimer(name, string(req.GetKey()))); timer != nil || err != nil {
			dropPayloads(timer)
			return timer, err
		}
	}
	return nil, nil
}

// dropPayloads removes the bytes of a timer's messages, and keeps their types.
func dropPayloads(t *recordv1.Timer) {
	saga.DropData(t.GetSaga())
	for _, p := range []*recordv1.Payload{t.GetMessage(), t.GetReply().GetCarrier(), t.GetReply().GetRequestedBy().GetEvent(), t.GetReply().GetOutcome().GetReply()} {
		if p != nil {
			p.Data = nil
		}
	}
}

// inspectOutgoing adds the outgoing lanes of the entity ref to res, with the longest backlog first. If there
// are too many, it prefers the lanes used by the command whose outcome is in res or whose chain is in req, and then
// those with the most waiting events.
func inspectOutgoing(store *persistence.Store, ref model.Ref, req *nodev1.InspectRequest, res *nodev1.InspectResponse) (err error) {
	known := map[model.Ref]bool{}
	var named []*nodev1.InspectedLane
	// Read the lane to each destination in the command's outcome. This needs no limit, because an outcome
	// lists only a few destinations.
	for _, e := range cmp.Or(res.GetKey().GetOutcome(), res.GetPending().GetReply().GetOutcome()).GetEmitted() {
		to := model.Ref{Tenant: ref.Tenant, Kind: e.GetKind(), ID: e.GetId()}
		lane, err := store.Lane(ref, to)
		if err != nil {
			return err
		}
		if lane != nil && !known[to] {
			known[to] = true
			named = append(named, &nodev1.InspectedLane{Destination: model.RecordRef(to), Lane: lane})
		}
	}
	ofChain, err := chainLanes(store, ref, req)
	if err != nil {
		return err
	}
	for _, l := range ofChain {
		if !known[l.Destination] && len(named) < maxInspected {
			known[l.Destination] = true
			named = append(named, &nodev1.InspectedLane{Destination: model.RecordRef(l.Destination), Lane: l.Lane})
		}
	}
	others, cut, err := otherLanes(store, ref, known, maxInspected-len(named))
	if err != nil {
		return err
	}
	res.Outgoing, res.Cut = append(named, others...), cut
	slices.SortFunc(res.GetOutgoing(), byWaiting)
	for _, l := range res.GetOutgoing() {
		if waiting(l.GetLane()) == 0 {
			break
		}
		at := persistence.LaneName{Source: ref, Destination: model.RefOf(l.GetDestination())}
		if err := eachEvent(store, persistence.LaneState{LaneName: at, Lane: l.GetLane()}, maxInspected, func(event *recordv1.Row, _ uint64) error {
			l.Rows = append(l.Rows, event)
			return nil
		}); err != nil {
			return err
		}
	}
	return nil
}

// chainLanes returns outgoing lanes of an entity whose latest event belongs to the request's chain. An entity may
// have millions of lanes, so it reads only the first ones, and the one back to the request's source.
func chainLanes(store *persistence.Store, ref model.Ref, req *nodev1.InspectRequest) ([]persistence.LaneState, error) {
	if req.GetChain() == 0 {
		return nil, nil
	}
	lanes, err := store.LanesFrom(persistence.LaneName{Source: ref}, false, 4*pageSize)
	if err == nil && req.GetSource() != nil {
		back := persistence.LaneState{Source: ref, Destination: model.RefOf(req.GetSource())}
		back.Lane, err = store.Lane(ref, back.Destination)
		lanes = append(lanes, back)
	}
	return slices.DeleteFunc(lanes, func(l persistence.LaneState) bool { return !record.SameChain(l.Lane.GetChain(), req.GetChain()) }), err
}

// otherLanes returns up to limit outgoing lanes of an entity, preferring those with the most waiting events.
// It skips the lanes whose destinations are in the given map. It holds at most two pages of lanes in memory,
// because an entity may have millions of them.
func otherLanes(store *persistence.Store, source model.Ref, known map[model.Ref]bool, limit int) (lanes []*nodev1.InspectedLane, cut bool, err error) {
	add := func(page []persistence.LaneState) {
		for _, l := range page {
			if !known[l.Destination] {
				lanes = append(lanes, &nodev1.InspectedLane{Destination: model.RecordRef(l.Destination), Lane: l.Lane})
			}
		}
		slices.SortFunc(lanes, byWaiting)
		if len(lanes) > limit {
			lanes, cut = slices.Clip(lanes[:limit]), true
		}
	}
	for at := (persistence.LaneName{Source: source}); ; {
		page, err := store.LanesFrom(at, true, pageSize)
		if err != nil {
			return nil, false, err
		}
		add(page)
		if len(page) < pageSize {
			break
		}
		at = page[len(page)-1].LaneName
	}
	if cut {
		return lanes, cut, nil // lanes with waiting events already fill the list
	}
	for _, l := range lanes {
		known[model.RefOf(l.GetDestination())] = true
	}
	// Read enough lanes to fill the list even if all those in "known" are skipped. Read one more to detect
	// whether the list is incomplete.
	page, err := store.LanesFrom(persistence.LaneName{Source: source}, false, len(known)+limit-len(lanes)+1)
	add(page)
	return lanes, cut, err
}

// byWaiting orders lanes by their number of waiting events, highest first.
func byWaiting(a, b *nodev1.InspectedLane) int {
	return cmp.Or(-cmp.Compare(waiting(a.GetLane()), waiting(b.GetLane())),
		cmp.Compare(a.GetDestination().GetKind(), b.GetDestination().GetKind()), cmp.Compare(a.GetDestination().GetId(), b.GetDestination().GetId()))
}

// waiting returns the number of a lane's events that are not acknowledged.
func waiting(l *recordv1.Lane) uint64 { return l.GetNumbered() - l.GetConfirmed() }
