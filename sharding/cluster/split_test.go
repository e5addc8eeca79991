package cluster

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/proto"

	"writ/base/format"
	"writ/base/model"
	nodev1 "writ/proto/writ/node/v1"
	"writ/sharding"
	"writ/sharding/shardmap"
)

// splitRig is a controller whose nodes report what a test tells them to. By default every shard
// is settled, led by its first node, and does its part of a split at once.
type splitRig struct {
	t     *testing.T
	c     *Controller
	state *nodev1.MetaState
	began time.Time
	down  map[string]bool
	cores uint32
	// edit changes a node's report about a replica. If it returns false, the node has none.
	edit func(node string, r *nodev1.ShardStatus) bool
}

func newSplitRig(t *testing.T, nodes int, shards uint32) *splitRig {
	t.Helper()
	r := &splitRig{t: t, began: time.Now(), down: map[string]bool{}, cores: 2}
	r.state = &nodev1.MetaState{ClusterId: "c", Replication: 3, Nodes: map[string]*nodev1.NodeEntry{}}
	for range nodes {
		r.addNode()
	}
	r.c = NewController(ControllerConfig{Node: "n1", Shards: shards, Meta: r, Members: noMembers{}, Directory: r, Reporter: r})
	if _, err := r.c.placeInitial(t.Context(), r.state); err != nil {
		t.Fatal(err)
	}
	for _, p := range r.state.GetShards() {
		p.Formed = true
	}
	return r
}

type noMembers struct{ MetaMembers }

func (noMembers) Members() (voters, learners []Server) { return nil, nil }

func (r *splitRig) addNode() {
	name := fmt.Sprint("n", len(r.state.GetNodes())+1)
	r.state.Nodes[name] = &nodev1.NodeEntry{Name: name, Incarnation: "1", State: nodev1.NodeEntry_ACTIVE, FormatMax: format.Max}
}

func (r *splitRig) State() *nodev1.MetaState { return r.state }
func (r *splitRig) IsLeader() bool           { return true }
func (r *splitRig) Leader() string           { return "n1" }
func (r *splitRig) Members() []Member        { return nil }

func (r *splitRig) Update(_ context.Context, change func(*nodev1.MetaState) error) error {
	next := proto.CloneOf(r.state)
	if err := change(next); err != nil {
		return err
	}
	next.Version++
	r.state = next
	return nil
}

func (r *splitRig) Report(_ context.Context, node string) (*nodev1.ReportResponse, error) {
	if r.down[node] {
		return nil, errors.New("down")
	}
	res := &nodev1.ReportResponse{Cores: r.cores}
	places := slices.Clone(r.state.GetShards())
	for _, split := range r.state.GetSplits() {
		if split.GetPhase() == nodev1.Split_SEALING {
			places = append(places, split.GetChildren()...)
		}
	}
	for _, p := range places {
		i := slices.Index(holders(p), node)
		if i < 0 {
			continue
		}
		status := &nodev1.ShardStatus{
			Shard: p.GetShard(), Local: true, State: stateServing, Voters: holders(p), ReplicaGeneration: p.GetReplicas()[i].GetGeneration(),
			Leader: slices.DeleteFunc(holders(p), func(n string) bool { return r.down[n] })[0], LiveBytes: 1 << 20, QuieterHalfPercent: 50,
		}
		if running(splitOf(r.state, p.GetShard())) {
			status.Split = &nodev1.SplitProgress{Stage: nodev1.SplitProgress_READY}
		}
		if r.edit == nil || r.edit(node, status) {
			res.Shards = append(res.Shards, status)
		}
	}
	return res, nil
}

func (r *splitRig) Shards(ctx context.Context, node string) ([]*nodev1.ShardStatus, error) {
	res, err := r.Report(ctx, node)
	return res.GetShards(), err
}

