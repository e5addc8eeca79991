package cluster

import (
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"

	nodev1 "writ/proto/writ/node/v1"
)

func TestStopCheck(t *testing.T) {
	t.Parallel()
	voters := []string{"n1", "n2", "n3"}
	placed := func(shard uint32) *nodev1.ShardPlacement {
		return &nodev1.ShardPlacement{Shard: shard, Replicas: []*nodev1.ReplicaPlacement{{Node: "n1"}, {Node: "n2"}, {Node: "n3"}}}
	}
	type reports = map[string]*nodev1.ReportResponse
	for name, tc := range map[string]struct {
		stop  string
		spoil func(later reports, state *nodev1.MetaState)
		want  string
	}{
		"healthy":            {"n2", func(reports, *nodev1.MetaState) {}, ""},
		"already down":       {"n3", func(r reports, _ *nodev1.MetaState) { delete(r, "n3") }, ""},
		"holds no replica":   {"n4", func(r reports, _ *nodev1.MetaState) { delete(r, "n3") }, ""},
		"leader has gone on": {"n2", func(r reports, _ *nodev1.MetaState) { r["n1"].Shards[0].AppliedIndex += 50 }, ""},
		"another is down": {
			"n2", func(r reports, _ *nodev1.MetaState) { delete(r, "n3") },
			"the meta group would have 1 of the 2 voters that it needs: n3 does not answer|shard 0 would have 1 of the 2",
		},
		"catching up": {"n2", func(r reports, _ *nodev1.MetaState) { r["n3"].Shards[0].AppliedIndex = 60 }, "n3 is catching up (40 entries behind)"},
		"meta lags":   {"n2", func(r reports, _ *nodev1.MetaState) { r["n3"].MetaVersion-- }, "the meta group would have 1"},
		"stale state": {"n2", func(_ reports, s *nodev1.MetaState) { s.Version-- }, "has not applied yet"},
		"stopping":    {"n2", func(r reports, _ *nodev1.MetaState) { r["n3"].Shards[0].State = "stopping" }, `n3 reports "stopping"`},
		"cut off":     {"n2", func(r reports, _ *nodev1.MetaState) { r["n3"].Shards[0].Leader = "" }, "n3 does not follow the leader"},
		"new disk":    {"n2", func(r reports, _ *nodev1.MetaState) { r["n3"].Shards = nil }, "n3 has no replica yet"},
		"no leader":   {"n2", func(r reports, _ *nodev1.MetaState) { r["n1"].Shards[0].Leader = "" }, "shard 0 has no leader"},
		"two voters":  {"n2", func(r reports, _ *nodev1.MetaState) { r["n1"].Shards[0].Voters = voters[:2] }, "it takes three voters"},
		"about to vote": {"n4", func(r reports, _ *nodev1.MetaState) {
			r["n1"].Shards[0].Learners = []string{"n4"}
			delete(r, "n3")
		}, "shard 0 would have 2 of the 3 voters"},
		"sealing": {"n2", func(_ reports, s *nodev1.MetaState) {
			s.Splits = []*nodev1.Split{{Phase: nodev1.Split_SEALING, Children: []*nodev1.ShardPlacement{placed(1), placed(2)}}}
		}, "shard 2 (being split from shard 0) has no leader"},
	} {
		c := stopCheck{node: tc.stop, earlier: reports{}, later: reports{}}
		for _, node := range voters {
			c.earlier[node] = &nodev1.ReportResponse{MetaLeader: "n1", MetaVersion: 9, Shards: []*nodev1.ShardStatus{
				{Local: true, Leader: "n1", Term: 2, State: stateServing, AppliedIndex: 100, Voters: voters},
			}}
			c.later[node] = proto.CloneOf(c.earlier[node])
		}
		state := &nodev1.MetaState{Version: 9, Shards: []*nodev1.ShardPlacement{placed(0)}}
		tc.spoil(c.later, state)
		got := strings.Join(c.reasons(state, voters, nil), "|")
		if !strings.Contains(got, tc.want) || (got == "") != (tc.want == "") {
			t.Errorf("%s: %q, want %q", name, got, tc.want)
		}
	}
}
