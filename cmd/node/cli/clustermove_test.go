package cli

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"testing"

	"google.golang.org/protobuf/encoding/protojson"

	"writ/internal/tools/adminclient"
	nodev1 "writ/proto/writ/node/v1"
	"writ/test/helpers/virtual"
)

// startThree runs a cluster of three nodes, for calls.
func startThree(t *testing.T) caller {
	t.Helper()
	secure(t)
	c := startCluster(t, 3, ownKinds)
	addrs := []string{c.Addresses("n1").GRPC, c.Addresses("n2").GRPC, c.Addresses("n3").GRPC}
	return towards("--addr", strings.Join(addrs, ","))
}

// object runs a subcommand with --json and wants one JSON object, and nothing else, on
// standard output.
func (call caller) object(t *testing.T, status int, into any, args ...string) {
	t.Helper()
	r := call(t, append(slices.Clip(args), "--json")...)
	if r.status != status {
		t.Fatalf("%v: exit %d, want %d: %v", args, r.status, status, r)
	}
	d := json.NewDecoder(strings.NewReader(r.out))
	d.DisallowUnknownFields()
	if err := d.Decode(into); err != nil || d.More() {
		t.Fatalf("%v: %v: %v", args, err, r)
	}
	if status == 0 && r.err != "" {
		t.Errorf("%v: on standard error: %s", args, r.err)
	}
}

// TestOrders covers what the subcommands say that change nodes and shards, for scripts and
// for people.
func TestOrders(t *testing.T) { virtual.Test(t, testOrders) }

func testOrders(t *testing.T) {
	call := startThree(t)
	var n nodeResult
	call.object(t, 0, &n, "cluster", "drain", "n2", "--wait", "0")
	if n.Node != "n2" || n.State != "draining" || n.Done || n.Left != nil {
		t.Errorf("ordered: %+v", n)
	}
	n = nodeResult{}
	call.object(t, 0, &n, "cluster", "drain", "n2", "--wait", "30s")
	if n.Node != "n2" || n.State != "draining" || !n.Done || n.Left == nil || *n.Left != 0 {
		t.Errorf("drained: %+v", n)
	}
	for _, m := range call.status(t).GetMembers() { // only n2 itself knows for certain
		if s := call.status(t, "--addr", m.GetGrpc()); m.GetName() == "n2" && slices.ContainsFunc(s.GetShards(), func(shard *nodev1.ShardStatus) bool { return shard.GetLeader() == "n2" }) {
			t.Errorf("drained, and n2 leads some of %v", s.GetShards())
		}
	}
	n = nodeResult{}
	call.object(t, 0, &n, "cluster", "drain", "n2", "--undo")
	if n.State != "active" || !n.Done {
		t.Errorf("undone: %+v", n)
	}

	// Until n2 leads again what it should: then nothing moves by itself.
	var shard, from, to string
	eventually(t, func() bool {
		s := call.status(t)
		count := map[string]int{"n1": 0, "n2": 0, "n3": 0}
		for i, p := range s.GetMeta().GetShards() {
			if p.GetPreferred() != s.GetShards()[i].GetLeader() {
				return false
			}
			count[p.GetPreferred()]++
		}
		shard, from, to = "", "", ""
		for _, p := range s.GetMeta().GetShards() {
			for name := range count {
				if count[p.GetPreferred()] == 2 && count[name] == 1 {
					shard, from, to = fmt.Sprint(p.GetShard()), p.GetPreferred(), name
				}
			}
		}
		return shard != ""
	})
	call(t, "cluster", "move", shard, "--from", from, "--to", to).says(t, 1, "node "+to+" holds a replica of shard "+shard+" already", "to transfer only the leadership to "+to)
	call(t, "cluster", "move", shard, "--to", "n9").says(t, 1, `there is no node "n9"; registered: n1, n2, n3`)
	var m moveResult
	call.object(t, 0, &m, "cluster", "move", shard, "--to", to, "--wait", "30s")
	slices.Sort(m.Voters)
	if fmt.Sprint(m.Shard) != shard || m.To != to || m.From != "" || m.Leader != to || !m.Done || !slices.Equal(m.Voters, []string{"n1", "n2", "n3"}) {
		t.Errorf("moved the leadership of shard %s to %s: %+v", shard, to, m)
	}

	call(t, "cluster", "remove", "n3", "--dry-run").says(t, 0, "would remove n3 from 5 Raft groups", "would have 2 replicas")
	call(t, "cluster", "remove", "n9", "--dry-run").says(t, 1, `there is no node "n9"`)

	// Too little time: the object says so, and the exit status.
	n = nodeResult{}
	call.object(t, 1, &n, "cluster", "remove", "n3", "--wait", "1ns")
	if n.Node != "n3" || n.State != "removed" || n.Done {
		t.Errorf("no time: %+v", n)
	}
	n = nodeResult{}
	call.object(t, 0, &n, "cluster", "remove", "n3", "--wait", "50s")
	if n.State != "removed" || !n.Done {
		t.Errorf("removed: %+v", n)
	}
	if !call.anyReports(t, []string{"n1", "n2"}, func(s *nodev1.StatusResponse) bool {
		return len(s.GetMetaVoters()) == 2 && !slices.Contains(s.GetMetaVoters(), "n3") && len(s.GetMetaLearners()) == 0
	}) {
		s := call.status(t)
		t.Errorf("removed, and the meta group has the voters %v and the learners %v", s.GetMetaVoters(), s.GetMetaLearners())
	}
	call(t, "cluster", "remove", "n3").says(t, 0, "done")
}