// run takes a step every second, and checks what must hold after each.
func (r *splitRig) run(d time.Duration) {
	r.t.Helper()
	for range d / time.Second {
		<-time.After(time.Second)
		if _, _, err := r.c.stepSplits(r.t.Context(), r.state, r.c.observer.observe(r.t.Context(), r.c.config, r.state)); err != nil {
			r.t.Fatal(err)
		}
		m, err := shardmap.Of(r.state)
		noError(r.t, err)
		for i, p := range r.state.GetShards() {
			if got := (sharding.Range{First: p.GetRangeFirst(), Last: p.GetRangeLast()}); m.Shards()[i] != p.GetShard() || m.Tree().Range(p.GetShard()) != got || p.GetEpoch() != 1 {
				r.t.Fatalf("placement %d is %v", i, p)
			}
		}
		busy := map[string]bool{}
		for _, split := range r.state.GetSplits() {
			for _, node := range holders(placeOf(r.state, split.GetParent())) {
				if running(split) && busy[node] {
					r.t.Fatalf("%s has two splits: %v", node, r.state.GetSplits())
				}
				busy[node] = busy[node] || running(split)
			}
		}
	}
}

func (r *splitRig) order(req *nodev1.SplitRequest) *nodev1.SplitResponse {
	r.t.Helper()
	res, err := r.c.Split(r.t.Context(), req)
	noError(r.t, err)
	return res
}

func (r *splitRig) wantPhase(shard uint32, want nodev1.Split_Phase, waitingFor string) {
	r.t.Helper()
	if got := splitOf(r.state, shard).GetPhase(); got != want {
		r.t.Fatalf("the split of shard %d is %v, want %v", shard, got, want)
	}
	if got := DescribeSplits(r.t.Context(), r.state, r)[0].GetWaitingFor(); !strings.Contains(got, waitingFor) {
		r.t.Errorf("it waits for %q, want %q", got, waitingFor)
	}
}

func (r *splitRig) wantShards(want int) {
	r.t.Helper()
	if got := len(r.state.GetShards()); got != want || len(r.state.GetSplits()) > 0 || r.state.GetSplitTarget() != 0 {
		r.t.Fatalf("%d shards, want %d; splits %v, target %d", got, want, r.state.GetSplits(), r.state.GetSplitTarget())
	}
}

func splitShard(shard uint32) *nodev1.SplitRequest {
	return &nodev1.SplitRequest{Order: &nodev1.SplitRequest_Parent{Parent: shard}}
}

func splitTo(total uint32) *nodev1.SplitRequest {
	return &nodev1.SplitRequest{Order: &nodev1.SplitRequest_Total{Total: total}}
}

func autoSplit(change *nodev1.AutoSplitChange) *nodev1.SplitRequest {
	return &nodev1.SplitRequest{Order: &nodev1.SplitRequest_Auto{Auto: change}}
}

func TestSplitToATotalKeepsRangesEven(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := newSplitRig(t, 9, 6)
		r.order(splitShard(2))
		r.order(splitTo(24))
		r.run(time.Minute)
		r.wantShards(24)
		generations := map[uint64]bool{}
		for _, p := range r.state.GetShards() {
			if depth := shardmap.Tree(r.state).Depth(p.GetShard()); depth != 2 {
				t.Errorf("shard %d has depth %d", p.GetShard(), depth)
			}
			for _, replica := range p.GetReplicas() {
				generations[replica.GetGeneration()] = true
			}
		}
		if len(generations) != 3*24 {
			t.Errorf("%d generations for %d replicas", len(generations), 3*24)
		}
		r.order(splitShard(2)) // a retry
		r.order(splitTo(24))
		r.wantShards(24)
	})
}

func TestSplitOrdersThatAreRefused(t *testing.T) {
	t.Parallel()
	deep := func(s *nodev1.MetaState) { s.InitialShards, s.Shards = 1, nil; addLineage(s, 14) }
	for want, tt := range map[string]struct {
		req    *nodev1.SplitRequest
		change func(*nodev1.MetaState)
	}{
		"shards are 0 to 3":     {splitShard(4), nil},
		"there is no shard 429": {splitShard(1<<32 - 1), nil},
		"cannot be merged":      {splitTo(3), nil},
		"at most 4096":          {splitTo(4097), nil},
		"cancel them first":     {splitTo(4), func(s *nodev1.MetaState) { addSplit(s, 0, "", time.Now()) }},
		"cannot split again":    {splitShard(1<<14 - 1), deep},
		"must name":             {&nodev1.SplitRequest{}, nil},
		"at least 1 MiB":        {autoSplit(&nodev1.AutoSplitChange{MaxBytes: new(int64(0))}), nil},
		"between 0 and the max": {autoSplit(&nodev1.AutoSplitChange{MinBytes: new(int64(2 << 30))}), nil},
		"at least 1 change":     {autoSplit(&nodev1.AutoSplitChange{MaxRate: new(uint32(0))}), nil},
	} {
		r := newSplitRig(t, 3, 4)
		if tt.change != nil {
			tt.change(r.state)
		}
		if _, err := r.c.Split(t.Context(), tt.req); model.ReasonOf(err) != model.Invalid || !strings.Contains(err.Error(), want) {
			t.Errorf("%v: got %v, want %q", tt.req, err, want)
		}
	}
}

