package replica

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"

	"writ/persistence/consensus"
	"writ/persistence/replica/internal/raftlog"
	nodev1 "writ/proto/writ/node/v1"
	"writ/test/helpers/virtual"
)

// grown is a node with a log of several tables and a write-ahead log, a replica of
// the meta group with a snapshot, and a shard, at rest.
func grown(t *testing.T) *cluster {
	t.Helper()
	c := newCluster(t, 1, fewTrailingLogs)
	metas := startMeta(t, c)
	c.openAll(0)
	for i := range 80 {
		put(t, metas, "n", fmt.Sprint(i))
		c.write(0, fmt.Sprintf("e%d", i), 0, "x")
		if i == 40 {
			noError(t, c.host("a").log.Flush(t.Context()))
		}
	}
	trimNow(t, metas["a"].group)
	if first, _ := metas["a"].log.Bounds(); first < 2 {
		t.Fatal("the meta group's log is not trimmed")
	}
	noError(t, c.stop("a"))
	return c
}

// cut leaves the first third of what is in a file.
func cut(path string) error {
	content, err := os.ReadFile(path)
	if err != nil {
		return err
	}
	return os.WriteFile(path, content[:len(strings.TrimRight(string(content), "\x00"))/3], 0o600)
}

func flip(path string) error {
	content, err := os.ReadFile(path)
	if err != nil {
		return err
	}
	content[len(content)/2] ^= 0x10
	return os.WriteFile(path, content, 0o600)
}

// Whatever is damaged in the log or in the meta replica, the node knows that it has
// lost its memory before it votes, and says so as that.
func TestDamageToLogOrMetaIsLogCorruption(t *testing.T) {
	t.Parallel()
	c := grown(t)
	healthy := c.dirs["a"]
	empty := func(path string) error { return os.Truncate(path, 0) }
	for _, damage := range []struct {
		name    string
		pattern string
		do      func(path string) error
	}{
		{"manifest of no length", "log/MANIFEST-*", empty},
		{"manifest cut", "log/MANIFEST-*", cut},
		{"manifest zeroed", "log/MANIFEST-*", zero},
		{"manifest gone", "log/MANIFEST-*", os.Remove},
		{"markers gone", "log/marker.*", os.Remove},
		{"tables of no length", "log/*.sst", empty},
		{"tables cut", "log/*.sst", cut},
		{"tables gone", "log/*.sst", os.Remove},
		{"write-ahead log of no length", "log/*.log", empty},
		{"write-ahead log cut", "log/*.log", cut},
		{"write-ahead log altered", "log/*.log", damageMiddle},
		{"write-ahead log gone", "log/*.log", os.Remove},
		{"snapshots gone", "meta/*/*", os.RemoveAll},
		{"snapshot's state cut", "meta/*/*/*/state.bin", cut},
		{"snapshot's state altered", "meta/*/*/*/state.bin", flip},
		{"snapshot's state gone", "meta/*/*/*/state.bin", os.Remove},
		{"snapshot's description of no length", "meta/*/*/*/meta.json", empty},
		{"meta replica gone", "meta/1", func(path string) error { return os.Rename(path, path+"-misplaced") }},
		{"log directory gone", "log", os.RemoveAll}, // with HeldLog it is refused before
	} {
		virtual.Run(t, damage.name, func(t *testing.T) {
			c.dirs["a"] = filepath.Join(t.TempDir(), "a")
			noError(t, os.CopyFS(c.dirs["a"], os.DirFS(healthy)))
			noError(t, forEach(filepath.Join(c.dirs["a"], damage.pattern), damage.do))
			h := c.start("a")
			defer func() { _ = c.stop("a") }()
			m, err := h.OpenMeta(MetaConfig{Generation: 1, Bootstrap: c.servers(1)})
			var loss *LogCorruptionError
			if damage.name == "manifest cut" && err == nil { // pebble may have kept what it needs
				c.openAll(0)
				eventually(t, "all that was there", func() bool { return m.State().GetNodes()["n"].GetZone() == "79" })
				c.wantEverywhere(0, "e79", "x")
				return
			}
			if !errors.As(err, &loss) || loss.Reason == "" {
				t.Fatalf("opening the meta replica: %v, want a loss of memory", err)
			}
			t.Log(loss.Reason)
			if strings.HasPrefix(damage.pattern, "log") {
				if s := c.open("a", shardConfig(0, 1, c.servers(1))).Status(); s.State != Quarantined {
					t.Errorf("its shard stands as %s", s.State)
				}
			}
		})
	}
	c.dirs["a"] = healthy
	if m, err := c.start("a").OpenMeta(MetaConfig{Generation: 1}); err != nil || m.State().GetNodes()["n"].GetZone() != "79" {
		t.Errorf("the sound directory: %v", err)
	}
}

