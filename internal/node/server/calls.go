package server

import (
	"context"
	"errors"

	"writ/actors/sink"
	"writ/base/model"
	"writ/persistence"
	nodev1 "writ/proto/writ/node/v1"
	sinkv1 "writ/proto/writ/sink/v1"
)

// CountCalls sums the call counts in the sink ledgers of a store, including the ledgers that it has removed.
func CountCalls(ctx context.Context, store *persistence.Store, sinks *sink.Set) (*nodev1.CountCallsResponse, error) {
	totals, err := store.SinkTotals(ctx, sinks.MayBe)
	if err != nil {
		return nil, err
	}
	res := &nodev1.CountCallsResponse{BySink: map[string]*sinkv1.Counts{}, ClosedBySink: map[string]uint64{}, SkippedBySink: map[string]uint64{}}
	if res.SkippedUnattributed, err = store.UnattributedSkips(ctx); err != nil {
		return nil, err
	}
	res.Purged, err = store.PurgedEvents()
	for name, t := range totals {
		res.BySink[name] = &sinkv1.Counts{Taken: t.Taken, Declined: t.Declined, Discarded: t.Discarded, Skipped: t.Skipped}
		res.ClosedBySink[name], res.SkippedBySink[name] = t.Marked, t.LaneSkips
		res.Purged += t.Marked - t.Direct
	}
	return res, err
}

// eachLedger calls visit for each entity of the selected kinds, with the entity's ledger of sink calls. The
// ledger is nil unless the entity belongs to a sink. Entities are found through their applied marks, so one
// that has never applied an event is skipped. Such an entity has no finished calls in its ledger.
func eachLedger(ctx context.Context, store *persistence.Store, selected func(kind string) bool,
	visit func(model.Ref, *sinkv1.Ledger) error,
) error {
	for at := (persistence.LaneName{}); ctx.Err() == nil; {
		marks, err := store.MarksAfter(at, pageSize)
		if err != nil || len(marks) == 0 {
			return err
		}
		for _, m := range marks {
			if to := m.Destination; to != at.Destination && selected(to.Kind) {
				rec, unread := store.Entity(to)
				ledger, err := sink.LedgerOf(rec)
				if err = errors.Join(unread, err); err != nil {
					return err
				}
				if err := visit(to, ledger); err != nil {
					return err
				}
			}
			at = m.LaneName
		}
	}
	return ctx.Err()
}
