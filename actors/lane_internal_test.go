package actors

import (
	"context"
	"fmt"
	"testing"

	"writ/actors/entity"
	"writ/internal/util/protoref"
	recordv1 "writ/proto/writ/record/v1"
)

// pausedLanes is a store whose lanes all stand still, endless a leadership that holds.
type (
	pausedLanes struct{ Store }
	endless     struct{ Leadership }
)

func (pausedLanes) Lane(_, _ entity.Ref) (*recordv1.Lane, error) {
	return &recordv1.Lane{Numbered: 1, Status: recordv1.Lane_PAUSED}, nil
}

func (endless) Context() context.Context { return context.Background() }

// A source may send to ever new destinations: activation and relay keep few lanes in
// memory, but never forget a number that the store does not have yet.
func TestLanesKept(t *testing.T) {
	t.Parallel()
	a := &activation{entry: &entry{}, shard: &shard{store: pausedLanes{}}}
	r := &relay{entry: a.entry, shard: a.shard, leadership: endless{}}
	for i := range 3 * lanesKept {
		to := entity.Ref{Tenant: "t", Kind: "b", ID: fmt.Sprint(i)}
		rows := []*recordv1.Row{{Destination: protoref.Of(to), LaneSequence: 1}, {Destination: protoref.Of(to), LaneSequence: 2}}
		a.number(rows)
		for j := range rows {
			if n, err := a.numbered(to); n != 2 {
				t.Fatalf("lane %d is numbered up to %d, %v", i, n, err)
			}
			commit := &recordv1.Commit{Rows: rows[j : j+1]}
			a.committedRows(commit)
			r.work(commit)
		}
	}
	if busy := a.entry.relaying.Load(); a.out.numbered.len() != lanesKept || r.lanes.len() != lanesKept || busy != 0 {
		t.Errorf("%d numbers and %d lanes are kept, %d busy", a.out.numbered.len(), r.lanes.len(), busy)
	}
}
