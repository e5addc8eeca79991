package replica

import (
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"writ/base/format"
	"writ/test/helpers/virtual"
)

// What is promised and not written yet counts, and nothing else.
func TestDiskSpaceIsReservedOnce(t *testing.T) {
	t.Parallel()
	free := int64(100)
	r := &diskSpace{ask: func(bytes int64) error {
		if bytes > free {
			return errors.New("full")
		}
		return nil
	}}
	promise := func(bytes int64) *reservation {
		t.Helper()
		p, err := r.reserve(bytes)
		noError(t, err)
		return p
	}
	first := promise(60)
	if _, err := r.reserve(50); err == nil || err.Error() != "not enough disk space for a shard file: full" {
		t.Errorf("the same room was promised twice: %v", err)
	}
	second := promise(40)
	noError(t, first.progress(50))
	second.end()
	second.end()
	if r.reserved != 10 {
		t.Errorf("%d bytes are promised, want 10", r.reserved)
	}
	first.end()
	if r.reserved != 0 {
		t.Errorf("%d bytes stay promised", r.reserved)
	}
}

// Without room neither the leader copies its file nor the learner takes it, and nothing
// is left half-done. Both say why, and go on by themselves when room was made.
func TestFilesAreSentWhenThereIsSpace(t *testing.T) {
	virtual.Test(t, testFilesAreSentWhenThereIsSpace)
}

func testFilesAreSentWhenThereIsSpace(t *testing.T) {
	var full [2]atomic.Bool // of the leader and the learner
	var asked, attempts [2]atomic.Int64
	log := &told{}
	c := newCluster(t, 2, func(config *Config) {
		fewTrailingLogs(config)
		node := strings.Index("ab", config.Node)
		config.CheckSpace = func(bytes int64) error {
			asked[node].Store(bytes)
			if full[node].Load() {
				attempts[node].Add(1)
				return fmt.Errorf("%s is full", config.Node)
			}
			return nil
		}
	})
	c.logs = log
	for _, name := range c.nodes {
		c.start(name)
	}
	leader := c.open("a", shardConfig(0, 1, []Server{c.server("a", 1)}))
	for i := range 100 {
		c.write(0, fmt.Sprint("e", i), 0, noise(4<<10))
	}
	shorten(t, leader)
	full[0].Store(true)
	full[1].Store(true)
	learner := c.open("b", shardConfig(0, 2, nil))
	ctx := bounded(t)
	noError(t, leader.AddLearner(ctx, c.server("b", 2)))
	refused := func(node int) {
		t.Helper()
		eventually(t, "some attempts of "+c.nodes[node], func() bool { return attempts[node].Load() > 2 })
		if asked[node].Load() <= 0 {
			t.Errorf("%s asks for %d bytes", c.nodes[node], asked[node].Load())
		}
		if names := temporaryFiles(t, c.dirs[c.nodes[node]]); len(names) != 0 {
			t.Errorf("%s: left are %v", c.nodes[node], names)
		}
		const peer = "not enough disk space to transfer a shard file; retrying"
		if got := log.count(peer); got != node+1 {
			t.Errorf("it is said %d times that there is no room, want %d", got, node+1)
		}
		if log.count(c.nodes[node]+" is full") == 0 {
			t.Error("the log does not say why")
		}
	}
	refused(0)
	full[0].Store(false)
	eventually(t, "the reason to be shown", func() bool {
		ok, reason := learner.Ready()
		return !ok && strings.HasSuffix(reason, "; not enough disk space for a shard file: b is full")
	})
	refused(1)
	if err := learner.Upkeep(); err == nil || !strings.Contains(err.Error(), "b is full") {
		t.Errorf("the status would say %v", err)
	}
	full[1].Store(false)
	c.wantEverywhere(0, "e99", noise(4<<10))
	if learner.log.LastInstalled() == 0 {
		t.Error("the learner got the log, not the file")
	}
	if got := log.count("there is enough disk space for the shard file again"); got != 2 {
		t.Errorf("it is said %d times that there is room again, want twice", got)
	}
	eventually(t, "b to catch up", func() bool {
		_, reason := learner.Ready()
		return reason == "learner: it has caught up and has no vote yet"
	})
	for node, name := range c.nodes {
		h := c.host(name)
		h.diskSpace.mu.Lock()
		if h.diskSpace.reserved != 0 || asked[node].Load() < 64<<10 {
			t.Errorf("%s: asked for %d bytes, %d stay promised", name, asked[node].Load(), h.diskSpace.reserved)
		}
		h.diskSpace.mu.Unlock()
	}
}

func TestNoSpaceForACopyCostsNoFlush(t *testing.T) { virtual.Test(t, testNoSpaceForACopyCostsNoFlush) }

func testNoSpaceForACopyCostsNoFlush(t *testing.T) {
	c := newCluster(t, 1, func(config *Config) {
		config.Store.FlushInterval = time.Hour
		config.CheckSpace = func(int64) error { return errors.New("full") }
	})
	c.startAll(1)
	c.write(0, "e", 0, "x")
	r := c.host("a").Replica(0)
	if _, _, err := r.snapshotFiles.open(t.Context()); err == nil {
		t.Fatal("a copy without room")
	}
	if flushed, _ := r.store.FlushedIndex(); flushed >= r.store.Meta().GetIndex() {
		t.Errorf("the file was flushed up to %d for a copy that has no room", flushed)
	}
}

func temporaryFiles(t *testing.T, dataDir string) []string {
	t.Helper()
	return slices.DeleteFunc(filesIn(t, filepath.Join(dataDir, shardsDir)), func(name string) bool { return filepath.Ext(name) == ".db" })
}

func TestCompactionRunsOnANodeThatRefusesCommands(t *testing.T) {
	virtual.Test(t, testCompactionRunsOnANodeThatRefusesCommands)
}

func testCompactionRunsOnANodeThatRefusesCommands(t *testing.T) {
	var low atomic.Bool
	c := startCluster(t, 1, func(config *Config) {
		config.format = format.Max
		config.CheckSpace = func(int64) error { return errors.New("full") }
		config.LowOnSpace = low.Load
	})
	c.write(0, "e", 0, "x")
	r := c.host("a").Replica(0)
	if r.Compact(t.Context()) == nil {
		t.Error("a compaction has taken the minimum free space of a node that serves")
	}
	low.Store(true)
	noError(t, r.Compact(t.Context()))
}

func TestOnlyAnUnsealedSplitGivesUp(t *testing.T) { virtual.Test(t, testOnlyAnUnsealedSplitGivesUp) }

func testOnlyAnUnsealedSplitGivesUp(t *testing.T) {
	var full atomic.Bool
	s := newSplitting(t, func(config *Config) {
		config.CheckSpace = func(int64) error {
			if config.Node == "c" && full.Load() {
				return errors.New("full")
			}
			return nil
		}
	})
	s.moveTo("a")
	s.write(0, "e", 0, "x")
	s.tell(false, "c")
	s.await(SplitReady, "c")
	if names := temporaryFiles(t, s.dirs["c"]); len(names) != 2 {
		t.Fatalf("the children are not prepared beside their parent: %v", names)
	}
	full.Store(true)
	eventually(t, "the reason", func() bool { return strings.Contains(s.host("c").Replica(0).SplitStatus().Problem, "full") })
	s.wantNoHalves()
	s.split("a", "b")
	s.await(SplitCreated, "c")
}