// addLineage places the shards of a cluster whose lowest range has split depth times.
func addLineage(s *nodev1.MetaState, depth int) {
	m := sharding.Unsplit(1)
	for range depth {
		m = m.Split(m.Shards()[0])
	}
	for _, shard := range m.Shards() {
		s.Shards = append(s.Shards, &nodev1.ShardPlacement{Shard: shard})
	}
}

func TestSplitCanBeCancelledUntilItIsSealing(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r, cancel := newSplitRig(t, 3, 4), &nodev1.SplitRequest{Order: &nodev1.SplitRequest_Cancel{Cancel: true}}
		r.edit = func(node string, s *nodev1.ShardStatus) bool {
			if node == "n3" && s.GetSplit() != nil {
				s.Split = &nodev1.SplitProgress{Stage: nodev1.SplitProgress_COPYING, Problem: "no free space"}
			}
			return s.GetShard() < 4
		}
		r.order(splitTo(8))
		r.run(10 * time.Minute)
		r.wantPhase(0, nodev1.Split_PREPARING, "n3: no free space")
		if err := r.c.MoveShard(t.Context(), &nodev1.MoveShardRequest{To: "n2"}); err == nil || phases(r.state, r.c.observer.observe(t.Context(), r.c.config, r.state))[0] != sharding.Splitting {
			t.Errorf("the placement of a splitting shard is not frozen: %v", err)
		}
		if res := r.order(cancel); !slices.Equal(res.GetCancelled(), []uint32{0}) {
			t.Errorf("got %v", res)
		}
		r.run(time.Minute)
		r.wantShards(4)

		r.edit = func(_ string, s *nodev1.ShardStatus) bool { return s.GetShard() != 5 } // one child is not born
		r.order(splitShard(0))
		r.order(splitShard(1))
		r.run(10 * time.Minute)
		r.wantPhase(0, nodev1.Split_SEALING, "leaders of the new shards")
		if res := r.order(cancel); !slices.Equal(res.GetCancelled(), []uint32{1}) || !slices.Equal(res.GetSealing(), []uint32{0}) {
			t.Errorf("got %v", res)
		}
		r.edit = nil
		r.run(time.Second)
		r.wantShards(5)
	})
}

func TestSplitWaitsAMinuteForAMinority(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := newSplitRig(t, 3, 1)
		r.down["n3"] = true
		r.order(splitShard(0))
		r.run(55 * time.Second)
		r.wantPhase(0, nodev1.Split_PREPARING, "n3 does not answer")
		r.run(10 * time.Second)
		r.wantShards(2)
	})
}

func TestRepairGoesBeforeASplit(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := newSplitRig(t, 3, 1)
		r.order(splitShard(0))
		r.run(time.Second)
		r.edit = func(node string, s *nodev1.ShardStatus) bool {
			if node == holders(r.state.GetShards()[0])[2] {
				s.State = stateQuarantined
			}
			return true
		}
		r.run(time.Minute)
		r.wantPhase(0, nodev1.Split_QUEUED, "healthy")
		r.edit = nil
		r.run(5 * time.Second)
		r.wantShards(2)
	})
}

