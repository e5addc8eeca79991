package replica

import (
	"errors"
	"log/slog"
	"reflect"
	"sync/atomic"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"
	"github.com/hashicorp/raft"
)

// What raft and pebble do, or leave undone, if they are left to themselves.

func TestMetaLeaderThatHandsOverForEverMakesWay(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 3, func(config *Config) { config.Timing.RPC = 2 * config.Timing.Heartbeat })
	metas := startMeta(t, c)
	put(t, metas, "n", "before")
	stuck := metas["a"]
	if stuck.IsLeader() {
		stuck = metas["b"]
	}
	// Raft gets there by a race, about once in ten hand-overs to a frozen voter.
	flag := reflect.ValueOf(stuck.raft).Elem().FieldByName("leaderState").FieldByName("leadershipTransferInProgress")
	atomic.StoreInt32((*int32)(flag.Addr().UnsafePointer()), 1)
	eventually(t, "the leader that takes nothing to fail", func() bool {
		_ = metaLeader(t, metas).TransferLeadership(t.Context(), stuck.self.Node)
		return stuck.failure.Load() != nil
	})
	put(t, metas, "n", "after")
	if err := stuck.AwaitStuck(t.Context()); !errors.Is(err, errHandOver) {
		t.Errorf("its node is told %v", err)
	}
	if err := c.stop(stuck.self.Node); err != nil {
		t.Fatal(err)
	}
	again, err := c.start(stuck.self.Node).OpenMeta(MetaConfig{Generation: 1})
	if err != nil {
		t.Fatal(err)
	}
	eventually(t, "it to follow again", func() bool { return again.State().GetNodes()["n"].GetZone() == "after" })
}

func TestNoRoomForACopyCostsNoFlush(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 1, func(config *Config) {
		config.Store.FlushInterval = time.Hour
		config.Room = func(int64) error { return errors.New("full") }
	})
	c.startAll(1)
	c.write(0, "e", 0, "x")
	r := c.host("a").Replica(0)
	if _, _, err := r.snaps.copies.open(); err == nil {
		t.Fatal("a copy without room")
	}
	if flushed, _ := r.store.FlushedIndex(); flushed >= r.store.Meta().GetIndex() {
		t.Errorf("the file was flushed up to %d for a copy that has no room", flushed)
	}
}

func TestSlowDiskUnderTheLogIsWarnedOf(t *testing.T) {
	t.Parallel()
	var slow atomic.Bool
	answers, said := make(chan struct{}), &told{}
	fs := errorfs.Wrap(vfs.Default, errorfs.InjectorFunc(func(op errorfs.Op) error {
		if slow.Load() && op.Kind == errorfs.OpFileSyncData {
			<-answers
		}
		return nil
	}))
	log, err := openNodeLog(t.TempDir(), fs, slog.New(slog.NewTextHandler(said, nil)))
	if err != nil {
		t.Fatal(err)
	}
	slow.Store(true)
	written := make(chan error)
	go func() { written <- log.db.Set([]byte("k"), nil, nil) }()
	defer func() {
		close(answers)
		if err := errors.Join(<-written, log.close()); err != nil {
			t.Error(err)
		}
	}()
	eventually(t, "a warning", func() bool { return said.count("slow disk") > 0 })
}

// Each failed call that raft hears of doubles the time for which a follower is left alone
// after its return. It must hear of none once heartbeats fail.
func TestCallToAnAbsentFollowerWaitsForItsReturn(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 2, nil)
	c.start("a")
	leader, b := c.open("a", shardConfig(0, 1, []Server{c.server("a", 1)})), c.server("b", 2)
	c.write(0, "e", 0, "x")
	missed := make(chan raft.Observation)
	leader.raft.RegisterObserver(raft.NewObserver(missed, false, func(o *raft.Observation) bool {
		_, failed := o.Data.(raft.FailedHeartbeatObservation)
		return failed
	}))
	if err := leader.AddLearner(t.Context(), b); err != nil {
		t.Fatal(err)
	}
	result := make(chan error, 1)
	call := func() {
		<-missed
		go func() {
			result <- leader.trans.AppendEntries(b.id(), b.address(), &raft.AppendEntriesRequest{
				RPCHeader: raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax, ID: []byte(leader.self.id()), Addr: []byte(leader.self.id())},
				Term:      leader.raft.CurrentTerm(), PrevLogEntry: 1, PrevLogTerm: 1,
			}, &raft.AppendEntriesResponse{})
		}()
		<-missed
	}
	call()
	c.start("b")
	c.open("b", shardConfig(0, 2, nil))
	if err := <-result; err != nil {
		t.Fatalf("raft hears of a failure: %v", err)
	}
	c.wantEverywhere(0, "e", "x")

	c.sever("b")
	call()
	_ = leader.TransferLeadership(t.Context(), "") // it would wait for the call, and block all entries
	if err := <-result; err == nil {
		t.Error("a follower that is gone has answered")
	}
}
