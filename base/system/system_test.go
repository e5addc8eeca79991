package system_test

import (
	"bytes"
	"os"
	"path/filepath"
	"runtime"
	"testing"

	"writ/base/system"
)

func open(t *testing.T, path string) *os.File {
	t.Helper()
	f, err := os.OpenFile(path, os.O_CREATE|os.O_RDWR, 0o600)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = f.Close() })
	return f
}

// A file with a hole in its middle is as long as asked for, and holds what it held.
func TestAllocate(t *testing.T) {
	const size = 3<<20 + 7
	f := open(t, filepath.Join(t.TempDir(), "file"))
	want := make([]byte, size)
	for _, at := range []int64{0, 2 << 20} {
		copy(want[at:], "text")
		if _, err := f.WriteAt([]byte("text"), at); err != nil {
			t.Fatal(err)
		}
	}
	before, _, err := system.Space(filepath.Dir(f.Name()))
	if err != nil {
		t.Fatal(err)
	}
	if before < 2*size {
		t.Skipf("only %d bytes are free", before)
	}
	if err := system.Allocate(f, size); err != nil {
		t.Fatal(err)
	}
	if err := system.SyncData(f); err != nil {
		t.Fatal(err)
	}
	got, err := os.ReadFile(f.Name())
	if err != nil {
		t.Fatal(err)
	}
	if !bytes.Equal(got, want) {
		t.Errorf("%d bytes, which differ from the %d that were there or missing", len(got), len(want))
	}
}

func TestTryLock(t *testing.T) {
	path := filepath.Join(t.TempDir(), "file")
	first, second := open(t, path), open(t, path)
	for i, c := range []struct {
		f    *os.File
		want bool
	}{{first, true}, {second, false}, {first, runtime.GOOS != "windows"}} { // on Unix, bbolt locks the same open file again
		if got, err := system.TryLock(c.f); err != nil || got != c.want {
			t.Errorf("try %d: %v, %v, want %v", i, got, err, c.want)
		}
	}
	if err := first.Close(); err != nil {
		t.Fatal(err)
	}
	if got, err := system.TryLock(second); err != nil || !got {
		t.Errorf("after the holder has closed it: %v, %v", got, err)
	}
}

// What is written to the map is in the file.
func TestMap(t *testing.T) {
	f := open(t, filepath.Join(t.TempDir(), "file"))
	if err := system.Allocate(f, 4096); err != nil {
		t.Fatal(err)
	}
	m, err := system.Map(f, 4096)
	if err != nil {
		t.Fatal(err)
	}
	copy(m[100:], "text")
	got := make([]byte, 4)
	if _, err := f.ReadAt(got, 100); err != nil || string(got) != "text" {
		t.Errorf("%q, %v", got, err)
	}
	if err := system.Unmap(m); err != nil {
		t.Error(err)
	}
}
