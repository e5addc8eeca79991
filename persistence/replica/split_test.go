package replica

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"writ/base/fault"
	"writ/base/model"
	"writ/base/syncutil"
	"writ/persistence"
	"writ/persistence/replica/internal/raftlog"
	recordv1 "writ/proto/writ/record/v1"
	"writ/sharding"
	"writ/test/helpers/virtual"
)

// splitting is three nodes whose shard 0 splits into 1 and 2.
type splitting struct {
	*cluster
	order Split
	// stops has the fault point at which a node gets no further.
	stops   sync.Map
	stopped sync.Map
}

func newSplitting(tb testing.TB, change func(*Config)) *splitting {
	tb.Helper()
	s := &splitting{}
	s.cluster = newCluster(tb, 3, func(c *Config) {
		c.splitPoint = func(point fault.Name) error {
			if at, _ := s.stops.Load(c.Node); at != point {
				return nil
			}
			s.stopped.Store(c.Node, true)
			return fault.ErrInjected
		}
		if change != nil {
			change(c)
		}
	})
	s.order.Epoch = 1
	for i, r := range sharding.Split(2) {
		s.order.Children[i] = Child{Shard: uint32(1 + i), Range: r, Members: s.servers(2)}
	}
	s.startAll(1)
	return s
}

// tell gives nodes the order, as their reconcilers would.
func (s *splitting) tell(seal bool, nodes ...string) {
	s.t.Helper()
	s.order.Seal = seal
	for _, name := range nodes {
		noError(s.t, s.host(name).SetSplits([]Split{s.order}))
	}
}

func (s *splitting) await(phase SplitPhase, nodes ...string) {
	s.t.Helper()
	for _, name := range nodes {
		eventually(s.t, fmt.Sprintf("phase %q on %s", phase, name), func() bool { return s.host(name).Replica(0).SplitStatus().Phase == phase })
	}
}

func (s *splitting) split(nodes ...string) {
	s.t.Helper()
	s.tell(false, nodes...)
	s.await(SplitReady, nodes...)
	s.tell(true, nodes...)
	s.await(SplitCreated, nodes...)
}

// kill ends a node without a flush, and frees its directory.
func (s *splitting) kill(name string) { _ = s.sever(name).Kill() }

func (s *splitting) restart(nodes ...string) {
	s.t.Helper()
	for _, name := range nodes {
		s.stops.Delete(name)
		s.start(name)
		s.open(name, shardConfig(0, 1, nil))
	}
}

func (s *splitting) childConfig(i int) ShardConfig {
	return ShardConfig{Shard: s.order.Children[i].Shard, Range: s.order.Children[i].Range, Epoch: 1, Generation: 2}
}

// leaderOf is the leadership that takes an entity's records, if there is one.
func (s *splitting) leaderOf(id string) *Leadership {
	for _, shard := range []uint32{1 + sharding.Locate(2, refOf(id)), 0} {
		for _, name := range s.nodes {
			if h := s.host(name); h != nil && h.Replica(shard) != nil {
				if l := h.Replica(shard).Leadership(); l != nil {
					return l
				}
			}
		}
	}
	return nil
}

func keyed(id string) *recordv1.Record {
	r := commitOf(id, 0, strings.Repeat("x", 200))
	r.GetCommit().Key = &recordv1.Key{CommandType: "do", Key: []byte(id), AcceptedAt: 1, ExpiresAt: int64(24 * time.Hour)}
	r.GetCommit().Outcome = &recordv1.Outcome{Decision: recordv1.Outcome_EXECUTED, Version: 1}
	return r
}

// writers create one entity after another, and repeat each record until its outcome is known.
type writers struct {
	done, longest atomic.Int64
	stop          func()
}

func (s *splitting) startWriters(n int) *writers {
	w, all, stopping := &writers{}, &sync.WaitGroup{}, &atomic.Bool{}
	w.stop = func() { stopping.Store(true); all.Wait() }
	s.t.Cleanup(w.stop)
	for i := range n {
		all.Go(func() {
			for k := 0; !stopping.Load(); k++ {
				began := time.Now()
				if !s.create(fmt.Sprint("e", i, "-", k)) {
					return
				}
				w.done.Add(1)
				if took := int64(time.Since(began)); took > w.longest.Load() {
					w.longest.Store(took)
				}
				syncutil.Sleep(s.t.Context(), 2*time.Millisecond)
			}
		})
	}
	return w
}

