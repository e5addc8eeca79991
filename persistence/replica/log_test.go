package replica

import (
	"bytes"
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"

	"writ/base/syncutil"
	"writ/persistence/consensus"
	"writ/persistence/replica/internal/raftlog"
	"writ/test/helpers/virtual"
)

// takeEntry takes an entry out of a log behind its back, until it is given back.
func takeEntry(t *testing.T, l *raftlog.Log, index uint64) (giveBack func()) {
	t.Helper()
	db, key, _ := l.Locate(index)
	value, closer, err := db.Get(key)
	noError(t, err)
	value = slices.Clone(value)
	noError(t, closer.Close())
	noError(t, db.Delete(key, pebble.Sync))
	return func() {
		t.Helper()
		noError(t, db.Set(key, value, pebble.Sync))
	}
}

// A leader whose log cannot be read as it sends it to its followers fails, and all of
// it ends: it can be opened again.
func TestReplicaThatCannotReadItsLogIsOpenedAnew(t *testing.T) {
	virtual.Test(t, testReplicaThatCannotReadItsLogIsOpenedAnew)
}

func testReplicaThatCannotReadItsLogIsOpenedAnew(t *testing.T) {
	c := newCluster(t, 2, nil)
	c.start("a")
	c.start("b")
	r := c.open("a", shardConfig(0, 1, []Server{c.server("a", 1)}))
	c.write(0, "e", 0, "x")
	giveBack := takeEntry(t, r.log, 1) // it was never in memory
	c.open("b", shardConfig(0, 2, nil))
	_ = r.AddLearner(t.Context(), c.server("b", 2)) // the failure may come first
	eventually(t, "the failure", func() bool { return strings.Contains(r.Status().Reason, "no entry 1") })
	giveBack()
	if s := c.reopen("a").Status(); s.State != Serving {
		t.Errorf("opened again it stands as %s: %s", s.State, s.Reason)
	}
	c.onLeader("the learner", func(r *Replica) error { return r.AddLearner(t.Context(), c.server("b", 2)) })
	c.write(0, "e", 1, "z")
	c.wantEqualHashes(0, "reopened")
}

// loseEnd takes the entries from an index on out of a log.
func loseEnd(t *testing.T, l *raftlog.Log, index uint64) {
	t.Helper()
	db, key, end := l.Locate(index)
	noError(t, db.DeleteRange(key, end, pebble.Sync))
}

func TestDamagedLogIsAnError(t *testing.T) {
	t.Parallel()
	for _, damage := range []struct {
		name string
		do   func(path string) error
	}{
		{"manifest zeroed", func(path string) error { return forEach(filepath.Join(path, "MANIFEST-*"), zero) }},
		{"manifest missing", func(path string) error { return forEach(filepath.Join(path, "MANIFEST-*"), os.Remove) }},
		{"write-ahead log damaged in the middle", func(path string) error { return forEach(filepath.Join(path, "*.log"), damageMiddle) }},
		{"a file in its place", func(path string) error {
			return errors.Join(os.RemoveAll(path), os.WriteFile(path, []byte("x"), 0o600))
		}},
	} {
		t.Run(damage.name, func(t *testing.T) {
			dir := filepath.Join(t.TempDir(), "log")
			node := openTestLog(t, dir)
			l := node.Log(raftlog.Key{Shard: 1}, 0)
			for i := uint64(1); i <= 100; i++ {
				l.Write(consensus.Write{Entries: []consensus.Entry{{Index: i, Term: 1, Data: make([]byte, 4<<10)}}})
			}
			noError(t, node.Close())
			noError(t, damage.do(dir))
			if _, err := raftlog.Open(dir, nil, slog.New(slog.DiscardHandler)); err == nil {
				t.Error("it was opened")
			} else {
				t.Log(err)
			}
		})
	}
}

func damageMiddle(path string) error {
	content, err := os.ReadFile(path)
	if err != nil {
		return err
	}
	written := bytes.TrimRight(content, "\x00") // see prefillFS
	for i := range 16 {
		content[len(written)/3+i] ^= 0xff
	}
	return os.WriteFile(path, content, 0o600)
}

func TestSlowDiskUnderTheLogIsWarnedOf(t *testing.T) {
	t.Parallel()
	var slow atomic.Bool
	answers, logs := make(chan struct{}), &told{}
	fs := errorfs.Wrap(vfs.Default, errorfs.InjectorFunc(func(op errorfs.Op) error {
		if slow.Load() && op.Kind == errorfs.OpFileSyncData {
			<-answers
		}
		return nil
	}))
	log, err := raftlog.Open(t.TempDir(), fs, slog.New(slog.NewTextHandler(logs, nil)))
	noError(t, err)
	slow.Store(true)
	written := make(chan error)
	go func() { written <- syncutil.Isolate(func() error { log.NodeValues().Put("k", nil); return nil }) }()
	defer func() {
		close(answers)
		if err := errors.Join(<-written, log.Close()); err != nil {
			t.Error(err)
		}
	}()
	eventually(t, "a warning", func() bool { return logs.count("slow disk") > 0 })
}

func openTestLog(t *testing.T, dir string) *raftlog.Store {
	t.Helper()
	l, err := raftlog.Open(dir, nil, slog.New(slog.DiscardHandler))
	noError(t, err)
	t.Cleanup(func() { _ = l.Close() })
	return l
}
