package disk

import (
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"writ/base/model"
	"writ/base/system"
)

func TestDiskGuardStopsAdmissionBeforeTheDiskIsFull(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	free, _, err := system.Space(dir)
	if err != nil {
		t.Fatal(err)
	}
	handedOver := 0
	g := NewGuard(dir, 1<<20, slog.New(slog.DiscardHandler), func() { handedOver++ })
	g.check()
	if err := g.Admit(); err != nil || g.Reason() != "" {
		t.Errorf("with %d bytes free: %v", free, err)
	}
	if st, err := os.Stat(g.ballast()); err != nil || st.Size() != 1<<20/ballastShare {
		t.Errorf("ballast: %v, %v", st, err)
	}

	g.freeMin = free * 2 // as if the disk had filled up
	g.check()
	g.check()
	if model.ReasonOf(g.Admit()) != model.Overloaded || handedOver != 1 {
		t.Errorf("on a low disk: %v, handed over %d times; want OVERLOADED, once", g.Admit(), handedOver)
	}
	if _, err := os.Stat(g.ballast()); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("ballast is still there: %v", err)
	}

	g.freeMin = 1 << 20 // room was made
	g.check()
	if err := g.Admit(); err != nil {
		t.Errorf("after room was made: %v", err)
	}
}

func TestDiskGuardKeepsRoomFromFiles(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	free, _, err := system.Space(dir)
	if err != nil {
		t.Fatal(err)
	}
	g := NewGuard(dir, free/2, slog.New(slog.DiscardHandler), func() {})
	if err := g.CheckSpace(1); err != nil {
		t.Errorf("a small file: %v", err)
	}
	if err := g.CheckSpace(int64(free)); err == nil || !strings.Contains(err.Error(), fmt.Sprintf("%d MiB must stay free (--free-min-mb): free some space", free/2>>20)) {
		t.Errorf("a file that would take what must stay free: %v", err)
	}
	g.freeMin = 1 << 60
	if err := g.CheckSpace(0); err == nil {
		t.Error("a disk that is low already has room")
	}
	g.dir = filepath.Join(dir, "nowhere")
	if err := g.CheckSpace(0); err == nil {
		t.Error("a disk that is not known has room")
	}
}

func TestDiskOfTheLogIsWatched(t *testing.T) {
	t.Parallel()
	const small = "/dev" // a file system of its own that takes no root to have; it is only measured
	dir := t.TempDir()
	much, _, _ := system.Space(dir)
	little, _, err := system.Space(small)
	if err != nil || little > much/2 {
		t.Skipf("%s is no smaller disk than that of %s", small, dir)
	}
	if err := os.Symlink(small, filepath.Join(dir, "log")); err != nil {
		t.Fatal(err)
	}
	g := NewGuard(dir, much/4*3, slog.New(slog.DiscardHandler), func() {})
	g.check()
	if err := g.Admit(); model.ReasonOf(err) != model.Overloaded || !strings.Contains(err.Error(), "log/") {
		t.Errorf("got %v, want a refusal that names the log", err)
	}
}
