package verify

import (
	"context"
	"fmt"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"writ/base/model"
	"writ/internal/api/route"
	"writ/persistence"
	nodev1 "writ/proto/writ/node/v1"
	recordv1 "writ/proto/writ/record/v1"
	"writ/sharding"
	"writ/sharding/shardmap"
)

// The audit compares the two ends of each lane: the local end, in the shard being audited, and the remote
// end, which can be in another shard. Two shards cannot be read at one instant. The comparison is still
// correct while events are in flight, because the auditor reads the local end first, and the remote end
// afterwards, behind a read barrier. These conditions must hold:
//
//	acknowledged (local) ≤ applied (remote), or events were lost
//	applied (local) ≤ numbered (remote), or events were applied that were never emitted

// maxFindings limits the lane findings that are kept per shard.
const maxFindings = 1000

// maxLookup limits the number of lanes in one lookup.
const maxLookup = 1000

// maxReaders is the number of lanes that an idle node looks up at once.
const maxReaders = 16

// lookupTimeout is how long an audit that an operator has requested keeps retrying a failed lookup of lanes
// in another shard. It is long enough for an election or a new connection.
const lookupTimeout = 3 * time.Second

// step checks the next batch of the shard's outgoing lanes and the next batch of its incoming lanes, by
// comparing each lane's local end with its other end. A batch has up to limit lanes. w tracks the progress through
// the lanes. Once all have been checked, step starts again from the beginning.
func (p *pass) step(ctx context.Context, w *laneWalk, limit int) (err error) {
	s := p.known
	if w.over() {
		*w = laneWalk{hash: s.hash, sources: &persistence.LaneName{}, marks: &persistence.LaneName{}}
	}
	began := time.Now()
	lanes, marks, err := w.read(ctx, p.store, limit)
	p.worked += time.Since(began)
	if err != nil {
		return err
	}
	here := p.unsettled(lanes, marks)
	if p.requested == nil { // a background audit also rechecks, in every step, the lanes whose ends disagreed
		for end := range s.lanes {
			side, err := endOf(p.store, end.LaneName, end.class == Phantom)
			if err != nil {
				return err
			}
			here[end] = side
		}
	}
	if err := p.compare(ctx, here); err != nil {
		if p.requested != nil {
			return err
		}
		// Some lanes could not be compared. Clear w.hash, so that the shard is not marked as healthy when
		// this walk over its lanes ends.
		w.hash = ""
	}
	w.advance(lanes, marks, limit)
	if w.over() {
		s.walked = time.Now()
	}
	if w.over() && w.hash != "" {
		p.mu.Lock()
		s.complete = true
		p.mu.Unlock()
	}
	if w.over() && w.hash == s.hash && len(s.replicas)+len(s.lanes) == 0 {
		s.healthyHash, s.healthyAt = s.hash, time.Now()
	}
	return nil
}

// unsettled returns those of the given ends whose other end must be looked up.
func (p *pass) unsettled(lanes []persistence.LaneState, marks []persistence.MarkState) map[laneEnd]*nodev1.AuditLane {
	here := map[laneEnd]*nodev1.AuditLane{}
	for _, l := range lanes {
		end := laneEnd{l.LaneName, Lost}
		if !p.covers(end) {
			continue
		}
		if p.requested != nil && l.Lane.GetStatus() == recordv1.Lane_PAUSED {
			p.requested.Paused++
		}
		if !p.settle(end, l.Lane.GetConfirmed(), l.Lane.GetBase()) {
			here[end] = describe(l.LaneName, l.Lane, nil)
		}
	}
	for _, m := range marks {
		if end := (laneEnd{m.LaneName, Phantom}); p.covers(end) && !p.settle(end, m.Mark.GetLaneSequence(), m.Mark.GetBase()) {
			here[end] = describe(m.LaneName, nil, m.Mark)
		}
	}
	return here
}

// compare takes the ends of lanes in the shard being audited, and looks up the other end of each. It records
// a finding if the other end is behind the position that [Required] returns. If one shard does not answer,
// compare still asks the others.
func (p *pass) compare(ctx context.Context, here map[laneEnd]*nodev1.AuditLane) (failed error) {
	shards, asked := p.cluster.Map(), map[question][]persistence.LaneName{}
	for end := range here {
		q := question{p.replica.Shard(), shards.Locate(end.other()), end.class}
		asked[q] = append(asked[q], end.LaneName)
	}
	for q, all := range asked {
		for names := range slices.Chunk(all, maxLookup) {
			required, there, err := p.ask(ctx, shards.Tree(), q, names, here)
			if err != nil && p.requested != nil && failed == nil {
				err = duringElection(ctx, func() (err error) {
					required, there, err = p.ask(ctx, shards.Tree(), q, names, here)
					return err
				})
			}
			if err != nil {
				failed = err
				break
			}
			for _, name := range names {
				end := laneEnd{name, q.class}
				p.recordEnd(end, required[name], here[end].GetBase(), there[name])
			}
			p.cost += time.Duration(len(names)) * laneCost
		}
	}
	return failed
}