// A meta directory with nothing in it may be a disk that is not mounted.
func TestMissingMetaDirectoryIsRefused(t *testing.T) {
	virtual.Test(t, testMissingMetaDirectoryIsRefused)
}

func testMissingMetaDirectoryIsRefused(t *testing.T) {
	for _, gone := range []string{"meta", "meta/*"} {
		c := grown(t)
		aside := filepath.Join(t.TempDir(), "aside")
		paths, err := filepath.Glob(filepath.Join(c.dirs["a"], gone))
		if err != nil || len(paths) != 1 {
			t.Fatal(paths, err)
		}
		noError(t, os.Rename(paths[0], aside))
		_, err = c.start("a").OpenMeta(MetaConfig{Generation: 1, Bootstrap: c.servers(1)})
		if loss := new(LogCorruptionError); err == nil || errors.As(err, &loss) || !strings.Contains(err.Error(), "the disk may not be mounted") ||
			!strings.Contains(err.Error(), filepath.Join(c.dirs["a"], metaDir)+" ") {
			t.Errorf("without %s: %v, want a refusal that names the directory", gone, err)
		}
		noError(t, errors.Join(c.stop("a"), os.Rename(aside, paths[0])))
		if m, err := c.start("a").OpenMeta(MetaConfig{Generation: 1}); err != nil || m.State().GetNodes()["n"].GetZone() != "79" {
			t.Errorf("with %s again: %v", gone, err)
		}
	}
}

// holed starts a node with entries in the logs of the meta group and of a shard whose
// file has none of them.
func holed(t *testing.T) (c *cluster, m *Meta, shard *Replica) {
	t.Helper()
	c = newCluster(t, 1, func(config *Config) { config.Store.FlushInterval = time.Hour })
	metas := startMeta(t, c)
	c.openAll(0)
	for i := range 10 {
		put(t, metas, "n", fmt.Sprint(i))
		c.write(0, fmt.Sprintf("e%d", i), 0, "x")
	}
	return c, metas["a"], c.host("a").Replica(0)
}

// pierce makes a hole in a group's log.
func pierce(t *testing.T, l *raftlog.Log, index uint64) {
	t.Helper()
	db, key, _ := l.Locate(index)
	noError(t, db.Delete(key, pebble.Sync))
}

// An entry that is missing within the log is damage, too: of the meta group for the
// whole node, of a shard for its replica.
func TestHoleInALogIsDamage(t *testing.T) {
	t.Parallel()
	virtual.Run(t, "meta group, at the start", func(t *testing.T) {
		c, m, _ := holed(t)
		pierce(t, m.log, 5)
		noError(t, c.stop("a"))
		_, err := c.start("a").OpenMeta(MetaConfig{Generation: 1})
		if loss := new(LogCorruptionError); !errors.As(err, &loss) || !strings.Contains(loss.Reason, "no entry 5") {
			t.Errorf("%v, want a loss of memory that names the entry", err)
		}
	})
	virtual.Run(t, "meta group, later", func(t *testing.T) {
		c, m, _ := holed(t)
		pierce(t, m.log, 5)
		m.fetch(consensus.Fetch{From: 5, To: 6})
		ctx, cancel := context.WithTimeout(t.Context(), timeout)
		defer cancel()
		if loss := new(LogCorruptionError); !errors.As(c.host("a").AwaitLogCorruption(ctx), &loss) {
			t.Error("it is no loss of memory")
		}
	})
	virtual.Run(t, "shard", func(t *testing.T) {
		c, _, r := holed(t)
		pierce(t, r.log, 5)
		noError(t, copyFile(r.path(), r.path()+".crash")) // a stop flushes
		noError(t, errors.Join(c.stop("a"), os.Rename(r.path()+".crash", r.path())))
		h := c.start("a")
		if s := c.open("a", shardConfig(0, 1, nil)).Status(); s.State != Quarantined || !strings.Contains(s.Reason, "no entry 5") {
			t.Errorf("the replica stands as %s (%s)", s.State, s.Reason)
		}
		if _, err := h.OpenMeta(MetaConfig{Generation: 1}); err != nil {
			t.Errorf("the meta group: %v", err)
		}
	})
}

