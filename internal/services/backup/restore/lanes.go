package restore

import (
	"cmp"
	"context"
	"errors"

	"writ/base/metastate"
	"writ/base/model"
	"writ/internal/services/verify"
	"writ/persistence"
	nodev1 "writ/proto/writ/node/v1"
	"writ/sharding"
)

// stores holds the open stores of all shards, in the order of their ranges.
type stores struct {
	shards sharding.Map
	open   []persistence.Orphan
	// force is set if the shard files may come from different points in time, as in a forced recovery or a
	// forced restore.
	force bool
	// purged is set if any shard has removed an applied mark in the purge of a deleted entity.
	purged bool
	// floors holds the original lane floor of each emitter that has had a lane repaired. A lane floor is an
	// upper bound on the sequence numbers that the emitter's removed lanes have used. A repair raises the
	// stored floor, so the original is kept here.
	floors map[model.Ref]uint64
}

func (all stores) of(ref model.Ref) persistence.Orphan {
	i, _ := all.shards.Index(all.shards.Locate(ref))
	return all.open[i]
}

// reconcileAll repairs the lanes of all shards, and finds out whether removed lanes hide further differences.
// A removed lane leaves only its share of the shards' totals, so those are compared with the former cluster's.
func (all stores) reconcileAll(ctx context.Context, former *nodev1.MetaState, r *Report) error {
	all.floors = map[model.Ref]uint64{}
	for _, store := range all.open {
		events, err := store.PurgedEvents()
		if err != nil {
			return err
		}
		all.purged = all.purged || events > 0
	}
	for _, store := range all.open {
		if err := all.reconcile(ctx, store, r); err != nil {
			return err
		}
	}
	surplus, err := all.appliedSurplus()
	if err != nil {
		return err
	}
	expected, known := metastate.AppliedSurplus(former)
	r.appliedSurplus = surplus
	if !all.force {
		r.uncountedEvents = metastate.LatestRestore(former).GetUncountedEvents()
		if known { // a consistent cut causes no difference, so the audit must go on reporting any that exists
			r.appliedSurplus = expected
		}
		return nil
	}
	if r.uncountedEvents, err = all.uncountedEvents(ctx); err != nil {
		return err
	}
	// Events that only sources lack can cancel out, in the totals, those that only destinations lack. So also
	// look for the former directly.
	outlived, err := all.marksOutliveSources()
	r.LanesMayBeIncomplete = outlived || surplus != expected || !known || len(r.PossiblyLost) > 0
	return err
}

// appliedSurplus returns the shards' total of applied events, less those that emitters count as acknowledged
// or still wait for an acknowledgement of.
func (all stores) appliedSurplus() (surplus int64, err error) {
	for _, store := range all.open {
		counters := store.Meta().GetCounters()
		surplus += int64(counters.GetApplied() - counters.GetConfirmed())
		err = errors.Join(err, verify.EachEnd(store.Store, false, func(end *nodev1.AuditLane) error {
			if end.GetPending() == 0 {
				return nil
			}
			name := nameOf(end)
			mark, err := all.of(name.Destination).Applied(name.Destination, name.Source)
			surplus -= int64(max(mark.GetLaneSequence(), end.GetConfirmed()) - end.GetConfirmed())
			return err
		}))
	}
	return surplus, err
}

// marksOutliveSources reports whether any shard may have removed the applied mark of a lane that was used after
// the data of its emitter's shard ends.
func (all stores) marksOutliveSources() (bool, error) {
	for _, source := range all.open {
		logTime, _ := source.AppliedLogTime()
		for _, destination := range all.open {
			through, err := destination.MarksRemovedThrough(source.Range())
			if err != nil || through > 0 && through >= logTime {
				return true, err
			}
		}
	}
	return false, nil
}

