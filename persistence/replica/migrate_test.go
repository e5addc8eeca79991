package replica

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"math"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"writ/base/format"
	"writ/base/format/former"
	"writ/base/system"
	"writ/persistence"
	"writ/persistence/persistencetest"
	"writ/test/helpers/virtual"
)

// A node checks the space for all files first, locks the older version out before it replaces one, and continues after an
// interruption. A damaged file costs only its own replica.
func TestHostMigratesOldFiles(t *testing.T) { virtual.Test(t, testHostMigratesOldFiles) }

func testHostMigratesOldFiles(t *testing.T) {
	const shards = 3
	c := newCluster(t, 1, nil)
	c.startAll(shards)
	var paths []string
	for shard := range uint32(shards) {
		c.write(shard, "e", 0, fmt.Sprint("value of ", shard))
		paths = append(paths, c.host("a").Replica(shard).path())
	}
	noError(t, c.stop("a"))
	for _, path := range paths {
		noError(t, persistencetest.Downgrade(path))
	}
	refused := func(want string, old int, change func(*Config)) {
		t.Helper()
		config := c.config("a")
		change(&config)
		_, err := NewHost(config)
		noError(t, config.Listener.Close())
		left := slices.DeleteFunc(slices.Clone(paths), func(path string) bool { return !persistence.NeedsMigration(path) })
		if err == nil || !strings.Contains(err.Error(), want) || len(left) != old || len(temporaryFiles(t, config.Dir)) > 0 {
			t.Fatalf("the start has returned %v, and left the old files %v; want %q and %d", err, left, want, old)
		}
	}

	free, _, err := system.Space(c.dirs["a"])
	noError(t, err)
	size := persistence.FileSize(paths[2])
	if system.MapExtendsFile { // its files are not sparse
		t.Log("the check of the free space is left out")
	} else {
		noError(t, os.Truncate(paths[2], int64(free)))
		refused("migration has not begun: it needs", shards, func(config *Config) {
			config.LockOutOlder = func() error { return errors.New("locked out too early") }
		})
		noError(t, os.Truncate(paths[2], size))
	}
	refused("no lock", shards, func(config *Config) { config.LockOutOlder = func() error { return errors.New("no lock") } })
	refused("file 2 of 3: 0% read", shards-1, func(config *Config) {
		config.Migrating = func(progress string) error {
			if strings.Contains(progress, "file 2") {
				return errors.New(progress)
			}
			return nil
		}
	})

	damaged := uint32(slices.IndexFunc(paths, persistence.NeedsMigration))
	content, err := os.ReadFile(paths[damaged])
	noError(t, err)
	noError(t, os.WriteFile(paths[damaged], []byte(strings.ReplaceAll(string(content), "value of", "VALUE OF")), 0o600))
	c.start("a")
	for shard := range uint32(shards) {
		if persistence.NeedsMigration(paths[shard]) != (shard == damaged) {
			t.Errorf("shard %d was damaged, and shard %d is not as it should be", damaged, shard)
		}
		if s := c.open("a", shardConfig(shard, 1, nil)).Status(); shard != damaged {
			c.wantEverywhere(shard, "e", fmt.Sprint("value of ", shard))
		} else if s.State != Quarantined || !strings.Contains(s.Reason, "checksum") {
			t.Errorf("the damaged replica is %s: %s", s.State, s.Reason)
		}
	}
}

// A snapshot with an old layout is migrated while it is installed, so it is refused unless there is space for that too.
func TestOldSnapshotNeedsSpace(t *testing.T) { virtual.Test(t, testOldSnapshotNeedsSpace) }