func TestSenselessConfigurationEntryIsDamage(t *testing.T) {
	virtual.Test(t, testSenselessConfigurationEntryIsDamage)
}

func testSenselessConfigurationEntryIsDamage(t *testing.T) {
	c, m, _ := holed(t)
	senseless := consensus.Entry{Index: 5, Term: 1, Kind: consensus.KindConfiguration, Data: []byte("no configuration")}
	scratch := openTestLog(t, t.TempDir()).Log(m.key, 0) // encodes the entry
	scratch.Write(consensus.Write{Entries: []consensus.Entry{senseless}})
	from, key, _ := scratch.Locate(5)
	value, closer, err := from.Get(key)
	noError(t, err)
	db, _, _ := m.log.Locate(5)
	noError(t, errors.Join(db.Set(key, value, pebble.Sync), closer.Close()))
	noError(t, c.stop("a"))
	_, err = c.start("a").OpenMeta(MetaConfig{Generation: 1})
	if loss := new(LogCorruptionError); !errors.As(err, &loss) || !strings.Contains(loss.Reason, "configuration of index 5") {
		t.Errorf("%v, want a loss of memory", err)
	}
}

// A damaged table is found when it is read: then, too, it is a loss of memory.
func TestDamageThatIsFoundLater(t *testing.T) { virtual.Test(t, testDamageThatIsFoundLater) }

func testDamageThatIsFoundLater(t *testing.T) {
	c := grown(t)
	if err := forEach(filepath.Join(c.dirs["a"], "log/*.sst"), func(path string) error {
		content, err := os.ReadFile(path)
		if err != nil {
			return err
		}
		for i := range min(256, len(content)) {
			content[i] ^= 0xff // its first block; what is read at once lies at the end
		}
		return os.WriteFile(path, content, 0o600)
	}); err != nil {
		t.Fatal(err)
	}
	h := c.start("a")
	_, err := h.OpenMeta(MetaConfig{Generation: 1})
	if err == nil {
		err = h.Open(shardConfig(0, 1, nil))
		var loss *LogCorruptionError
		if lost := h.AwaitLogCorruption(t.Context()); !errors.As(lost, &loss) {
			t.Fatalf("open: %v, then %v", err, lost)
		}
		return
	}
	if loss := new(LogCorruptionError); !errors.As(err, &loss) {
		t.Errorf("%v, want a loss of memory", err)
	}
}

// What the system does not let the node read is refused, and nothing is taken for
// lost.
func TestTroubleWithTheLogIsRefused(t *testing.T) { virtual.Test(t, testTroubleWithTheLogIsRefused) }

func testTroubleWithTheLogIsRefused(t *testing.T) {
	c := grown(t)
	for _, transient := range []syscall.Errno{syscall.EIO, syscall.EACCES, syscall.EMFILE} {
		for _, suffix := range []string{".sst", ".log", "MANIFEST-"} {
			c.change = func(config *Config) {
				config.HeldLog = true
				config.fs = errorfs.Wrap(vfs.Default, errorfs.InjectorFunc(func(op errorfs.Op) error {
					if slices.Contains([]errorfs.OpKind{errorfs.OpOpen, errorfs.OpStat, errorfs.OpFileRead}, op.Kind) && strings.Contains(op.Path, suffix) {
						return &fs.PathError{Op: "read", Path: op.Path, Err: transient}
					}
					return nil
				}))
			}
			h, err := NewHost(c.config("a"))
			if err == nil {
				_ = h.Close(t.Context())
				t.Errorf("%s, %v: it is opened; lost: %v", suffix, transient, h.lost)
				continue
			}
			if loss := new(LogCorruptionError); errors.As(err, &loss) || !errors.Is(err, transient) {
				t.Errorf("%s: %v, want %v", suffix, err, transient)
			}
		}
	}
	c.change = nil
	c.start("a")
}