// anyReports reports whether the status of at least one of the named nodes satisfies ok. A subcommand is done
// as soon as the node that it polls says so, and the other nodes may learn of the change later.
func (call caller) anyReports(t *testing.T, nodes []string, ok func(*nodev1.StatusResponse) bool) bool {
	t.Helper()
	return slices.ContainsFunc(call.status(t).GetMembers(), func(m *nodev1.MemberStatus) bool {
		return slices.Contains(nodes, m.GetName()) && ok(call.status(t, "--addr", m.GetGrpc()))
	})
}

func (call caller) status(t *testing.T, flags ...string) *nodev1.StatusResponse {
	t.Helper()
	r := call(t, append([]string{"cluster", "status", "--json"}, flags...)...)
	s := &nodev1.StatusResponse{}
	if err := protojson.Unmarshal([]byte(r.out), s); err != nil || r.status != 0 {
		t.Fatalf("%v: %v", err, r)
	}
	return s
}

// Scripts find every field in its place, and can tell what is not known from nothing.
func TestShapeOfOrders(t *testing.T) {
	t.Parallel()
	for want, result := range map[string]any{
		`{"node":"n1","state":"draining","done":false,"left":null,"seconds":0}`:                                     nodeResult{Node: "n1", State: "draining"},
		`{"node":"n1","state":"removed","done":true,"left":0,"seconds":1.5}`:                                        nodeResult{Node: "n1", State: "removed", Progress: adminclient.Progress{Done: true, Left: new(0), Seconds: 1.5}},
		`{"shard":0,"from":"","to":"n2","leader":"","voters":[],"done":false,"left":null,"seconds":0}`:              moveResult{To: "n2", Voters: []string{}},
		`{"shard":3,"from":"n1","to":"n2","leader":"n2","voters":["n1","n2"],"done":false,"left":1,"seconds":0.25}`: moveResult{Shard: 3, From: "n1", To: "n2", Leader: "n2", Voters: []string{"n1", "n2"}, Progress: adminclient.Progress{Left: new(1), Seconds: 0.25}},
	} {
		if got, err := json.Marshal(result); err != nil || string(got) != want {
			t.Errorf("got %s, %v, want %s", got, err, want)
		}
	}
}
