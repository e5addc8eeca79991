package restore

import (
	"cmp"
	"context"
	"errors"

	"writ/actors/entity"
	"writ/internal/util/protoref"
	"writ/internal/verify"
	"writ/persistence"
	nodev1 "writ/proto/writ/node/v1"
	"writ/sharding"
)

// stores holds the open stores of all shards, in the order of their ranges.
type stores struct {
	shards sharding.Map
	open   []persistence.Orphan
}

func (all stores) of(ref entity.Ref) persistence.Orphan {
	i, _ := all.shards.Index(all.shards.Locate(ref))
	return all.open[i]
}

// reconcile repairs the lanes that have an end in one store, so that acknowledged ≤ applied ≤ numbered holds
// for each. It always advances the end that lags, and never rewinds the other end. A sequence number is
// therefore never used for two events, and a new event is never mistaken for a duplicate.
func (all stores) reconcile(ctx context.Context, store persistence.Orphan, r *Report) error {
	err := verify.EachEnd(store.Store, true, func(end *nodev1.AuditLane) error {
		name := nameOf(end)
		lane, err := all.of(name.Source).Lane(name.Source, name.Destination)
		if err != nil || end.GetApplied() <= lane.GetNumbered() {
			return cmp.Or(err, ctx.Err())
		}
		r.addLane(name, AtSource, lane.GetNumbered()+1, end.GetApplied())
		return all.of(name.Source).RaiseLane(name, end.GetApplied())
	})
	if err != nil {
		return err
	}
	return verify.EachEnd(store.Store, false, func(end *nodev1.AuditLane) error {
		name := nameOf(end)
		mark, err := all.of(name.Destination).Applied(name.Destination, name.Source)
		applied, confirmed := mark.GetLaneSequence(), end.GetConfirmed()
		r.addWaiting(name.Destination.Kind, end.GetNumbered()-min(max(applied, confirmed), end.GetNumbered()))
		if err != nil || verify.Claimed(end, applied) <= applied {
			return cmp.Or(err, ctx.Err())
		}
		r.addLane(name, AtDestination, applied+1, confirmed)
		return errors.Join(all.of(name.Destination).RaiseMark(name, confirmed), store.CountSkipped(name, confirmed-applied))
	})
}

func nameOf(end *nodev1.AuditLane) persistence.LaneName {
	return persistence.LaneName{Source: protoref.Entity(end.GetSource()), Destination: protoref.Entity(end.GetDestination())}
}
