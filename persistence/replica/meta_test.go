package replica

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"google.golang.org/protobuf/proto"

	"writ/base/model"
	"writ/persistence/replica/internal/raftlog"
	nodev1 "writ/proto/writ/node/v1"
	"writ/test/helpers/virtual"
)

// startMeta starts the nodes and their replicas of the meta group.
func startMeta(t *testing.T, c *cluster) map[string]*Meta {
	t.Helper()
	metas := map[string]*Meta{}
	for _, name := range c.nodes {
		m, err := c.start(name).OpenMeta(MetaConfig{Generation: 1, Bootstrap: c.servers(1)})
		noError(t, err)
		metas[name] = m
	}
	return metas
}

func metaLeader(t *testing.T, metas map[string]*Meta) *Meta {
	t.Helper()
	var leader *Meta
	eventually(t, "a meta leader", func() bool {
		for _, m := range metas {
			if m.IsLeader() {
				leader = m
				return true
			}
		}
		return false
	})
	return leader
}

// put sets a node's zone through whichever replica leads.
func put(t *testing.T, metas map[string]*Meta, node, zone string) {
	t.Helper()
	ctx := bounded(t)
	eventually(t, "an update", func() bool {
		return metaLeader(t, metas).Update(ctx, func(s *nodev1.MetaState) error {
			if s.Nodes == nil {
				s.Nodes = map[string]*nodev1.NodeEntry{}
			}
			s.Nodes[node] = &nodev1.NodeEntry{Name: node, Zone: zone}
			return nil
		}) == nil
	})
}

func TestMetaUpdatesAreCompareAndSet(t *testing.T) { virtual.Test(t, testMetaUpdatesAreCompareAndSet) }

func testMetaUpdatesAreCompareAndSet(t *testing.T) {
	c := newCluster(t, 3, nil)
	metas := startMeta(t, c)
	ctx, cancel := context.WithTimeout(context.Background(), 4*timeout)
	defer cancel()
	leader := metaLeader(t, metas)
	check := func(ok bool, format string, args ...any) {
		t.Helper()
		if !ok {
			t.Errorf(format, args...)
		}
	}
	before := leader.State()
	var writers sync.WaitGroup
	for w := range 4 {
		writers.Go(func() {
			for range 10 {
				err := leader.Update(ctx, func(s *nodev1.MetaState) error {
					s.ReplicaGeneration++
					return nil
				})
				check(err == nil, "writer %d: %v", w, err)
			}
		})
	}
	writers.Wait()
	got := leader.State()
	check(got.GetReplicaGeneration() == 40 && got.GetVersion() == before.GetVersion()+40,
		"generation %d, version %d after 40 updates", got.GetReplicaGeneration(), got.GetVersion())
	if before.GetReplicaGeneration() != 0 {
		t.Error("an update has changed a state that was handed out")
	}
	for name, m := range metas {
		eventually(t, "the state on "+name, func() bool { return proto.Equal(m.State(), leader.State()) })
		eventually(t, name+" to be ready", func() bool { ok, _ := m.Ready(); return ok })
		select {
		case <-m.Changed():
		default:
			t.Errorf("%s told of no change", name)
		}
		if m == leader {
			continue
		}
		eventually(t, "a refusal by "+name+" that names the leader", func() bool {
			err := m.Update(ctx, func(*nodev1.MetaState) error { return nil })
			var e *model.Error
			return errors.As(err, &e) && e.Reason == model.NotExecuted && e.Details["leader"] == leader.self.Node
		})
	}
	unwilling := errors.New("unwilling")
	err := leader.Update(ctx, func(*nodev1.MetaState) error { return unwilling })
	check(errors.Is(err, unwilling), "an update that refuses itself: %v", err)
	version := leader.State().GetVersion()
	err = leader.Update(ctx, func(*nodev1.MetaState) error { return nil })
	check(err == nil && leader.State().GetVersion() == version, "an update that changes nothing: %v, version %d", err, leader.State().GetVersion())
}

func TestMetaMembersGrowAndShrink(t *testing.T) { virtual.Test(t, testMetaMembersGrowAndShrink) }

