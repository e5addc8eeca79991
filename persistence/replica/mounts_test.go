package replica

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"writ/test/helpers/virtual"
)

func TestMissingMountIsNotDamage(t *testing.T) { virtual.Test(t, testMissingMountIsNotDamage) }

func testMissingMountIsNotDamage(t *testing.T) {
	c := startCluster(t, 1, nil)
	c.write(0, "e", 0, "x")
	shards, volume := c.host("a").shardDir(), filepath.Join(t.TempDir(), "volume")
	accepted := filepath.Join(shards, newDiskFile)
	noError(t, errors.Join(c.stop("a"), os.Rename(shards, volume)))
	for _, stray := range []string{"lost+found", "shard-0000-1-7.db", "other"} {
		config := c.config("a")
		if _, err := NewHost(config); err == nil || !strings.Contains(err.Error(), "touch "+accepted) {
			t.Fatalf("the start without shard files was not refused: %v", err)
		}
		noError(t, errors.Join(config.Listener.Close(), os.WriteFile(filepath.Join(shards, stray), nil, 0o600)))
	}

	noError(t, errors.Join(os.RemoveAll(shards), os.Symlink(volume, shards)))
	c.start("a")
	path := c.open("a", shardConfig(0, 1, nil)).path()
	c.wantEverywhere(0, "e", "x")

	noError(t, errors.Join(c.stop("a"), os.Remove(path), os.WriteFile(accepted, nil, 0o600)))
	h := c.start("a")
	if s := c.open("a", shardConfig(0, 1, nil)).Status(); s.State != Quarantined {
		t.Errorf("on a new disk, the replica is %s", s.State)
	}
	noError(t, h.Drop(0))
	path = c.open("a", shardConfig(0, 2, nil)).path()
	noError(t, c.stop("a"))
	c.start("a")
	if !isMissing(accepted) {
		t.Error("the next loss of all files would be accepted too")
	}

	// A replica that has never taken part in its group needs no file.
	noError(t, errors.Join(c.stop("a"), os.Remove(path)))
	c.start("a")
}