func TestAutomaticSplits(t *testing.T) {
	t.Parallel()
	const mib = 1 << 20
	type shard struct {
		*nodev1.ShardStatus
		hot   bool // it owns hash 0
		depth int
		// rate gives the shard this many changes per second.
		rate func(uint64)
	}
	holding := func(bytes int64) func(shard) { return func(s shard) { s.LiveBytes = bytes >> s.depth } }
	hotRate := func(perSecond uint64, quieterHalf uint32) func(shard) {
		return func(s shard) {
			if s.hot {
				s.rate(perSecond >> s.depth)
				s.QuieterHalfPercent = quieterHalf
			}
		}
	}
	for name, tt := range map[string]struct {
		initial        uint32
		nodes          int // 3 if 0
		report         func(shard)
		change         func(*splitRig)
		want, withheld int
	}{
		"small and idle":                       {initial: 8, report: holding(63 * mib), want: 8},
		"too few for the nodes":                {initial: 8, report: holding(65 * mib), want: 12},
		"a node is added":                      {initial: 12, report: holding(65 * mib), change: (*splitRig).addNode, want: 16},
		"large":                                {initial: 12, report: holding(1025 * mib), want: 24},
		"large, from an earlier release":       {initial: 12, report: holding(1025 * mib), change: func(r *splitRig) { r.state.AutoSplit = nil }, want: 12},
		"large, a node is down":                {initial: 12, report: holding(1025 * mib), change: func(r *splitRig) { r.down["n3"] = true }, want: 12},
		"large, but few cores":                 {initial: 62, report: holding(1025 * mib), change: func(r *splitRig) { r.cores = 1 }, want: 64, withheld: 60},
		"too few, but only a backlog is large": {initial: 8, want: 8, report: func(s shard) { s.LiveBytes, s.WaitingEvents = 65*mib, 100_000 }},
		"too few, beside a backlog":            {initial: 8, want: 12, report: func(s shard) { s.LiveBytes, s.WaitingEvents = 200*mib>>s.depth, 100_000 }},
		"one large entity": {initial: 8, want: 8, report: func(s shard) {
			if s.hot {
				s.LiveBytes = 5000 * mib
			}
		}},
		"the only shard has one large entity": {initial: 1, want: 1, report: func(s shard) { s.LiveBytes, s.QuieterHalfPercent = 5000*mib, 0 }},
		"busy":                                {initial: 4, report: hotRate(3000, 45), want: 5},
		"busy, on a single core":              {initial: 4, nodes: 1, report: hotRate(3000, 45), change: func(r *splitRig) { r.cores = 1 }, want: 4},
		"busy, on a single node":              {initial: 4, nodes: 1, report: hotRate(3000, 45), want: 5},
		"large and busy, on a single node": {initial: 8, nodes: 1, want: 16, report: func(s shard) {
			s.LiveBytes = 1025 * mib >> s.depth
			s.rate(3000 >> s.depth)
		}},
		"one hot entity":  {initial: 4, report: hotRate(9000, 5), want: 4},
		"all are as busy": {initial: 4, report: func(s shard) { s.rate(3000) }, want: 4},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				r, tree := newSplitRig(t, cmp.Or(tt.nodes, 3), tt.initial), sharding.Tree(tt.initial)
				r.order(autoSplit(&nodev1.AutoSplitChange{BusyFor: new(int64(30 * time.Second))})) // they are on by default
				r.edit = func(_ string, s *nodev1.ShardStatus) bool {
					tt.report(shard{s, tree.Range(s.GetShard()).First == 0, tree.Depth(s.GetShard()), func(perSecond uint64) {
						s.Changes = perSecond * uint64(time.Since(r.began)/time.Second)
					}})
					return true
				}
				if tt.change != nil {
					tt.change(r)
				}
				r.run(2 * time.Minute)
				r.wantShards(tt.want)
				if got := r.c.SplitsWithheld(); got != tt.withheld {
					t.Errorf("%d splits are withheld, want %d", got, tt.withheld)
				}
			})
		})
	}
}

// A slow node can start a child after the child has moved to other nodes.
func TestChildThatIsBornLateIsDropped(t *testing.T) {
	t.Parallel()
	host := &fakeHost{ready: true, state: &nodev1.MetaState{ClusterId: "c", ReplicaGeneration: 3, Shards: []*nodev1.ShardPlacement{
		{Shard: 1, Formed: true, Replicas: []*nodev1.ReplicaPlacement{{Node: "n1", Generation: 3}}},
	}}}
	leader := reporter{"n1": {{Shard: 1, Local: true, State: stateServing, Leader: "n1", Term: 5, Voters: []string{"n1"}}}}
	r := NewReconciler(ReconcilerConfig{Node: "me", Incarnation: "i", Placements: host, Replicas: host, Reporter: leader})
	for drops := range 2 {
		if _, err := r.Step(t.Context()); err != nil || host.drops != drops {
			t.Errorf("dropped %d times, want %d: %v", host.drops, drops, err)
		}
		host.status = []*nodev1.ShardStatus{{Shard: 1, Local: true, State: stateServing, ReplicaGeneration: 2}}
	}
}
