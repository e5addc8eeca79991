package server

import (
	"context"
	"errors"

	"writ/actors/sink"
	"writ/persistence"
	nodev1 "writ/proto/writ/node/v1"
	sinkv1 "writ/proto/writ/sink/v1"
)

// CountCalls adds up a store's ledgers. It finds them by their marks: one without any has
// counted nothing.
func CountCalls(ctx context.Context, store *persistence.Store, sinks *sink.Set) (*nodev1.CountCallsResponse, error) {
	res := &nodev1.CountCallsResponse{BySink: map[string]*sinkv1.Counts{}, ClosedBySink: map[string]uint64{}}
	for at := (persistence.LaneName{}); ctx.Err() == nil; {
		marks, err := store.MarksAfter(at, pageRows)
		if err != nil {
			return nil, err
		}
		if len(marks) == 0 {
			res.Purged, err = store.PurgedEvents()
			return res, err
		}
		for _, m := range marks {
			if to := m.Destination; to != at.Destination && sinks.MayBe(to.Kind) {
				rec, unread := store.Entity(to)
				ledger, err := sink.LedgerOf(rec)
				if err = errors.Join(unread, err); err != nil {
					return nil, err
				}
				res.ClosedBySink[to.Kind] += rec.GetClosed()
				res.BySink[to.Kind] = sink.AddCounts(res.GetBySink()[to.Kind], ledger.GetCounts())
			}
			at = m.LaneName
		}
	}
	return nil, ctx.Err()
}