func testMetaMembersGrowAndShrink(t *testing.T) {
	c := newCluster(t, 3, fewTrailingLogs)
	metas := map[string]*Meta{}
	for _, name := range c.nodes {
		c.start(name)
	}
	first, err := c.host("a").OpenMeta(MetaConfig{Generation: 1, Bootstrap: []Server{c.server("a", 1)}})
	noError(t, err)
	metas["a"] = first
	for i := range 80 {
		put(t, metas, "n", fmt.Sprint(i))
	}
	trimNow(t, first.group)
	ctx := bounded(t)
	for _, name := range []string{"b", "c"} {
		m, err := c.host(name).OpenMeta(MetaConfig{Generation: 2})
		noError(t, err)
		metas[name] = m
		// With two voters there may be elections.
		eventually(t, name+" to be in", func() bool {
			leader := metaLeader(t, metas)
			if name == "c" {
				return leader.AddLearner(ctx, c.server(name, 2)) == nil
			}
			return leader.AddVoter(ctx, c.server(name, 2)) == nil
		})
		eventually(t, "the state on "+name, func() bool { return m.State().GetNodes()["n"].GetZone() == "79" })
		eventually(t, name+" to be ready", func() bool { ok, _ := m.Ready(); return ok })
	}
	eventually(t, "two voters and a learner", func() bool {
		voters, learners := first.Members()
		return len(voters) == 2 && len(learners) == 1
	})
	eventually(t, "b to be out", func() bool {
		if leader := metaLeader(t, metas); leader != first {
			_ = leader.TransferLeadership(ctx, "a")
			return false
		}
		return first.Remove(ctx, c.server("b", 2)) == nil
	})
	put(t, map[string]*Meta{"a": first}, "n", "alone")
}

// A log that ends before its snapshot has lost its end, votes and acknowledged entries
// with it, unless the snapshot came from the leader and a crash came between.
func TestMetaLogThatEndsBeforeItsSnapshot(t *testing.T) {
	virtual.Test(t, testMetaLogThatEndsBeforeItsSnapshot)
}

func testMetaLogThatEndsBeforeItsSnapshot(t *testing.T) {
	c := newCluster(t, 2, fewTrailingLogs)
	for _, name := range c.nodes {
		c.start(name)
	}
	m, err := c.host("a").OpenMeta(MetaConfig{Generation: 1, Bootstrap: []Server{c.server("a", 1)}})
	noError(t, err)
	for i := range 80 {
		put(t, map[string]*Meta{"a": m}, "n", fmt.Sprint(i))
	}
	trimNow(t, m.group)
	snapshot := m.state.Load()
	if m.log.Installed(snapshot.Index) {
		t.Error("a snapshot of its own passes for a received one")
	}
	learner, err := c.host("b").OpenMeta(MetaConfig{Generation: 2})
	noError(t, err)
	ctx, cancel := context.WithTimeout(t.Context(), timeout)
	defer cancel()
	eventually(t, "a learner", func() bool { return m.AddLearner(ctx, c.server("b", 2)) == nil })
	eventually(t, "the state on b", func() bool { return learner.State().GetNodes()["n"].GetZone() == "79" })
	if !learner.log.Installed(learner.floor()) {
		t.Error("a received snapshot has left no mark")
	}
	eventually(t, "its removal", func() bool { return m.Remove(ctx, c.server("b", 2)) == nil })
	noError(t, c.stop("a"))

	change := func(what func(*raftlog.Log)) {
		t.Helper()
		log := openTestLog(t, filepath.Join(c.dirs["a"], logDir))
		what(log.Log(m.key, 0))
		noError(t, log.Close())
	}
	change(func(l *raftlog.Log) { loseEnd(t, l, snapshot.Index) })
	var lost *LogCorruptionError
	if _, err := c.start("a").OpenMeta(MetaConfig{Generation: 1}); !errors.As(err, &lost) || !strings.Contains(err.Error(), "the end of the log is lost") {
		t.Errorf("a log without its end: %v", err)
	}
	noError(t, c.stop("a"))
	change(func(l *raftlog.Log) { l.Installing(snapshot.Index, 0) })
	m, err = c.start("a").OpenMeta(MetaConfig{Generation: 1})
	noError(t, err)
	put(t, map[string]*Meta{"a": m}, "n", "after")
	if got := m.State().GetNodes()["n"].GetZone(); got != "after" {
		t.Errorf("after an interrupted installation the state is %q", got)
	}
}

// The log is trimmed by its bytes long before it has too many entries, and a restart applies the
// remaining patches to the snapshot.
func TestMetaLogIsBoundedInBytes(t *testing.T) { virtual.Test(t, testMetaLogIsBoundedInBytes) }

func testMetaLogIsBoundedInBytes(t *testing.T) {
	c := newCluster(t, 1, nil)
	metas := startMeta(t, c)
	put(t, metas, "first", "z")
	m := metaLeader(t, metas)
	const entries = 2 * raftlog.MinTrailing
	for i := range entries {
		put(t, metas, "large", fmt.Sprint(i, strings.Repeat("z", int(m.timing.LogBytes/(entries-8)))))
	}
	eventually(t, "a log within its limit", func() bool {
		first, _ := m.log.Bounds()
		return first > 1 && m.log.Size() <= m.timing.LogBytes
	})
	put(t, metas, "last", "z")
	want := m.State()
	noError(t, c.stop(c.nodes[0]))
	m = metaLeader(t, startMeta(t, c))
	eventually(t, "the state after a restart", func() bool { return proto.Equal(m.State(), want) })
}
