package replica

import (
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"writ/base/model"
	"writ/persistence/replica/internal/raftlog"
	"writ/test/helpers/virtual"
)

// shorten takes a snapshot on a replica and leaves only a few entries in its log.
func shorten(t *testing.T, r *Replica) {
	t.Helper()
	trimNow(t, r.group)
	if first, last := r.log.Bounds(); first < 2 {
		t.Fatalf("the log still runs from %d to %d", first, last)
	}
}

// trimNow trims a log and waits until that is written.
func trimNow(t *testing.T, g *group) {
	t.Helper()
	eventually(t, "a trimmed log", func() bool {
		g.trim(g.timing.TrailingLogs)
		first, _ := g.log.Bounds()
		return first >= g.log.FirstNeeded(g.timing.TrailingLogs, g.machine.floor(), 0)
	})
}

func fewTrailingLogs(c *Config) { c.Timing.TrailingLogs = raftlog.MinTrailing }

func TestLearnerGetsTheFileWhenTheLogIsTrimmed(t *testing.T) {
	virtual.Test(t, testLearnerGetsTheFileWhenTheLogIsTrimmed)
}

func testLearnerGetsTheFileWhenTheLogIsTrimmed(t *testing.T) {
	c := newCluster(t, 2, fewTrailingLogs)
	for _, name := range c.nodes {
		c.start(name)
	}
	leader := c.open("a", shardConfig(0, 1, []Server{c.server("a", 1)})) // the only voter, so it leads
	for i := range 100 {
		c.write(0, fmt.Sprintf("e%d", i), 0, fmt.Sprint(i))
	}
	shorten(t, leader)

	ctx := bounded(t)
	second := c.server("b", 5)
	learner := c.open("b", shardConfig(0, 5, nil))
	if ok, reason := learner.Ready(); ok {
		t.Errorf("ready before it was added: %s", reason)
	}
	if err := leader.Promote(ctx, second); err == nil {
		t.Error("a non-member was promoted")
	}
	add := func(leader *Replica) error { return leader.AddLearner(ctx, second) }
	c.onLeader("addition", add)
	c.wantEverywhere(0, "e99", "99")
	if learner.log.LastInstalled() == 0 {
		t.Error("the learner got the log, not the file")
	}
	c.write(0, "e100", 0, "100")
	c.wantEverywhere(0, "e100", "100")
	c.onLeader("adding it again", add)
	if err := leader.AddLearner(ctx, c.server("b", 6)); err == nil {
		t.Error("a second replica on the same node was taken in")
	}
	eventually(t, "the word that only the vote is missing", func() bool {
		ok, reason := learner.Ready()
		if ok {
			t.Error("a learner says that it is ready")
		}
		return ok || reason == "learner: it has caught up and has no vote yet"
	})
	for _, what := range []string{"promotion", "promoting it again"} {
		c.onLeader(what, func(leader *Replica) error { return leader.Promote(ctx, second) })
	}
	c.wantEqualHashes(0, "two")
	eventually(t, "readiness", func() bool { ok, _ := learner.Ready(); return ok })
	eventually(t, "its new standing", func() bool { s := learner.Status(); return len(s.Voters) == 2 && s.Generation == 5 })
	// With two voters there may be elections.
	eventually(t, "a follower to refuse a removal", func() bool {
		follower := learner
		if node, _ := c.leadership(0, 0); node == "b" {
			follower = leader
		}
		return model.ReasonOf(follower.Remove(ctx, c.server("nobody", 1))) == model.NotExecuted
	})

	// The received file is this replica's own across a restart.
	noError(t, c.stop("b"))
	c.start("b")
	c.open("b", shardConfig(0, 5, nil))
	c.write(0, "e101", 0, "101")
	c.wantEverywhere(0, "e101", "101")
	c.wantEqualHashes(0, "restarted")
	if names := temporaryFiles(t, c.dirs["b"]); len(names) != 0 {
		t.Errorf("temporary files are left: %v", names)
	}

	// A removed replica is dropped, and its generation does not come back.
	c.onLeader("removal", func(leader *Replica) error { return leader.Remove(ctx, second) })
	noError(t, c.host("b").Drop(0))
	if err := c.host("b").Open(shardConfig(0, 5, nil)); !errors.Is(err, ErrDropped) || c.host("b").Replica(0) != nil {
		t.Errorf("a dropped generation: %v", err)
	}
}

