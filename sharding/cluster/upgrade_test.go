package cluster

import (
	"context"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"

	"writ/base/format"
	"writ/base/model"
	nodev1 "writ/proto/writ/node/v1"
)

func TestUpgrade(t *testing.T) {
	t.Parallel()
	entry := func(reads uint32, state nodev1.NodeEntry_State) *nodev1.NodeEntry {
		return &nodev1.NodeEntry{State: state, FormatMax: reads}
	}
	const active, draining, removed = nodev1.NodeEntry_ACTIVE, nodev1.NodeEntry_DRAINING, nodev1.NodeEntry_REMOVED
	on := func(nodes ...string) (list []*nodev1.ShardPlacement) {
		p := &nodev1.ShardPlacement{}
		for _, n := range nodes {
			p.Replicas = append(p.Replicas, &nodev1.ReplicaPlacement{Node: n})
		}
		return append(list, p)
	}
	for name, x := range map[string]struct {
		state *nodev1.MetaState
		want  uint32
		text  string // of the refusal
	}{
		"nobody":                        {state: &nodev1.MetaState{}, want: 11},
		"nothing newer":                 {state: &nodev1.MetaState{Nodes: map[string]*nodev1.NodeEntry{"a": entry(11, active), "b": entry(0, active)}}, want: 11},
		"all":                           {state: &nodev1.MetaState{Nodes: map[string]*nodev1.NodeEntry{"a": entry(13, active), "b": entry(12, active)}}, want: 12},
		"it never falls":                {state: &nodev1.MetaState{ActiveFormat: 13, Nodes: map[string]*nodev1.NodeEntry{"a": entry(13, active)}}, want: 13},
		"one is missing":                {state: &nodev1.MetaState{Nodes: map[string]*nodev1.NodeEntry{"a": entry(12, active), "b": entry(11, active), "c": entry(11, active)}}, want: 11, text: "format 12 is not supported by b, c"},
		"a draining one counts":         {state: &nodev1.MetaState{Nodes: map[string]*nodev1.NodeEntry{"a": entry(12, active), "b": entry(11, draining)}}, want: 11, text: "by b"},
		"a removed one does not":        {state: &nodev1.MetaState{Nodes: map[string]*nodev1.NodeEntry{"a": entry(12, active), "b": entry(11, removed)}}, want: 12},
		"unless it still holds a shard": {state: &nodev1.MetaState{Shards: on("a", "b"), Nodes: map[string]*nodev1.NodeEntry{"a": entry(12, active), "b": entry(11, removed)}}, want: 11, text: "by b"},
	} {
		err := upgrade(x.state)
		if (err == nil) != (x.text == "") || (err != nil && !strings.Contains(err.Error(), x.text)) {
			t.Errorf("%s: %v", name, err)
		}
		if got := activeFormat(x.state); got != x.want {
			t.Errorf("%s: active format %d, want %d", name, got, x.want)
		}
	}
}

// A cluster goes from one format to the next: nothing rises by itself, a node may
// go back until an operator has raised the format, and none may afterwards.
func TestRollingUpgrade(t *testing.T) {
	withThree(t, func(t *testing.T, w *world) {
		restart := func(name string, reads uint32) {
			w.nodes[name].stop()
			w.nodes[name].reads = reads
			w.nodes[name].start("", config(three...))
			w.settle(name + " again")
			w.rounds(5)
		}
		order := func() error {
			_, _, err := w.nodes[w.meta.leader.Node].controller.Upgrade(t.Context())
			return err
		}
		restart("n1", 12)
		if err := order(); model.ReasonOf(err) != model.Invalid || !strings.Contains(err.Error(), "n2, n3") {
			t.Errorf("one of three: %v", err)
		}
		restart("n2", 12)
		restart("n3", 12)
		if got := activeFormat(w.state); got != 11 {
			t.Errorf("it has risen to %d by itself", got)
		}
		restart("n2", 11) // back again
		if err := order(); err == nil || !strings.Contains(err.Error(), "by n2") {
			t.Errorf("n2 went back: %v", err)
		}
		restart("n2", 12)
		if err := order(); err != nil || activeFormat(w.state) != 12 {
			t.Errorf("all three: %v, active format %d", err, activeFormat(w.state))
		}
		if err := order(); err != nil {
			t.Errorf("once more: %v", err)
		}
		version := w.state.GetVersion()
		restart("n3", 11)
		if s := w.nodes["n3"].registrar.State(); !strings.Contains(s, "start a newer version") {
			t.Errorf("n3 says %q", s)
		}
		if w.state.GetVersion() != version || w.state.GetNodes()["n3"].GetFormatMax() != 12 {
			t.Error("the refused node has changed the registry")
		}
	})
}