// reconcile repairs the lanes whose emitter or destination is in the given store, so that each lane's
// sequence numbers satisfy acknowledged ≤ applied ≤ emitted. If the emitter and the destination disagree, it
// advances the one that is behind, and never rewinds the other. A sequence number is therefore never used for
// two events, and a new event is never mistaken for a duplicate.
func (all stores) reconcile(ctx context.Context, store persistence.Orphan, r *Report) error {
	err := verify.EachEnd(store.Store, true, func(end *nodev1.AuditLane) error {
		name := nameOf(end)
		lane, err := verify.SourceEnd(all.of(name.Source).Store, name)
		floor, raised := all.floors[name.Source]
		if raised && lane.GetConfirmed()+lane.GetPending() == 0 { // the lane is not stored
			lane.Numbered = floor
		}
		if err != nil || end.GetApplied() <= lane.GetNumbered() {
			return cmp.Or(err, ctx.Err())
		}
		if !raised {
			if all.floors[name.Source], err = all.of(name.Source).LaneFloor(name.Source); err != nil {
				return err
			}
		}
		r.Lanes = append(r.Lanes, newLane(name, AtSource, lane.GetNumbered()+1, end.GetApplied()))
		return all.of(name.Source).RaiseLane(name, end.GetApplied())
	})
	if err != nil {
		return err
	}
	return verify.EachEnd(store.Store, false, func(end *nodev1.AuditLane) error {
		name := nameOf(end)
		mark, err := all.of(name.Destination).Applied(name.Destination, name.Source)
		if err == nil && mark == nil && all.force {
			if settled, err := all.settleRemovedMark(end, r); settled || err != nil {
				return err
			}
		}
		applied, confirmed := mark.GetLaneSequence(), end.GetConfirmed()
		r.addWaiting(name.Destination.Kind, end.GetNumbered()-min(max(applied, confirmed), end.GetNumbered()))
		if err != nil || verify.Required(end, applied) <= applied {
			return cmp.Or(err, ctx.Err())
		}
		applied = max(applied, end.GetBase()) // the lane's events start after its base position
		r.Lanes = append(r.Lanes, newLane(name, AtDestination, applied+1, confirmed))
		destination := all.of(name.Destination)
		return errors.Join(destination.AdvanceMark(name, applied), destination.RaiseMark(name, confirmed),
			store.CountSkipped(name, confirmed-applied))
	})
}

// doubtReason is the reason with which settleRemovedMark parks a lane.
const doubtReason = "POSSIBLY_APPLIED: the destination's recovered data is newer than this lane's, and no longer " +
	"records whether the waiting events were applied: check the destination, then skip or replay each event"

// settleRemovedMark repairs a lane whose destination has no applied mark, if the destination may have applied
// the events and removed the mark later. It reports whether it did.
//
// The repair sets the mark to the last acknowledged event. It parks the lane if the destination may have
// applied the unacknowledged events too.
func (all stores) settleRemovedMark(end *nodev1.AuditLane, r *Report) (settled bool, err error) {
	name, hash := nameOf(end), sharding.Hash(model.RefOf(end.GetSource()))
	source, destination := all.of(name.Source), all.of(name.Destination)
	through, err := destination.MarksRemovedThrough(sharding.Range{First: hash, Last: hash})
	lane, laneErr := source.Lane(name.Source, name.Destination)
	fence, fenceErr := destination.Fence(name.Source)
	if err = errors.Join(err, laneErr, fenceErr); err != nil || end.GetClosing() {
		return false, err
	}
	logTime, _ := source.AppliedLogTime()
	inDoubt := through >= logTime
	switch {
	case through > 0 && through >= lane.GetUsedAt():
		// The destination heard from the emitter's shard after the lane's last acknowledgement, so it has
		// applied all acknowledged events.
	case all.mayHavePurgedMark(source, end, fence):
		r.PossiblyLost = append(r.PossiblyLost, newLane(name, "", end.GetBase()+1, end.GetConfirmed()))
		inDoubt = true
	default:
		return false, nil
	}
	r.addWaiting(name.Destination.Kind, end.GetPending())
	if inDoubt && end.GetPending() > 0 {
		r.PossiblyApplied = append(r.PossiblyApplied, newLane(name, "", end.GetConfirmed()+1, end.GetNumbered()))
		err = source.ParkLane(name, doubtReason)
	}
	return true, errors.Join(err, destination.AdvanceMark(name, end.GetConfirmed()))
}

func nameOf(end *nodev1.AuditLane) persistence.LaneName {
	return persistence.LaneName{Source: model.RefOf(end.GetSource()), Destination: model.RefOf(end.GetDestination())}
}