func TestCopiesOfTheFileAreSharedAndKeepTheLog(t *testing.T) {
	virtual.Test(t, testCopiesOfTheFileAreSharedAndKeepTheLog)
}

func testCopiesOfTheFileAreSharedAndKeepTheLog(t *testing.T) {
	c := startCluster(t, 1, fewTrailingLogs)
	c.write(0, "e", 0, "x")
	r := c.host("a").Replica(0)
	s := r.snapshotFiles
	meta, first, err := s.open(t.Context())
	noError(t, err)
	more := func(name string) {
		for i := range 100 {
			c.write(0, fmt.Sprintf("%s%d", name, i), 0, "x")
		}
	}
	more("first")
	again, second, err := s.open(t.Context())
	noError(t, err)
	if again.Index != meta.Index || len(temporaryFiles(t, c.dirs["a"])) != 1 {
		t.Errorf("a second copy was made at once: index %d and %d", meta.Index, again.Index)
	}
	shorten := func() (first uint64) {
		flush(t, r)
		trimNow(t, r.group)
		first, _ = r.log.Bounds()
		return first
	}
	if got := shorten(); got > meta.Index {
		t.Errorf("the log begins at %d, behind the copy at %d", got, meta.Index)
	}
	s.age()
	later, third, err := s.open(t.Context())
	noError(t, err)
	if later.Index <= meta.Index || len(temporaryFiles(t, c.dirs["a"])) != 2 {
		t.Errorf("an old copy was given out: index %d", later.Index)
	}
	more("second")
	if got := shorten(); got > meta.Index {
		t.Errorf("the log begins at %d, though the copy at %d is still read", got, meta.Index)
	}
	noError(t, errors.Join(first.Close(), second.Close()))
	r.log.DropReleasedPins() // as if pinAfter had passed
	for _, source := range []io.Closer{third, third} {
		if err := source.Close(); err != nil {
			t.Error(err)
		}
	}
	if names := temporaryFiles(t, c.dirs["a"]); len(names) != 1 {
		t.Errorf("copies left: %v", names)
	}
	more("third")
	if got := shorten(); got <= meta.Index || got > later.Index {
		t.Errorf("the log begins at %d, want the index of the last copy, %d", got, later.Index)
	}
	s.age()
	s.sweep()
	if names := temporaryFiles(t, c.dirs["a"]); len(names) != 0 {
		t.Errorf("copies left: %v", names)
	}
	// The reader of an older copy may be the last one, when the latest is gone.
	_, slow, err := s.open(t.Context())
	noError(t, err)
	s.age()
	_, quick, err := s.open(t.Context())
	noError(t, err)
	if err := quick.Close(); err != nil {
		t.Error(err)
	}
	s.age()
	s.sweep()
	if err := slow.Close(); err != nil {
		t.Error(err)
	}
	if names := temporaryFiles(t, c.dirs["a"]); len(names) != 0 {
		t.Errorf("copies left: %v", names)
	}
}

func filesIn(t *testing.T, dir string) (names []string) {
	t.Helper()
	found, err := os.ReadDir(dir)
	noError(t, err)
	for _, f := range found {
		names = append(names, f.Name())
	}
	return names
}

func TestMessagesForAnOlderGenerationAreRefused(t *testing.T) {
	virtual.Test(t, testMessagesForAnOlderGenerationAreRefused)
}

func testMessagesForAnOlderGenerationAreRefused(t *testing.T) {
	c := startCluster(t, 3, nil)
	c.write(0, "e", 0, "x")
	c.wantEverywhere(0, "e", "x")
	// The disk of one follower is replaced by a new replica: the group's leader
	// still believes in the old one.
	node, _ := c.leadership(0, 0)
	victim := "a"
	if node == "a" {
		victim = "b"
	}
	noError(t, c.host(victim).Drop(0))
	fresh := c.open(victim, shardConfig(0, 2, nil))
	c.write(0, "e", 1, "y") // the other two are enough
	ctx := bounded(t)
	other := c.host(strings.Trim("abc", node+victim)).Replica(0)
	heard := other.view().Contacts
	eventually(t, "some more heartbeats", func() bool { return other.view().Contacts > heard+3 || other.view().Leads })
	if _, last := fresh.log.Bounds(); last != 0 || fresh.view().Term != 0 {
		t.Errorf("the new replica took entries meant for the old one: up to %d", last)
	}
	c.onLeader("removal of the old replica", func(r *Replica) error { return r.Remove(ctx, c.server(victim, 1)) })
	c.onLeader("the new learner", func(r *Replica) error { return r.AddLearner(ctx, c.server(victim, 2)) })
	c.onLeader("its promotion", func(r *Replica) error { return r.Promote(ctx, c.server(victim, 2)) })
	c.wantEverywhere(0, "e", "y")
	c.wantEqualHashes(0, "replaced")
}

