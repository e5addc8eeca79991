package restore

import (
	"cmp"
	"context"

	"writ/internal/services/verify"
	"writ/persistence"
	nodev1 "writ/proto/writ/node/v1"
)

// uncountedEvents returns, by destination, how many applied events are neither calls in a ledger nor skipped
// events in a lane. The audit requires each event of a sink to be one of the two, but an emitter whose data is older
// than the sink's has lost its latest skips. The result includes kinds, because a restore cannot tell them from
// sinks that are not defined yet.
func (all stores) uncountedEvents(ctx context.Context) (map[string]uint64, error) {
	applied, counted := map[string]uint64{}, map[string]uint64{}
	for _, store := range all.open {
		totals, err := store.SinkTotals(ctx, func(string) bool { return true })
		if err != nil {
			return nil, err
		}
		for name, t := range totals {
			applied[name] += t.Marked
			counted[name] += t.Taken + t.Declined + t.Discarded + t.LaneSkips
		}
		if err := verify.EachEnd(store.Store, true, func(mark *nodev1.AuditLane) error {
			name := nameOf(mark)
			skips, err := all.appliedSkips(name, mark.GetApplied())
			applied[name.Destination.Kind] += mark.GetApplied() - mark.GetBase()
			counted[name.Destination.Kind] += skips
			return cmp.Or(err, ctx.Err())
		}); err != nil {
			return nil, err
		}
	}
	uncounted := map[string]uint64{}
	for name, n := range applied {
		if n > counted[name] {
			uncounted[name] = n - counted[name]
		}
	}
	return uncounted, nil
}

// appliedSkips returns the number of a lane's skipped events, without one that still waits beyond the given
// applied mark. Only a lane's first event can be skipped.
func (all stores) appliedSkips(name persistence.LaneName, mark uint64) (uint64, error) {
	source := all.of(name.Source)
	lane, err := source.Lane(name.Source, name.Destination)
	if err != nil || lane.GetSkipped() == 0 {
		return 0, err
	}
	next, err := source.Rows(name.Source, name.Destination, mark+1, 1, 0)
	if len(next) > 0 && next[0].GetEvent() == nil {
		return lane.GetSkipped() - 1, err
	}
	return lane.GetSkipped(), err
}