func TestForeignLogIsRefusedByName(t *testing.T) { virtual.Test(t, testForeignLogIsRefusedByName) }

func testForeignLogIsRefusedByName(t *testing.T) {
	c := grown(t)
	for name, change := range map[string]func(*Config){
		"node a":    func(config *Config) { config.Node = "b" },
		"disk-a":    func(config *Config) { config.Incarnation = "another" },
		"cluster-1": func(config *Config) { config.ClusterID = "cluster-2" },
	} {
		config := c.config("a")
		change(&config)
		h, err := NewHost(config)
		if err == nil {
			_ = h.Close(t.Context())
			t.Fatalf("%s: it is opened", name)
		}
		if loss := new(LogCorruptionError); errors.As(err, &loss) || !strings.Contains(err.Error(), name) {
			t.Errorf("%v, want a refusal that names %s", err, name)
		}
	}
}

func TestForeignMetaReplicaIsRefusedByName(t *testing.T) {
	virtual.Test(t, testForeignMetaReplicaIsRefusedByName)
}

func testForeignMetaReplicaIsRefusedByName(t *testing.T) {
	c := newCluster(t, 1, fewTrailingLogs)
	m := metaLeader(t, startMeta(t, c))
	ctx, cancel := context.WithTimeout(t.Context(), timeout)
	defer cancel()
	if err := m.Update(ctx, func(s *nodev1.MetaState) error {
		s.ClusterId = "cluster-2"
		return nil
	}); err != nil {
		t.Fatal(err)
	}
	trimNow(t, m.group)
	noError(t, c.stop("a"))
	_, err := c.start("a").OpenMeta(MetaConfig{Generation: 1})
	if loss := new(LogCorruptionError); err == nil || errors.As(err, &loss) || !strings.Contains(err.Error(), "cluster cluster-2") {
		t.Errorf("%v, want a refusal that names cluster-2", err)
	}
}

// A directory that is sound in itself but older than what its node has acknowledged is found
// out by the leader that remembers.
func TestOlderCopyOfADirectoryIsLogCorruption(t *testing.T) {
	virtual.Test(t, testOlderCopyOfADirectoryIsLogCorruption)
}

func testOlderCopyOfADirectoryIsLogCorruption(t *testing.T) {
	c := newCluster(t, 2, nil)
	c.start("a")
	c.open("a", shardConfig(0, 1, []Server{c.server("a", 1)}))
	c.onLeader("a learner", func(r *Replica) error { return r.AddLearner(t.Context(), c.server("b", 2)) })
	copies := t.TempDir()
	for round := range uint64(2) {
		stamps := &c.start("b").rollbackDetector
		stamps.mu.Lock()
		stamps.stamped = time.Now().Add(time.Hour) // as if the writes came before the next stamp, which would show their loss first
		stamps.mu.Unlock()
		c.open("b", shardConfig(0, 2, nil))
		for version := 2 * round; version < 2*round+2; version++ {
			c.write(0, "e", version, fmt.Sprint(version))
			c.wantEverywhere(0, "e", fmt.Sprint(version))
		}
		noError(t, errors.Join(c.stop("b"), os.CopyFS(filepath.Join(copies, fmt.Sprint(round)), os.DirFS(c.dirs["b"]))))
	}
	c.dirs["b"] = filepath.Join(copies, "0")
	h := c.start("b")
	defer c.close()
	_ = h.Open(shardConfig(0, 2, nil)) // the loss may come first
	ctx, cancel := context.WithTimeout(t.Context(), timeout)
	defer cancel()
	if err := h.AwaitLogCorruption(ctx); err == nil || !strings.Contains(err.Error(), consensus.ErrForgotten.Error()) {
		t.Errorf("%v, want a loss of memory", err)
	}
}
