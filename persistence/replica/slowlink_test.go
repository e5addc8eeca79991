package replica

import (
	"errors"
	"fmt"
	"math"
	"sync/atomic"
	"testing"
	"time"

	"writ/persistence/replica/internal/raftlog"
	"writ/test/helpers/virtual"
)

// leaderWithShortLog makes a the only voter of a shard whose first entries are trimmed.
func leaderWithShortLog(t *testing.T, c *cluster) *Replica {
	t.Helper()
	for _, name := range c.nodes {
		c.start(name)
	}
	leader := c.open("a", shardConfig(0, 1, []Server{c.server("a", 1)}))
	for i := range 100 {
		c.write(0, fmt.Sprint("early", i), 0, noise(4<<10))
	}
	shorten(t, leader)
	return leader
}

func addLearner(t *testing.T, c *cluster, leader *Replica) *Replica {
	t.Helper()
	learner := c.open("b", shardConfig(0, 2, nil))
	noError(t, leader.AddLearner(t.Context(), c.server("b", 2)))
	return learner
}

func awaitShut(t *testing.T, h *throttle) {
	t.Helper()
	select {
	case <-h.shut:
	case <-time.After(timeout):
		t.Fatal("the link has not carried its bytes")
	}
}

// Replaying what was written during a transfer takes longer than the copy keeps the log.
func TestFollowerOnASlowLinkNeedsOneSnapshot(t *testing.T) {
	virtual.Test(t, testFollowerOnASlowLinkNeedsOneSnapshot)
}

func testFollowerOnASlowLinkNeedsOneSnapshot(t *testing.T) {
	inSnapshot, inReplay := newThrottle(100<<10), newThrottle(math.MaxInt32)
	c := newCluster(t, 2, func(config *Config) {
		fewTrailingLogs(config)
		config.Timing.RPC = timeout
		if config.Node == "b" {
			config.Listener = throttledListener{throttledListener{config.Listener, inSnapshot}, inReplay}
		}
	})
	log := &told{}
	c.logs = log
	leader := leaderWithShortLog(t, c)
	learner := addLearner(t, c, leader)
	awaitShut(t, inSnapshot)
	for i := range 300 {
		c.write(0, fmt.Sprint("late", i), 0, noise(32<<10))
	}
	inReplay.mu.Lock()
	inReplay.left = int(learner.receiving.Load().size) + messageAndAHalf
	inReplay.mu.Unlock()
	inSnapshot.release()
	awaitShut(t, inReplay)
	eventually(t, "the replay to begin", func() bool {
		rec, err := learner.Store().Entity(refOf("late0"))
		return err == nil && rec != nil
	})
	eventually(t, "the end of the transfer", func() bool {
		leader.snapshotFiles.mu.Lock()
		defer leader.snapshotFiles.mu.Unlock()
		return leader.snapshotFiles.latest == nil || leader.snapshotFiles.latest.readers == 0
	})

	leader.log.DropReleasedPins() // as if pinAfter had passed
	before, _ := leader.log.Bounds()
	eventually(t, "a trim", func() bool {
		leader.trim(raftlog.MinTrailing)
		first, _ := leader.log.Bounds()
		return first > before
	})
	inReplay.release()
	for _, id := range []string{"caught up", "and logged"} { // the second follows any installation
		c.write(0, id, 0, "x")
		c.wantEverywhere(0, id, "x")
	}
	if n := log.count("snapshot installed"); n != 1 {
		t.Errorf("the follower has installed %d snapshots, want 1", n)
	}
	trimNow(t, leader.group) // the log is not kept any longer
}

// A follower applies a backlog faster than it flushes.
func TestReplayWaitsForItsFlush(t *testing.T) { virtual.Test(t, testReplayWaitsForItsFlush) }

func testReplayWaitsForItsFlush(t *testing.T) {
	c := newCluster(t, 2, func(config *Config) {
		if config.Node == "b" {
			config.UnflushedMax, config.Store.FlushInterval = 1<<20, time.Hour
		}
	})
	for _, name := range c.nodes {
		c.start(name)
	}
	leader := c.open("a", shardConfig(0, 1, []Server{c.server("a", 1)}))
	for i := range 40 {
		c.write(0, fmt.Sprint("e", i), 0, noise(100<<10))
	}
	learner := addLearner(t, c, leader)
	eventually(t, "the replay", func() bool {
		s := learner.Status()
		if s.State == Failed {
			t.Fatalf("the follower has failed: %s", s.Reason)
		}
		return s.AppliedIndex >= leader.Status().AppliedIndex
	})
}

func TestFollowerWithoutSpaceCostsOneCopy(t *testing.T) {
	virtual.Test(t, testFollowerWithoutSpaceCostsOneCopy)
}

func testFollowerWithoutSpaceCostsOneCopy(t *testing.T) {
	var full atomic.Bool
	var refusals atomic.Int64
	c := newCluster(t, 2, func(config *Config) {
		fewTrailingLogs(config)
		if config.Node == "b" {
			config.CheckSpace = func(int64) error {
				if full.Load() {
					refusals.Add(1)
					return errors.New("full")
				}
				return nil
			}
		}
	})
	leader := leaderWithShortLog(t, c)
	full.Store(true)
	addLearner(t, c, leader)
	eventually(t, "a refusal", func() bool { return refusals.Load() > 0 })
	leader.snapshotFiles.mu.Lock()
	first, seen := leader.snapshotFiles.latest, refusals.Load()
	first.made = time.Now().Add(-copyLife) // too old to be sent again
	leader.snapshotFiles.mu.Unlock()
	eventually(t, "two more refusals", func() bool { return refusals.Load() >= seen+2 })
	leader.snapshotFiles.mu.Lock()
	again := leader.snapshotFiles.latest != nil && leader.snapshotFiles.latest != first
	leader.snapshotFiles.mu.Unlock()
	if again {
		t.Error("the file was copied again for a follower that has no space for it")
	}
	full.Store(false)
	c.wantEverywhere(0, "early99", noise(4<<10))
}