func testOldSnapshotNeedsSpace(t *testing.T) {
	var free atomic.Int64
	free.Store(math.MaxInt64)
	c := startCluster(t, 1, func(config *Config) {
		patientDials(config)
		config.CheckSpace = func(bytes int64) error {
			if bytes > free.Load() {
				return errors.New("the disk is full")
			}
			return nil
		}
	})
	c.write(0, "e", 0, "x")
	r, path := c.host("a").Replica(0), filepath.Join(t.TempDir(), "snapshot")
	header, sent, err := r.snapshot()
	noError(t, err)
	content, err := io.ReadAll(sent)
	noError(t, errors.Join(err, sent.Close(), os.WriteFile(path, content, 0o600)))
	send := func(spare func(size int64) int64) error {
		content, err := os.ReadFile(path)
		noError(t, err)
		header.Size = int64(len(content))
		free.Store(stepSpace + spare(header.Size))
		return sendTo(t, r.group, offerFor(r.group, header), bytes.NewReader(content))
	}
	onlyTheFile := func(size int64) int64 { return size }

	noError(t, send(onlyTheFile))
	noError(t, persistencetest.Downgrade(path))
	if err := send(onlyTheFile); err == nil || !strings.Contains(r.lowSpace.why(), "the disk is full") || len(temporaryFiles(t, c.dirs["a"])) > 0 {
		t.Errorf("the sender hears %v, the replica reports %q, and left are %v", err, r.lowSpace.why(), temporaryFiles(t, c.dirs["a"]))
	}
	noError(t, send(persistence.MigrationSpace))
}

// Three nodes of an old format are killed while one has an entry that is not committed. The next version keeps or
// overwrites it, and a new replica that replays the whole log agrees with the migrated ones.
func TestUncommittedOldEntryIsKept(t *testing.T) {
	virtual.Test(t, func(t *testing.T) { testUncommittedOldEntry(t, true) })
}

func TestUncommittedOldEntryIsOverwritten(t *testing.T) {
	virtual.Test(t, func(t *testing.T) { testUncommittedOldEntry(t, false) })
}

func testUncommittedOldEntry(t *testing.T, kept bool) {
	t.Helper()
	active := former.Catalog
	c := newCluster(t, 4, func(config *Config) { config.format = active })
	all := c.nodes
	c.nodes = all[:3]
	c.startAll(1)
	c.write(0, "flushed", 0, "old")
	c.wantEverywhere(0, "flushed", "old")
	for _, name := range c.nodes {
		flush(t, c.host(name).Replica(0))
	}
	c.write(0, "logged", 0, "old")
	l := c.moveTo("a")
	kill := func(name string) {
		path := c.host(name).Replica(0).path()
		noError(t, c.host(name).Kill())
		c.add(name, nil)
		noError(t, persistencetest.Downgrade(path))
	}
	log := c.host("a").Replica(0).log
	kill("b")
	kill("c")
	_, before := log.Bounds()
	l.Propose(commitOf("tail", 0, "old"), func(error) {})
	eventually(t, "the entry in the leader's log", func() bool {
		_, last := log.Bounds()
		return last > before
	})
	kill("a")

	active = format.Oldest
	start := func(names ...string) {
		for _, name := range names {
			c.start(name)
			c.open(name, shardConfig(0, 1, nil))
		}
		c.write(0, "after "+names[0], 0, "new")
	}
	if kept {
		start("a", "b")
		start("c")
		c.wantEverywhere(0, "tail", "old")
	} else {
		start("b", "c")
		start("a")
		c.write(0, "tail", 0, "new")
		c.wantEverywhere(0, "tail", "new")
	}
	c.nodes = all
	c.start("d")
	fresh := c.open("d", shardConfig(0, 2, nil))
	c.onLeader("a learner", func(r *Replica) error { return r.AddLearner(t.Context(), c.server("d", 2)) })
	c.wantEverywhere(0, "flushed", "old")
	c.wantEverywhere(0, "logged", "old")
	c.wantEqualHashes(0, "after the upgrade")
	if first, _ := fresh.log.Bounds(); first > 2 || fresh.Store().Format() != format.Oldest {
		t.Errorf("the new replica's log begins at %d, and its format is %d", first, fresh.Store().Format())
	}
}
