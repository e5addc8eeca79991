package restore

import (
	"errors"
	"fmt"
	"log/slog"
	"path/filepath"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"writ/base/format/former"
	"writ/base/model"
	"writ/persistence"
	recordv1 "writ/proto/writ/record/v1"
	"writ/sharding"
)

// laneHistory returns the records of a lane from shard 0 to shard 1 that carries an event, is removed at
// both ends, and does the same again. The given step removes its marks. Record i has the log time i + 1.
func laneHistory(from, to model.Ref, removeMark recordv1.Purge_Step) (source, destination []*recordv1.Record) {
	a, b := model.RecordRef(from), model.RecordRef(to)
	commit := func(c *recordv1.Commit) *recordv1.Record {
		return &recordv1.Record{Body: &recordv1.Record_Commit{Commit: c}}
	}
	purge := func(step recordv1.Purge_Step, n uint64) *recordv1.Record {
		return &recordv1.Record{Body: &recordv1.Record_Purge{Purge: &recordv1.Purge{
			Step: step, Lanes: []*recordv1.IdleLane{{Source: a, Destination: b, Position: n}}, Entity: b, Other: a, Number: n,
			Fence: []byte{1}, SourceLast: sharding.Split(2)[0].Last, RemovedThrough: int64(3*n - 1),
		}}}
	}
	for n := uint64(1); n <= 2; n++ {
		event := &recordv1.Row{Source: a, Destination: b, Epoch: 1, Sequence: n, LaneSequence: n}
		ack := &recordv1.LaneUpdate{Source: a, Destination: b, Change: &recordv1.LaneUpdate_Confirm{Confirm: n}}
		mark := &recordv1.AppliedMark{Source: a, Epoch: 1, LaneSequence: n, Opens: n > 1}
		source = append(source, commit(&recordv1.Commit{Entity: a, BaseVersion: n - 1, Rows: []*recordv1.Row{event}}),
			&recordv1.Record{Body: &recordv1.Record_Lane{Lane: ack}}, purge(recordv1.Purge_REMOVE_IDLE_LANES, n))
		destination = append(destination, commit(&recordv1.Commit{Entity: b, BaseVersion: n - 1, Applied: []*recordv1.AppliedMark{mark}}),
			purge(removeMark, n))
	}
	return source, destination
}

func storeWith(t *testing.T, shard uint32, records []*recordv1.Record) persistence.Orphan {
	t.Helper()
	store, err := persistence.Create(persistence.Config{
		Path: filepath.Join(t.TempDir(), "shard"), ClusterID: "test", Shard: shard, Range: sharding.Split(2)[shard],
		Epoch: 1, Generation: 1, GenerationWidth: time.Minute, Logger: slog.New(slog.DiscardHandler),
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = store.Close() })
	for i, record := range records {
		record.Epoch, record.Term = 1, 1
		entry, err := proto.Marshal(&recordv1.Entry{Format: former.IdleLanes, LogTime: int64(i + 1), Records: []*recordv1.Record{record}})
		results, unapplied := store.Apply(uint64(i+1), 1, entry)
		if err := errors.Join(append(results, err, unapplied)...); err != nil {
			t.Fatal(err)
		}
	}
	return persistence.Orphan{Store: store}
}

func TestForcedRecoveryOfIdleLanes(t *testing.T) {
	t.Parallel()
	var ends [2]model.Ref
	for i := range 20 {
		ref := model.Ref{Tenant: "t", Kind: "k", ID: fmt.Sprint(i)}
		ends[sharding.Locate(2, ref)] = ref
	}
	for _, c := range []struct {
		name                string
		source, destination int  // the number of records that each shard has
		later               bool // the source has one more record, which does not concern the lane
		purged              bool
		lanes               string
		parked, incomplete  bool
		mark                uint64
	}{
		{name: "the event waits", source: 1, destination: 0},
		{name: "the acknowledgement is in transit", source: 1, destination: 1, mark: 1},
		{name: "the event waits, but its mark is gone", source: 1, destination: 2, parked: true, incomplete: true},
		{name: "the mark was removed as the source's data ends", source: 1, later: true, destination: 2, parked: true, incomplete: true},
		{name: "the event is acknowledged, and its mark is gone", source: 2, later: true, destination: 2, mark: 1},
		{name: "the event is acknowledged, and was never applied", source: 2, destination: 0, lanes: "destination 1-1", mark: 1},
		{name: "only the mark is left", source: 3, destination: 1, mark: 1},
		{name: "the next event waits", source: 4, destination: 2, mark: 1},
		{name: "the source lacks the next event", source: 3, destination: 3, lanes: "source 2-2", mark: 2},
		{name: "the destination lacks the next event", source: 5, destination: 2, lanes: "destination 2-2", mark: 2},
		{name: "the source lacks an event whose mark is gone", source: 3, destination: 4, incomplete: true},
		{name: "the destination lacks an event whose lane is gone", source: 6, destination: 2, incomplete: true},
		{name: "the mark is purged", purged: true, source: 2, destination: 2, lanes: " 1-1", mark: 1, incomplete: true},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			removeMark := recordv1.Purge_REMOVE_IDLE_MARKS
			if c.purged {
				removeMark = recordv1.Purge_REMOVE_MARK
			}
			source, destination := laneHistory(ends[0], ends[1], removeMark)
			source = source[:c.source]
			if c.later {
				source = append(source, &recordv1.Record{Body: &recordv1.Record_Commit{Commit: &recordv1.Commit{Entity: model.RecordRef(ends[0]), BaseVersion: 1}}})
			}
			all := stores{shards: sharding.Unsplit(2), force: true, open: []persistence.Orphan{
				storeWith(t, 0, source), storeWith(t, 1, destination[:c.destination]),
			}}
			r, lanes := &Report{}, ""
			if err := all.reconcileAll(t.Context(), nil, r); err != nil || r.LanesMayBeIncomplete != c.incomplete {
				t.Errorf("the report has LanesMayBeIncomplete %v: %v", r.LanesMayBeIncomplete, err)
			}
			for _, lane := range append(r.Lanes, r.PossiblyLost...) {
				lanes += fmt.Sprintf("%s %d-%d", lane.MissingAt, lane.First, lane.Last)
			}
			lane, _ := all.open[0].Lane(ends[0], ends[1]) // the audits below report a failed read
			mark, _ := all.open[1].Applied(ends[1], ends[0])
			parked := lane.GetStatus() == recordv1.Lane_PARKED
			if lanes != c.lanes || parked != c.parked || parked != (len(r.PossiblyApplied) > 0) || mark.GetLaneSequence() != c.mark {
				t.Errorf("the report has %q and %v, the lane is %v, and its mark %v", lanes, r.PossiblyApplied, lane, mark)
			}
			for _, store := range all.open {
				if audit, err := store.Audit(t.Context()); err != nil || len(audit.Findings) > 0 {
					t.Error(audit, err)
				}
			}
		})
	}
}