func (s *splitting) create(id string) bool {
	for unknown := false; ; {
		if l := s.leaderOf(id); l != nil {
			err := propose(l, keyed(id))
			if taken := persistence.Refused(err) == "version"; err == nil || taken {
				if taken && !unknown {
					s.t.Errorf("a refused record of %s has taken effect", id)
				}
				return true
			}
			unknown = unknown || model.ReasonOf(err) == model.OutcomeUnknown
		}
		if !syncutil.Sleep(s.t.Context(), time.Millisecond) {
			return false
		}
	}
}

func (w *writers) await(tb testing.TB) {
	tb.Helper()
	goal := w.done.Load() + 30
	eventually(tb, "more writes", func() bool { return w.done.Load() >= goal })
}

// wantChildren checks that all nodes have equal, healthy children that hold so many entities.
func (s *splitting) wantChildren(entities int64) {
	s.t.Helper()
	var effects, keys uint64
	for _, child := range s.order.Children {
		for _, name := range s.nodes {
			eventually(s.t, fmt.Sprint("shard ", child.Shard, " on ", name), func() bool {
				ready, _ := s.host(name).Replica(child.Shard).Ready()
				return ready
			})
		}
		s.wantEqualHashes(child.Shard, "end")
		a, err := s.host("a").Replica(child.Shard).Store().Audit(s.t.Context())
		if err != nil || len(a.Findings)+len(a.Differences) > 0 {
			s.t.Fatalf("audit of shard %d: %+v, %v", child.Shard, a, err)
		}
		effects, keys = effects+a.Effects, keys+a.KeysLive
	}
	if effects != uint64(entities) || keys != effects {
		s.t.Errorf("%d effects and %d keys of %d acknowledged records", effects, keys, entities)
	}
}

func (s *splitting) wantNoHalves() {
	s.t.Helper()
	for _, name := range s.nodes {
		eventually(s.t, "no files of children on "+name, func() bool {
			files, err := os.ReadDir(s.host(name).shardDir())
			return err == nil && !slices.ContainsFunc(files, func(f os.DirEntry) bool { return strings.HasPrefix(f.Name(), "half") })
		})
	}
}

func TestSplitUnderWrites(t *testing.T) { virtual.Test(t, testSplitUnderWrites) }

func testSplitUnderWrites(t *testing.T) {
	var children, held atomic.Int64
	s := newSplitting(t, func(c *Config) {
		c.OnChild = func(ShardConfig) { children.Add(1) }
		c.BeforeSeal = func(context.Context, uint32) func() {
			held.Add(1)
			return func() { held.Add(100) }
		}
	})
	w := s.startWriters(4)
	w.await(t)
	s.split(s.nodes...)
	w.await(t)
	w.stop()
	s.wantChildren(w.done.Load())
	s.wantNoHalves()
	if n := held.Load(); children.Load() != 6 || n == 0 || n%101 != 0 {
		t.Errorf("told of %d children; holds and releases: %d", children.Load(), n)
	}

	// A backup reads the parent's log up to the seal from any replica, and delays its end.
	h := s.host("a")
	parent := h.Replica(0)
	seal, path := parent.Store().Seal().GetIndex(), parent.path()
	parent.KeepLog("backup", seal, time.Hour)
	if gone, err := h.Retire(0); gone || err != nil {
		t.Fatalf("retired while a backup keeps the log: %t, %v", gone, err)
	}
	if entries, err := parent.Entries(seal, seal, 1); err != nil || len(entries) != 1 || parent.Leadership() != nil {
		t.Errorf("entries %v, %v; leadership %v", entries, err, parent.Leadership())
	}
	parent.KeepLog("backup", seal+1, time.Hour)
	gone, err := h.Retire(0)
	if _, left := os.Stat(path); !gone || err != nil || left == nil || !slices.Equal(h.Held(), []uint32{1, 2}) {
		t.Errorf("retired: %t, %v; file: %v; held: %v", gone, err, left, h.Held())
	}

	// A restart does not end the delay, although nothing else opens the parent again.
	s.host("c").Replica(0).KeepLog("backup", seal, time.Hour)
	_ = s.sever("c").Close(t.Context()) // its replicas report that they were cut off
	h = s.start("c")
	if gone, err := h.Retire(0); gone || err != nil {
		t.Fatalf("retired after a restart: %t, %v", gone, err)
	}
	eventually(t, "the seal in the reopened parent", func() bool {
		entries, _ := h.Replica(0).Entries(seal, seal, 1)
		return len(entries) == 1
	})

	// A backup that is stuck does not keep it for good.
	h = s.host("b")
	parent = h.Replica(0)
	parent.KeepLog("backup", seal, time.Hour)
	parent.splitter.retiring = time.Now().Add(-maxRetireDelay)
	if gone, err := h.Retire(0); !gone || err != nil {
		t.Errorf("retired after the longest delay: %t, %v", gone, err)
	}
}

