package cluster

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestReplacedNodeDoesNotStartAgain(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	id, err := OpenIdentity(dir, "n1")
	noError(t, err)
	const want = "has replaced by cluster later"
	if err := id.NoteReplaced("later"); err == nil || !strings.Contains(err.Error(), want) {
		t.Errorf("the node is not told to exit: %v", err)
	}
	noError(t, id.Close())
	if _, err := OpenIdentity(dir, "n1"); err == nil || !strings.Contains(err.Error(), want) {
		t.Fatalf("the next start: %v", err)
	}
	if id, err = OpenStopped(dir); err != nil {
		t.Fatalf("its data cannot be recovered: %v", err)
	}
	if err := id.Close(); err != nil {
		t.Error(err)
	}
}

func TestRestoreWorksOnTheDiskOfTheShards(t *testing.T) {
	t.Parallel()
	dir, disk := t.TempDir(), t.TempDir()
	noError(t, os.Symlink(disk, filepath.Join(dir, "shards")))
	for range 2 { // a preview leaves the disk empty, and in its place
		r, err := BeginRestore(dir, "n1")
		noError(t, err)
		_, err = os.Stat(filepath.Join(disk, filepath.Base(r.Work)))
		noError(t, errors.Join(err, r.Withdraw(), r.Close()))
	}
}
