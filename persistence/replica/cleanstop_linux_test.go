//go:build !portable

package replica

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
	"testing"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"

	"writ/internal/base/platform/system"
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

// A thin volume runs full, is enlarged, and the node restarts without a remount.
func TestRestartAfterAFullPool(t *testing.T) {
	if testing.Short() || os.Geteuid() != 0 {
		t.Skip("SKIP: a loop device needs root, and is not for the quick tests")
	}
	dir := t.TempDir()
	shell := func(script string) error {
		cmd := exec.Command("sh", "-ec", script)
		cmd.Dir = dir
		out, err := cmd.CombinedOutput()
		return wrap(string(out), err)
	}
	t.Cleanup(func() { _ = shell("umount -l volume pool") }) // they may not be mounted
	if err := shell(`mkdir pool volume; mount -t tmpfs -o size=200m pool pool; truncate -s 128M pool/image
		mkfs.ext4 -q -b 4096 -E lazy_itable_init=0,lazy_journal_init=0 pool/image; fallocate -l 128M pool/image
		mount -o loop pool/image volume; fstrim volume`); err != nil {
		t.Skip("SKIP: cannot mount a thin volume:", err)
	}
	c := newCluster(t, 1, nil)
	c.dirs["a"] = filepath.Join(dir, "volume", "a")
	c.startAll(1)
	value := noise(400 << 10)
	c.write(0, "before", 0, value)
	_, l := c.leadership(0, 0)
	noError(t, shell("sync -f volume; ! cat /dev/zero >pool/filler"))
	for i := 0; propose(l, commitOf(fmt.Sprint(i), 0, value)) == nil; i++ {
		if i == 80 {
			t.Skip("SKIP: the volume is not thin, because it takes 32 MB on a full pool")
		}
	}
	_ = c.stop("a") // it repeats the failure
	noError(t, shell("rm pool/filler"))
	c.startAll(1)
	c.write(0, "after", 0, value)
	path := c.host("a").Replica(0).path()
	noError(t, errors.Join(c.stop("a"), system.DistrustCache(path)))
	c.startAll(1)
	c.wantEverywhere(0, "before", value)
	c.wantEverywhere(0, "after", value)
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