func TestBarrierBehindTheSeal(t *testing.T) { virtual.Test(t, testBarrierBehindTheSeal) }

func testBarrierBehindTheSeal(t *testing.T) {
	s := newSplitting(t, nil)
	_, l := s.leadership(0, 0)
	results := make(chan error, 3)
	done := func(err error) { results <- err }
	// The delay keeps the seal in the queue, so that all three share an entry.
	l.ProposeWithin(time.Hour, &recordv1.Record{Body: &recordv1.Record_Seal{Seal: persistence.SealOf(s.order.children())}}, done)
	l.ProposeWithin(time.Hour, commitOf("a", 0, "v"), done)
	l.Barrier(done)
	if err := <-results; err != nil {
		t.Fatal("the seal has failed: " + err.Error())
	}
	for i, err := range []error{<-results, <-results, barrier(l), propose(l, commitOf("a", 0, "v"))} {
		if persistence.Refused(err) != "sealed" {
			t.Errorf("call %d behind the seal: %v", i, err)
		}
	}
	s.await(SplitCreated, s.nodes...) // although nobody has prepared halves
	s.wantChildren(0)
}

func TestSplitWaitsForSpaceAndIsCancelled(t *testing.T) {
	virtual.Test(t, testSplitWaitsForSpaceAndIsCancelled)
}

func testSplitWaitsForSpaceAndIsCancelled(t *testing.T) {
	var full atomic.Bool
	s := newSplitting(t, func(c *Config) {
		c.CheckSpace = func(int64) error {
			if full.Load() {
				return errors.New("disk full")
			}
			return nil
		}
	})
	s.write(0, "a", 0, "v")
	full.Store(true)
	s.tell(false, s.nodes...)
	eventually(t, "the problem", func() bool { return strings.Contains(s.host("a").Replica(0).SplitStatus().Problem, "disk full") })
	full.Store(false)
	s.await(SplitReady, s.nodes...)
	for _, name := range s.nodes {
		noError(t, s.host(name).SetSplits(nil))
	}
	s.await(NotSplitting, s.nodes...)
	s.wantNoHalves()
	s.write(0, "a", 1, "w")
	if err := s.host("a").SetSplits([]Split{{Epoch: 1, Seal: true}}); err == nil {
		t.Error("a split into children without members was accepted")
	}
	s.split(s.nodes...)
}

// Nodes are killed at each stage of a split, under writes. Without WRIT_LONG, each stage is tried
// with all three nodes, which leaves nobody to copy from.
func TestSplitSurvivesCrashes(t *testing.T) {
	t.Parallel()
	victims := []string{"all"}
	if os.Getenv("WRIT_LONG") != "" {
		victims = append(victims, "leader", "follower")
	}
	for _, point := range []fault.Name{fault.BeforeSeal, fault.AfterSeal, fault.ChildSeeded, fault.ChildRenamed, fault.BetweenChildren} {
		for _, who := range victims {
			virtual.Run(t, fmt.Sprint(point, "/", who), func(t *testing.T) {
				crashAt(t, point, who)
			})
		}
	}
}

func crashAt(t *testing.T, point fault.Name, who string) {
	t.Helper()
	s := newSplitting(t, nil)
	w := s.startWriters(2)
	w.await(t)
	s.tell(false, s.nodes...)
	s.await(SplitReady, s.nodes...)
	leader, _ := s.leadership(0, 0)
	follower := s.nodes[(slices.Index(s.nodes, leader)+1)%3]
	victims := map[string][]string{"all": s.nodes, "leader": {leader}, "follower": {follower}}[who]
	for _, name := range victims {
		s.stops.Store(name, point)
	}
	s.tell(true, s.nodes...)
	for _, name := range victims {
		eventually(t, string(point)+" on "+name, func() bool {
			_, stopped := s.stopped.Load(name)
			// Only a leader gets to the point before the seal.
			return stopped || point == fault.BeforeSeal && s.host(name).Replica(0).Leadership() == nil
		})
	}
	for _, name := range victims {
		s.kill(name)
	}
	if who != "all" {
		w.await(t)
	}
	s.restart(victims...)
	s.tell(true, victims...)
	s.await(SplitCreated, s.nodes...)
	w.await(t)
	w.stop()
	s.wantChildren(w.done.Load())
	s.wantNoHalves()
}

