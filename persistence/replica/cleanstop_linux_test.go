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

	"writ/base/system"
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

// A thinVolume holds the data of a cluster's only node.
type thinVolume struct {
	c     *cluster
	dir   string
	value string
}

func (v thinVolume) shell(script string) error {
	cmd := exec.Command("sh", "-ec", script)
	cmd.Dir = v.dir
	out, err := cmd.CombinedOutput()
	return wrap(string(out), err)
}

// stopOnFullPool writes to a thin volume until its pool is full, stops the node, and makes room again.
func stopOnFullPool(t *testing.T) thinVolume {
	t.Helper()
	if testing.Short() || os.Geteuid() != 0 {
		t.Skip("SKIP: a loop device needs root, and is not for the quick tests")
	}
	v := thinVolume{dir: t.TempDir(), value: noise(400 << 10)}
	t.Cleanup(func() { _ = v.shell("umount -l volume pool") }) // they may not be mounted
	if err := v.shell(`mkdir pool volume; mount -t tmpfs -o size=200m pool pool; truncate -s 128M pool/image
		mkfs.ext4 -q -b 4096 -E lazy_itable_init=0,lazy_journal_init=0 pool/image; fallocate -l 128M pool/image
		mount -o loop pool/image volume; fstrim volume`); err != nil {
		t.Skip("SKIP: cannot mount a thin volume:", err)
	}
	v.c = newCluster(t, 1, nil)
	v.c.dirs["a"] = filepath.Join(v.dir, "volume", "a")
	v.c.startAll(1)
	v.c.write(0, "before", 0, v.value)
	_, l := v.c.leadership(0, 0)
	noError(t, v.shell("sync -f volume; ! cat /dev/zero >pool/filler"))
	for i := 0; propose(l, commitOf(fmt.Sprint(i), 0, v.value)) == nil; i++ {
		if i == 80 {
			t.Skip("SKIP: the volume is not thin, because it takes 32 MB on a full pool")
		}
	}
	_ = v.c.stop("a") // it repeats the failure
	noError(t, v.shell("rm pool/filler"))
	return v
}

// restart starts the node, and checks its old and new data. If the node cannot read its log, restart first remounts
// the volume, as the manual advises.
func (v thinVolume) restart(t *testing.T) (remounted bool) {
	t.Helper()
	c := v.c
	config := c.config("a")
	h, err := NewHost(config)
	if remounted = errors.Is(err, syscall.EIO); remounted {
		t.Log("remounting after:", err)
		_ = config.Listener.Close() // the host may have closed it
		noError(t, v.shell("umount volume; mount -o loop pool/image volume"))
		h, err = NewHost(c.config("a"))
	}
	noError(t, err)
	c.add("a", h)
	c.openAll(0)
	c.write(0, "after", 0, v.value)
	path := h.Replica(0).path()
	noError(t, errors.Join(c.stop("a"), system.DistrustCache(path)))
	c.startAll(1)
	c.wantEverywhere(0, "before", v.value)
	c.wantEverywhere(0, "after", v.value)
	return remounted
}

// The node restarts without a remount while the pages of the failed write are cached. The kernel may reclaim them at
// any moment, but a node that drops them itself needs a remount every time.
func TestRestartAfterAFullPool(t *testing.T) {
	for range 3 {
		if remounted := stopOnFullPool(t).restart(t); !remounted {
			return
		}
	}
	t.Error("each restart needed a remount")
}

// Without those pages, some kernels cannot read the log until a remount. No acknowledged write is lost.
func TestRestartAfterAFullPoolWithAColdCache(t *testing.T) {
	v := stopOnFullPool(t)
	logs, err := filepath.Glob(filepath.Join(v.c.dirs["a"], logDir, "*.log"))
	if len(logs) == 0 {
		t.Fatal("found no write-ahead log:", err)
	}
	for _, path := range logs {
		noError(t, system.DistrustCache(path))
	}
	v.restart(t)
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
