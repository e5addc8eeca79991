package replica

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"

	"writ/test/helpers/virtual"
)

// The same for three whole nodes: the power goes at the moment of an answer, while other
// records are on their way.
func TestAnsweredRecordsSurviveAPowerCutOfAllNodes(t *testing.T) {
	virtual.Test(t, testAnsweredRecordsSurviveAPowerCutOfAllNodes)
}

func testAnsweredRecordsSurviveAPowerCutOfAllNodes(t *testing.T) {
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