// A follower that has missed the seal, and the log before it, gets a sealed snapshot.
func TestSealArrivesInASnapshot(t *testing.T) { virtual.Test(t, testSealArrivesInASnapshot) }

func testSealArrivesInASnapshot(t *testing.T) {
	s := newSplitting(t, nil)
	s.moveTo("a")
	s.kill("c")
	w := s.startWriters(2)
	w.await(t)
	s.split("a", "b")
	w.stop()
	for _, name := range []string{"a", "b"} {
		r := s.host(name).Replica(0)
		if !r.dropBefore(r.ctx, r.Store().Seal().GetIndex(), timeout) {
			t.Fatal("the log was not trimmed")
		}
	}
	s.restart("c")
	s.await(SplitCreated, "c")
	s.wantChildren(w.done.Load())
}

// A node that is away until the finish drops the parent unopened, and gets the children from their
// leaders. That holds even if it has seeded a log.
func TestNodeMissesASplit(t *testing.T) { virtual.Test(t, testNodeMissesASplit) }

func testNodeMissesASplit(t *testing.T) {
	s := newSplitting(t, nil)
	w := s.startWriters(2)
	w.await(t)
	s.stops.Store("c", fault.ChildSeeded)
	s.tell(true, s.nodes...)
	s.await(SplitCreated, "a", "b")
	eventually(t, "a seeded log", func() bool { _, ok := s.stopped.Load("c"); return ok })
	s.kill("c")
	w.await(t)
	w.stop()
	h := s.start("c")
	if gone, err := h.Retire(0); !gone || err != nil || h.hasFile(raftlog.Key{Shard: 0, Epoch: 1, Generation: 1}) {
		t.Fatalf("retired: %t, %v", gone, err)
	}
	s.open("c", s.childConfig(0))
	s.open("c", s.childConfig(1))
	s.wantChildren(w.done.Load())
}

// A sealed parent does not bring back a child that has lost its file after voting, or was dropped.
func TestChildIsBornOnce(t *testing.T) { virtual.Test(t, testChildIsBornOnce) }

func testChildIsBornOnce(t *testing.T) {
	s := newSplitting(t, nil)
	s.split(s.nodes...)
	s.wantChildren(0)
	h := s.host("c")
	lost := h.Replica(1).path()
	noError(t, errors.Join(h.Drop(2), s.stop("c"), os.Remove(lost)))
	s.restart("c")
	s.await(SplitCreated, "c")
	h = s.host("c")
	if h.Replica(1).Status().State != Quarantined || h.Replica(2) != nil {
		t.Errorf("the child without a file: %+v; the dropped one: %v", h.Replica(1).Status(), h.Replica(2))
	}
	// A second birth can end in quarantine too, if the log happens to contradict the new file.
	if _, err := os.Stat(lost); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("the child has got a file again: %v", err)
	}
}

// BenchmarkSplitPause reports the longest wait of a write around the seal, as the median and the
// maximum over b.N splits.
func BenchmarkSplitPause(b *testing.B) {
	var pauses []time.Duration
	for b.Loop() {
		s := newSplitting(b, nil)
		w := s.startWriters(16)
		eventually(b, "a filled shard", func() bool { return w.done.Load() > 2000 })
		s.tell(false, s.nodes...)
		s.await(SplitReady, s.nodes...)
		w.longest.Store(0)
		s.split(s.nodes...)
		w.await(b)
		w.stop()
		pauses = append(pauses, time.Duration(w.longest.Load()))
		s.close()
	}
	slices.Sort(pauses)
	b.ReportMetric(pauses[len(pauses)/2].Seconds()*1000, "median-ms")
	b.ReportMetric(pauses[len(pauses)-1].Seconds()*1000, "max-ms")
}

func TestChildIsNotOverdueForItsScrub(t *testing.T) {
	virtual.Test(t, testChildIsNotOverdueForItsScrub)
}

func testChildIsNotOverdueForItsScrub(t *testing.T) {
	s := newSplitting(t, nil)
	s.split(s.nodes...)
	if s.host(s.nodes[0]).Replica(1).Checked().IsZero() {
		t.Error("the child's file counts as never verified")
	}
}