// A new cluster begins with what all its nodes read.
func TestANewClusterBeginsWithTheNewestFormat(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t)
		for i, name := range three {
			w.add(name, "", config(three...)).stop()
			w.nodes[name].reads = uint32(12 + i%2)
			w.nodes[name].start("", config(three...))
		}
		w.found(three...)
		w.settle("begin")
		if got := activeFormat(w.state); got != 12 {
			t.Errorf("active format %d, want 12", got)
		}
	})
}

func TestADirectoryOfANewerFormatIsRefused(t *testing.T) {
	t.Parallel()
	dir := filepath.Join(t.TempDir(), "n1")
	id := openIdentity(t, dir, "n1")
	for _, active := range []uint32{format.Max, 0} { // it never falls
		noError(t, id.NoteFormat(active))
	}
	closeIdentity(t, id)
	id = openIdentity(t, dir, "n1")
	noError(t, id.NoteFormat(format.Max+1))
	closeIdentity(t, id)
	if _, err := OpenIdentity(dir, "n1"); err == nil || !strings.Contains(err.Error(), "start a newer version") {
		t.Errorf("got %v", err)
	}
}

// A majority is enough, because a dead node would otherwise block the cluster for ever.
func TestAnOlderClusterRaisesItself(t *testing.T) {
	withThree(t, func(t *testing.T, w *world) {
		for _, name := range three {
			if name != w.meta.leader.Node {
				w.nodes[name].stop()
				break
			}
		}
		w.state.ActiveFormat = format.Base
		for _, entry := range w.state.GetNodes() {
			entry.FormatMax = format.Base
		}
		w.rounds(5)
		if got := w.state.GetActiveFormat(); got != format.Oldest {
			t.Errorf("the stored format is %d, want %d", got, format.Oldest)
		}
	})
}

func TestRefusalBesideAnOlderFormat(t *testing.T) {
	t.Parallel()
	shards := func(formats ...uint32) *nodev1.ReportResponse {
		report := &nodev1.ReportResponse{}
		for _, f := range formats {
			report.Shards = append(report.Shards, &nodev1.ShardStatus{Format: f})
		}
		return report
	}
	migrated := shards(8)
	migrated.ActiveFormat = format.Oldest
	for name, c := range map[string]struct {
		own     uint32
		n2, n3  *nodev1.ReportResponse // nil if it does not answer
		refused bool
	}{
		"peers in format 8":             {8, shards(8, 7), nil, true},
		"a new node beside them":        {0, nil, shards(10), true},
		"all are down":                  {8, nil, nil, false},
		"a peer without shards":         {0, shards(), nil, false},
		"a peer that has just migrated": {8, migrated, shards(8), false},
		"upgraded while it was down":    {8, shards(10), shards(10, 11), false},
		"upgraded, and all shards idle": {11, shards(10), shards(10), false},
	} {
		id := openIdentity(t, filepath.Join(t.TempDir(), "n1"), "n1")
		noError(t, id.NoteFormat(c.own))
		members := memberList{{Name: "n2", ClusterID: "c", Alive: true}, {Name: "n3", ClusterID: "c", Alive: true}, {Name: "dead", ClusterID: "c"}}
		err := RefuseOlder(t.Context(), id, members, func(_ context.Context, node string, _ *nodev1.ReportRequest) (*nodev1.ReportResponse, error) {
			if report := map[string]*nodev1.ReportResponse{"n2": c.n2, "n3": c.n3, "dead": shards(1)}[node]; report != nil {
				return report, nil
			}
			return nil, context.DeadlineExceeded
		})
		if (err != nil) != c.refused || c.refused && !strings.Contains(err.Error(), "writ cluster upgrade") {
			t.Errorf("%s: %v", name, err)
		}
	}
}