// question identifies the lanes that can be looked up together: their ends of one class are in the local
// shard, and their other ends in the remote one.
type question struct {
	local, remote uint32
	class         Class
}

// ask returns the position that the remote end of each lane must have reached, and those ends.
func (p *pass) ask(ctx context.Context, tree sharding.Tree, q question, names []persistence.LaneName, here map[laneEnd]*nodev1.AuditLane) (
	required map[persistence.LaneName]uint64, there map[persistence.LaneName]*nodev1.AuditLane, err error,
) {
	there, err = p.lookUpOwners(ctx, tree, q.remote, q.class, names)
	if err != nil {
		return nil, nil, err
	}
	required = make(map[persistence.LaneName]uint64, len(names))
	var behind []persistence.LaneName
	for _, name := range names {
		required[name] = Required(here[laneEnd{name, q.class}], there[name].GetApplied())
		if required[name] > max(there[name].GetApplied(), there[name].GetNumbered()) {
			behind = append(behind, name)
		}
	}
	// A remote end is also missing if the lane was removed after the local end was read, so read that again.
	// Ask the shard's leader: the local store is stale if this node was deposed, or the shard has split.
	opposite := Lost
	if q.class == Lost {
		opposite = Phantom
	}
	again, err := p.lookUpOwners(ctx, tree, q.local, opposite, behind)
	if err != nil {
		return nil, nil, err
	}
	for name, end := range again {
		required[name] = min(required[name], Required(end, there[name].GetApplied()))
		if q.class == Lost && end.GetBase() >= required[name] { // the lane was removed and then recreated
			required[name] = 0
		}
	}
	return required, there, nil
}

// other returns the entity at the other end of the lane.
func (e laneEnd) other() model.Ref {
	if e.class == Phantom {
		return e.Source
	}
	return e.Destination
}

// lookUpOwners takes lanes that have one end in the shard being audited, and reads their other ends from the
// given shard. If that shard has split, it reads each end from the descendant that now owns it.
func (p *pass) lookUpOwners(ctx context.Context, tree sharding.Tree, shard uint32, class Class, names []persistence.LaneName) (map[persistence.LaneName]*nodev1.AuditLane, error) {
	ends := make(map[persistence.LaneName]*nodev1.AuditLane, len(names))
	err := route.Descend(ctx, tree, shard, func(shard uint32) error {
		own := slices.DeleteFunc(slices.Clone(names), func(name persistence.LaneName) bool {
			return !shardmap.Owns(tree, shard, laneEnd{name, class}.other())
		})
		if len(own) == 0 {
			return nil
		}
		there, err := p.Lookup(ctx, shard, class == Lost, own...)
		for i := 0; i < len(own) && err == nil; i++ {
			ends[own[i]] = there[i]
		}
		return err
	})
	if err != nil {
		return nil, model.Errorf(model.NotExecuted, "the lanes of shard %d could not be read: %v", shard, err)
	}
	return ends, nil
}

// Required takes one end of a lane, and returns the position that the other end must have reached. An emitter
// expects its acknowledged events to have been applied, and a destination expects its applied events to have
// been emitted.
//
// The parameter "applied" is the destination's applied mark, or 0 if it has none. If the mark is missing and
// the lane is being removed, Required returns 0, because a removal deletes the mark before the lane.
func Required(end *nodev1.AuditLane, applied uint64) uint64 {
	if end.GetClosing() && applied == 0 {
		return 0
	}
	if end.GetApplied() == 0 && end.GetConfirmed() == end.GetBase() { // the lane has had no event acknowledged
		return 0
	}
	return max(end.GetApplied(), end.GetConfirmed()) // only one of the two is set
}

// recordEnd adds, updates or clears the finding for one end of a lane.
func (p *pass) recordEnd(end laneEnd, here, base uint64, other *nodev1.AuditLane) {
	there, text := other.GetApplied(), "lost: lane %s confirmed up to %d, but applied only up to %d"
	if end.class == Phantom {
		there, text = other.GetNumbered(), "phantom: lane %s applied up to %d, but only %d events were numbered"
	}
	now := laneFinding{events: excess(here, there)}
	if end.class == Lost { // the lane's events start after its base position
		now.events = excess(here, max(there, base))
	}
	if from, to := end.Source, end.Destination; now.events > 0 {
		now.text = fmt.Sprintf(text, fmt.Sprintf("%s: %s/%q → %s/%q", from.Tenant, from.Kind, from.ID, to.Kind, to.ID), here, there)
	}
	if sum := p.requested; sum != nil {
		if end.class == Phantom {
			sum.Phantoms += now.events
			sum.Marked[end.Destination.Kind] += excess(here, base)
			sum.Skipped[end.Destination.Kind] += other.GetSkipped()
		} else {
			sum.Lost += now.events
		}
		if now.events > 0 && len(sum.GetFindings()) < maxFindings {
			sum.Findings = append(sum.Findings, now.text)
		} else if now.events > 0 {
			sum.Unlisted++
		}
	}
	p.metrics.lanes.Inc()
	p.mu.Lock()
	defer p.mu.Unlock()
	s, before := p.known, p.known.lanes[end]
	s.lanesChecked++
	if end.class == Phantom {
		p.metrics.phantoms.Add(float64(excess(now.events, before.events)))
	}
	switch {
	case now.events == 0:
		delete(s.lanes, end)
	case now != before && (before.events > 0 || len(s.lanes) < maxFindings):
		p.count(p.replica.Shard(), end.class, now.text)
		s.lanes[end] = now
	}
}

