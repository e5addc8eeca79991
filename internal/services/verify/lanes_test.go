package verify

import (
	"context"
	"testing"

	"writ/base/model"
	"writ/persistence"
	nodev1 "writ/proto/writ/node/v1"
	"writ/sharding"
)

// leaders answers lookups with the emitter's end of one lane, whose destination has no mark.
type leaders struct {
	Cluster
	emitter *nodev1.AuditLane
}

func (l leaders) LookupLanes(_ context.Context, req *nodev1.LookupLanesRequest) (*nodev1.LookupLanesResponse, error) {
	if req.GetAsDestination() {
		return &nodev1.LookupLanesResponse{Lanes: []*nodev1.AuditLane{{}}}, nil
	}
	return &nodev1.LookupLanesResponse{Lanes: []*nodev1.AuditLane{l.emitter}}, nil
}

// A deposed leader's store can still have a lane that its successor has removed.
func TestAMissingMarkIsComparedWithTheLeadersLane(t *testing.T) {
	t.Parallel()
	name := persistence.LaneName{Source: model.Ref{Kind: "a"}, Destination: model.Ref{Kind: "b"}}
	read := &nodev1.AuditLane{Numbered: 3, Confirmed: 3}
	for now, tt := range map[string]struct {
		lane *nodev1.AuditLane
		lost uint64
	}{
		"unchanged": {read, 3},
		"removed":   {&nodev1.AuditLane{Numbered: 3}, 0},
		"recreated": {&nodev1.AuditLane{Base: 3, Numbered: 5, Confirmed: 4}, 0},
	} {
		p := &pass{Auditor: &Auditor{cluster: leaders{emitter: tt.lane}}}
		required, _, err := p.ask(t.Context(), sharding.Unsplit(1).Tree(), question{class: Lost}, []persistence.LaneName{name},
			map[laneEnd]*nodev1.AuditLane{{name, Lost}: read})
		if err != nil || required[name] != tt.lost {
			t.Errorf("%s: %d events count as lost, want %d: %v", now, required[name], tt.lost, err)
		}
	}
}
