package background

import (
	"maps"
	"slices"
	"testing"

	"writ/base/model"
	"writ/persistence"
	recordv1 "writ/proto/writ/record/v1"
)

type laneList []persistence.LaneState

func (all laneList) LanesOf(_ persistence.Which, after persistence.LaneName, limit int) ([]persistence.LaneState, error) {
	rest := slices.DeleteFunc(slices.Clone(all), func(l persistence.LaneState) bool { return l.Source.ID <= after.Source.ID })
	return rest[:min(len(rest), limit)], nil
}

func TestLongBacklogHidesNoOtherSink(t *testing.T) {
	var lanes laneList
	for i, to := range []string{"mail", "mail", "mail", "kind", "bank"} {
		name := persistence.LaneName{Source: model.Ref{ID: "abcde"[i:]}, Destination: model.Ref{Kind: to}}
		lanes = append(lanes, persistence.LaneState{LaneName: name, Lane: &recordv1.Lane{Status: recordv1.Lane_ACTIVE, Numbered: 7, Confirmed: 5}})
	}
	lanes[1].Lane.Status = recordv1.Lane_PARKED
	var scan backlogScan
	for i, want := range []map[string]uint64{{"mail": 2}, {"mail": 4}, {"mail": 4, "bank": 2}, {"mail": 4, "bank": 2}, {"mail": 2}, {}} {
		if i == 4 {
			lanes = nil
		}
		got := map[string]uint64{}
		scan.advance(lanes, 2, func(to string) bool { return to != "kind" })
		scan.addTo(got)
		if !maps.Equal(got, want) {
			t.Errorf("survey %d: got %v, want %v", i, got, want)
		}
	}
}