// Lookup asks the leader of a shard for that shard's end of each named lane. It gets the destination's end if
// asDestination is true, and the emitter's end otherwise.
func (a *Auditor) Lookup(ctx context.Context, shard uint32, asDestination bool, names ...persistence.LaneName) ([]*nodev1.AuditLane, error) {
	req := &nodev1.LookupLanesRequest{Shard: shard, AsDestination: asDestination}
	for _, at := range names {
		req.Lanes = append(req.Lanes, &nodev1.LaneName{Source: model.RecordRef(at.Source), Destination: model.RecordRef(at.Destination)})
	}
	res, err := a.cluster.LookupLanes(ctx, req)
	if err == nil && len(res.GetLanes()) != len(names) {
		err = fmt.Errorf("%d lanes were requested, but the response has %d", len(names), len(res.GetLanes()))
	}
	return res.GetLanes(), err
}

// Ends answers a LookupLanes request. For each requested lane, it returns the end that is in this store.
func (a *Auditor) Ends(ctx context.Context, store *persistence.Store, req *nodev1.LookupLanesRequest) (*nodev1.LookupLanesResponse, error) {
	if req.GetFingerprints() != nil {
		return a.fingerprints(ctx, store, req.GetShard(), req.GetFingerprints())
	}
	if len(req.GetLanes()) > maxLookup {
		return nil, model.Errorf(model.Invalid, "%d lanes were requested, but the limit is %d", len(req.GetLanes()), maxLookup)
	}
	names := req.GetLanes()
	a.metrics.lookups.Add(float64(len(names)))
	res := &nodev1.LookupLanesResponse{Counters: store.Meta().GetCounters(), Lanes: make([]*nodev1.AuditLane, len(names))}
	readers := min(a.Tasks.Batch(taskName, maxReaders), len(names))
	var reading errgroup.Group
	for first := range readers {
		reading.Go(func() (err error) {
			for i := first; i < len(names) && err == nil; i += readers {
				at := persistence.LaneName{Source: model.RefOf(names[i].GetSource()), Destination: model.RefOf(names[i].GetDestination())}
				res.Lanes[i], err = endOf(store, at, req.GetAsDestination())
			}
			return err
		})
	}
	if err := reading.Wait(); err != nil {
		return nil, err
	}
	return res, nil
}

// EachEnd calls visit for every incoming lane of a store if asDestination is true, and for every outgoing
// lane otherwise.
func EachEnd(store *persistence.Store, asDestination bool, visit func(*nodev1.AuditLane) error) (err error) {
	for at := (persistence.LaneName{}); ; {
		var page []*nodev1.AuditLane
		var lanes []persistence.LaneState
		var marks []persistence.MarkState
		if asDestination {
			marks, err = store.MarksAfter(at, maxLookup)
		} else {
			lanes, err = store.LanesOf(persistence.EveryLane, at, maxLookup)
		}
		for _, m := range marks {
			at, page = m.LaneName, append(page, describe(m.LaneName, nil, m.Mark))
		}
		for _, l := range lanes {
			at, page = l.LaneName, append(page, describe(l.LaneName, l.Lane, nil))
		}
		for i := 0; i < len(page) && err == nil; i++ {
			err = visit(page[i])
		}
		if err != nil || len(page) == 0 {
			return err
		}
	}
}

func endOf(store *persistence.Store, at persistence.LaneName, asDestination bool) (*nodev1.AuditLane, error) {
	if asDestination {
		mark, err := store.Applied(at.Destination, at.Source)
		return describe(at, nil, mark), err
	}
	return SourceEnd(store, at)
}

// SourceEnd returns the emitter's end of a lane. If the store has no such lane, the result's Numbered field is
// an upper bound on the positions that the lane could have used. The bound is needed because the lane may have
// been removed while the destination still has an applied mark for it.
func SourceEnd(store *persistence.Store, at persistence.LaneName) (*nodev1.AuditLane, error) {
	lane, err := store.Lane(at.Source, at.Destination)
	end := describe(at, lane, nil)
	if lane == nil && err == nil {
		end.Numbered, err = store.LaneFloor(at.Source)
	}
	return end, err
}

func describe(at persistence.LaneName, lane *recordv1.Lane, mark *recordv1.Applied) *nodev1.AuditLane {
	return &nodev1.AuditLane{
		Source: model.RecordRef(at.Source), Destination: model.RecordRef(at.Destination), Applied: mark.GetLaneSequence(),
		Numbered: lane.GetNumbered(), Confirmed: lane.GetConfirmed(), Skipped: lane.GetSkipped(), Pending: lane.GetNumbered() - lane.GetConfirmed(),
		Closing: lane.GetClosing(), Base: max(lane.GetBase(), mark.GetBase()),
	}
}
