package aged

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"writ/internal/tools/process"
	"writ/test/bench/peers/volume"
)

// host stands for one machine: a volume, an amount of memory, and a server.
type host struct {
	volume *volume.Volume
	memory memoryGroup
	log    string
	server *process.Process // the latest one, or nil
}

func (h *host) dataDir() string { return filepath.Join(h.volume.Dir, "data") }

// start runs the server within the host's memory.
func (h *host) start(args []string, env ...string) (err error) {
	h.server, err = process.Start(process.Command{Args: h.memory.wrap(args), Env: env, Log: h.log})
	return err
}

// stop ends the server cleanly. SIGINT is PostgreSQL's fast shutdown.
func (h *host) stop(patience time.Duration) error {
	if state := h.server.Stop(syscall.SIGINT, patience); !state.Success() {
		return h.server.Err()
	}
	return nil
}

// wipe kills the server, and deletes its data.
func (h *host) wipe() error {
	h.server.Kill()
	return os.RemoveAll(h.dataDir())
}

// dataBytes returns the space that the data directory takes.
func (h *host) dataBytes() (sum float64) {
	_ = filepath.WalkDir(h.dataDir(), func(path string, _ fs.DirEntry, _ error) error {
		var stat syscall.Stat_t
		if syscall.Stat(path, &stat) == nil { // files of the log come and go
			sum += float64(stat.Blocks) * 512
		}
		return nil
	})
	return sum
}

// evictShardFiles drops the shard files of a running node from the page cache.
func (h *host) evictShardFiles() error {
	paths, _ := filepath.Glob(filepath.Join(h.dataDir(), "shards", "*.db"))
	if len(paths) == 0 {
		return fmt.Errorf("%s has no shard files", h.dataDir())
	}
	for _, path := range paths {
		f, err := os.Open(path)
		if err != nil {
			return err
		}
		if err := errors.Join(unix.Fadvise(int(f.Fd()), 0, 0, unix.FADV_DONTNEED), f.Close()); err != nil {
			return err
		}
	}
	return nil
}

func (h *host) close() error {
	h.server.Kill()
	var err error
	if h.volume != nil {
		err = h.volume.Close()
	}
	return errors.Join(err, h.memory.remove())
}

// memoryGroup is the directory of a cgroup that limits the memory of its processes, including the page cache. The
// empty string stands for no limit.
type memoryGroup string

func newMemoryGroup(name string, limitMB int) (memoryGroup, error) {
	own, err := os.ReadFile("/proc/self/cgroup")
	if err != nil {
		return "", err
	}
	dir := filepath.Join("/sys/fs/cgroup", name)
	limitFile := "memory.max"
	if v1 := regexp.MustCompile(`(?m)^\d+:memory:(.*)$`).FindSubmatch(own); v1 != nil {
		dir = filepath.Join("/sys/fs/cgroup/memory", string(v1[1]), name)
		limitFile = "memory.limit_in_bytes"
	}
	if err := os.Mkdir(dir, 0o755); err != nil {
		return "", fmt.Errorf("limit the memory: %w", err)
	}
	return memoryGroup(dir), os.WriteFile(filepath.Join(dir, limitFile), []byte(strconv.Itoa(limitMB<<20)), 0o644)
}

// wrap returns a command that runs another one in the group.
func (g memoryGroup) wrap(args []string) []string {
	if g == "" {
		return args
	}
	return slices.Concat([]string{"/bin/sh", "-c", `echo $$ >"$0/cgroup.procs" && exec "$@"`, string(g)}, args)
}

// remove deletes the group. It waits for the children of a killed server.
func (g memoryGroup) remove() error {
	if g == "" {
		return nil
	}
	err := os.Remove(string(g))
	for began := time.Now(); errors.Is(err, syscall.EBUSY) && time.Since(began) < time.Minute; {
		<-time.After(10 * time.Millisecond)
		err = os.Remove(string(g))
	}
	return err
}
