//go:build !portable

package replica

import (
	"bytes"
	"errors"
	"os"
	"path/filepath"
	"syscall"
	"testing"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"
)

// plantPage writes a dirty page far behind the end of a file, where nothing reads it. It keeps the file's modification
// time, and returns a function that reports whether the page is still cached.
func plantPage(t *testing.T, path string) (cached func() bool) {
	t.Helper()
	const at = 64 << 20
	f, err := os.OpenFile(path, os.O_RDWR|os.O_CREATE, 0o600)
	noError(t, err)
	t.Cleanup(func() { _ = f.Close() })
	info, err := f.Stat()
	noError(t, err)
	_, err = f.WriteAt(make([]byte, os.Getpagesize()), at)
	noError(t, errors.Join(err, os.Chtimes(path, time.Time{}, info.ModTime())))
	return func() bool {
		page, err := unix.Mmap(int(f.Fd()), at, os.Getpagesize(), unix.PROT_READ, unix.MAP_SHARED)
		noError(t, err)
		var resident byte
		if _, _, errno := unix.Syscall(unix.SYS_MINCORE, uintptr(unsafe.Pointer(&page[0])), uintptr(len(page)), uintptr(unsafe.Pointer(&resident))); errno != 0 {
			t.Fatal(errno)
		}
		noError(t, unix.Munmap(page))
		return resident&1 != 0
	}
}

func needPageCache(t *testing.T) {
	t.Helper()
	var fs unix.Statfs_t
	noError(t, unix.Statfs(t.TempDir(), &fs))
	if fs.Type != unix.EXT4_SUPER_MAGIC && fs.Type != unix.XFS_SUPER_MAGIC && fs.Type != unix.OVERLAYFS_SUPER_MAGIC {
		t.Skip("SKIP: the file system of the temporary directory may not drop cached pages")
	}
}

// Only some kernels lose the writes to a page whose write has failed, so this test observes the eviction itself.
func TestOnlyACleanStopKeepsThePageCache(t *testing.T) {
	t.Parallel()
	needPageCache(t)
	for name, stop := range map[string]func(*cluster){
		"clean stop": func(c *cluster) { noError(c.t, c.stop("a")) },
		"crash":      func(c *cluster) { noError(c.t, c.host("a").Kill()) },
		"failed file": func(c *cluster) {
			c.host("a").Replica(0).fail(syscall.EIO)
			_ = c.stop("a") // it may repeat the failure
		},
		"crash after a clean stop": func(c *cluster) {
			noError(c.t, c.stop("a"))
			noError(c.t, c.start("a").Kill())
		},
		"clean stop without opening the file": func(c *cluster) {
			noError(c.t, c.host("a").Kill())
			c.start("a")
			noError(c.t, c.stop("a"))
		},
		"clean stop of 0.9.0": func(c *cluster) {
			noError(c.t, c.stop("a"))
			path := filepath.Join(c.dirs["a"], cleanMarksFile)
			marks, err := os.ReadFile(path)
			noError(c.t, err)
			noError(c.t, os.WriteFile(path, bytes.ReplaceAll(marks, []byte(`,"trust_cache":true`), nil), 0o600))
		},
	} {
		t.Run(name, func(t *testing.T) { // in virtual time, the files would be in memory
			t.Parallel()
			c := startCluster(t, 1, nil)
			c.write(0, "e", 0, "x")
			flush(t, c.host("a").Replica(0))
			path := c.host("a").Replica(0).path()
			stop(c)
			inShard := plantPage(t, path)
			inLog := plantPage(t, filepath.Join(c.dirs["a"], logDir, "planted"))
			c.start("a")
			r := c.open("a", shardConfig(0, 1, nil))
			if cached := inShard(); cached != (name == "clean stop") {
				t.Errorf("the shard file is cached: %t", cached)
			}
			if inLog() {
				t.Error("the log is cached")
			}
			c.wantEverywhere(0, "e", "x")

			r.fail(syscall.EIO)
			inShard = plantPage(t, path)
			c.reopen("a")
			if inShard() {
				t.Error("the shard file is cached after a failure in this process")
			}
		})
	}
}
