package relay

import (
	"context"
	"fmt"
	"testing"

	"writ/actors/internal/config"
	"writ/base/model"
	recordv1 "writ/proto/writ/record/v1"
)

// pausedLanes is a store whose lanes are all paused, and endless is a leadership that never ends.
type (
	pausedLanes struct{ config.Store }
	endless     struct{ config.Leadership }
)

func (pausedLanes) Lane(_, _ model.Ref) (*recordv1.Lane, error) {
	return &recordv1.Lane{Numbered: 1, Status: recordv1.Lane_PAUSED}, nil
}

func (endless) Context() context.Context { return context.Background() }

// A source may send to ever new destinations, so a relay keeps only a few idle lanes in memory.
func TestLanesKept(t *testing.T) {
	t.Parallel()
	r := &relay{Counts: &Counts{}, Store: pausedLanes{}, Leadership: endless{}}
	for i := range 3 * MaxIdleLanes {
		to := model.RecordRef(model.Ref{Tenant: "t", Kind: "b", ID: fmt.Sprint(i)})
		for n := range uint64(2) {
			r.Counts.Relaying.Add(1)
			r.work(Committed{{Destination: to, LaneSequence: n + 1}})
		}
	}
	if busy := r.Counts.Relaying.Load(); r.lanes.Len() != MaxIdleLanes || busy != 0 {
		t.Errorf("%d lanes are kept, %d busy", r.lanes.Len(), busy)
	}
}
