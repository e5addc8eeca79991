package replica

import (
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"

	"writ/persistence/consensus"
)

// What the log has acknowledged survives the loss of everything that was not
// synced, and so do votes.
func TestAcknowledgedEntriesSurviveAPowerCut(t *testing.T) {
	t.Parallel()
	disk := vfs.NewCrashableMem()
	node, err := openNodeLog("log", disk, slog.New(slog.DiscardHandler))
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = node.close() }()
	l := testGroup(node, 1)
	for n := range uint64(20) {
		store(t, l, entries(n+1, n+1, 3))
		if err := tryWrite(l, consensus.Write{Vote: &consensus.Vote{Term: n + 1}}); err != nil {
			t.Fatal(err)
		}
		after, err := openNodeLog("log", disk.CrashClone(vfs.CrashCloneCfg{}), slog.New(slog.DiscardHandler))
		if err != nil {
			t.Fatal(err)
		}
		found := testGroup(after, 1)
		wantBounds(t, found, 1, n+1)
		wantEntry(t, found, n+1, 3)
		if term := found.vote().Term; term != n+1 {
			t.Errorf("remembered term %d, want %d", term, n+1)
		}
		if err := after.close(); err != nil {
			t.Fatal(err)
		}
		if t.Failed() {
			return
		}
	}
}

// The same for three whole nodes: the power goes at the moment of an answer, while other
// records are on their way.
func TestAnsweredRecordsSurviveAPowerCutOfAllNodes(t *testing.T) {
	t.Parallel()
	disks := map[string]*vfs.MemFS{"a": vfs.NewCrashableMem(), "b": vfs.NewCrashableMem(), "c": vfs.NewCrashableMem()}
	c := newCluster(t, 3, func(config *Config) {
		config.fs = errorfs.Wrap(disks[config.Node], errorfs.InjectorFunc(func(op errorfs.Op) error {
			if op.Kind == errorfs.OpFileSyncData { // an answer that does not wait must be able to overtake
				<-time.After(rand.N(10 * time.Millisecond))
			}
			return nil
		}))
		config.Store.FlushInterval = time.Hour
	})
	for name, disk := range disks {
		for dir := c.dirs[name]; dir != "/"; dir = filepath.Dir(dir) {
			_ = disk.MkdirAll(dir, 0o750)
			if above, err := disk.OpenDir(filepath.Dir(dir)); err != nil || errors.Join(above.Sync(), above.Close()) != nil {
				t.Fatalf("sync the directory above %s: %v", dir, err)
			}
		}
	}
	c.startAll(1)
	for round := range 6 {
		_, l := c.leadership(0, 0)
		for i := range 5 {
			l.Propose(commitOf(fmt.Sprint(round, "-", i), 0, "x"), func(error) {})
		}
		c.write(0, "e", uint64(round), fmt.Sprint(round))
		for name, disk := range disks {
			disks[name] = disk.CrashClone(vfs.CrashCloneCfg{})
		}
		for _, name := range c.nodes {
			path := c.host(name).Replica(0).path()
			if err := errors.Join(copyFile(path, path+".crash"), c.stop(name), os.Rename(path+".crash", path)); err != nil {
				t.Fatal(err)
			}
		}
		for i := range 3 { // any two are enough
			name := c.nodes[(round+i)%3]
			c.start(name)
			c.open(name, shardConfig(0, 1, nil))
			if i > 0 {
				c.wantEverywhere(0, "e", fmt.Sprint(round))
			}
		}
	}
}