func TestCrashWhileASnapshotIsSwappedIn(t *testing.T) {
	virtual.Test(t, testCrashWhileASnapshotIsSwappedIn)
}

func testCrashWhileASnapshotIsSwappedIn(t *testing.T) {
	c := startCluster(t, 2, nil)
	for i := range 10 {
		c.write(0, fmt.Sprintf("e%d", i), 0, fmt.Sprint(i))
	}
	c.wantEverywhere(0, "e9", "9")
	node, _ := c.leadership(0, 0)
	follower := "a"
	if node == "a" {
		follower = "b"
	}
	r := c.host(follower).Replica(0)
	ctx := bounded(t)
	noError(t, r.store.WaitFlushed(ctx, r.store.Meta().GetIndex()))
	index, _ := r.store.FlushedIndex()
	noError(t, c.stop(follower))
	// The file has been swapped in, the log has not been emptied yet: it ends
	// before the file.
	h := c.start(follower)
	l := h.log.Log(r.key, 0)
	loseEnd(t, l, 4)
	if r := c.open(follower, shardConfig(0, 1, c.servers(1))); r.Status().State != Quarantined {
		t.Fatalf("a log that ends before its file stands as %s", r.Status().State)
	}
	noError(t, c.stop(follower))
	log := openTestLog(t, filepath.Join(c.dirs[follower], logDir))
	log.Log(r.key, 0).Installing(index, 0)
	noError(t, log.Close())
	c.start(follower)
	c.open(follower, shardConfig(0, 1, c.servers(1)))
	c.write(0, "e10", 0, "10")
	c.wantEverywhere(0, "e10", "10")
	c.wantEqualHashes(0, "installed")
}

// A file that was swapped in stays as good as it is, with no log behind it, when a
// second one does not get to take its place.
func TestCrashBeforeASecondSnapshotIsSwappedIn(t *testing.T) {
	virtual.Test(t, testCrashBeforeASecondSnapshotIsSwappedIn)
}

func testCrashBeforeASecondSnapshotIsSwappedIn(t *testing.T) {
	c := startCluster(t, 2, nil)
	c.write(0, "e", 0, "x")
	c.wantEverywhere(0, "e", "x")
	leader, _ := c.leadership(0, 0)
	follower := "a"
	if leader == "a" {
		follower = "b"
	}
	r := c.host(follower).Replica(0)
	noError(t, errors.Join(c.stop(leader), c.stop(follower)))
	log := openTestLog(t, filepath.Join(c.dirs[follower], logDir))
	l := log.Log(r.key, 0)
	index, _ := r.store.FlushedIndex()
	l.Reset(index)
	noError(t, log.Close())
	for attempt := range uint64(3) {
		c.start(follower)
		r = c.open(follower, shardConfig(0, 1, c.servers(1)))
		if s := r.Status(); s.State != Serving {
			t.Fatalf("after %d attempts the replica stands as %s (%s)", attempt, s.State, s.Reason)
		}
		gone := &received{path: filepath.Join(t.TempDir(), "gone"), Index: index + 10 + attempt}
		if err := r.swapIn(gone); err == nil {
			t.Fatal("a file that is not there was swapped in")
		}
		noError(t, c.stop(follower))
	}
	c.startAll(1)
	c.write(0, "e", 1, "y")
	c.wantEverywhere(0, "e", "y")
	c.wantEqualHashes(0, "interrupted")
}

// age makes the latest copy too old, unless a slow machine has let it be swept already.
func (c *snapshotFiles) age() {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.latest != nil {
		c.latest.made = c.latest.made.Add(-2 * copyLife)
	}
}
