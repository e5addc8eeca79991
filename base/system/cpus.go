package system

import (
	"fmt"
	"io/fs"
	"math"
	"os"
	"path"
	"runtime"
	"slices"
	"strings"
)

// CPUs returns the number of CPUs that the process can use at once. GOMAXPROCS alone may be set higher than that.
func CPUs() int { return min(runtime.GOMAXPROCS(0), runtime.NumCPU()) }

// CPULimit returns how many cores the process can use on average. Unlike CPUs, it does not round a container's
// limit up. It reads several files.
func CPULimit() float64 { return min(float64(CPUs()), cgroupCPULimit(os.DirFS("/"))) }

// AllowForSyncs raises GOMAXPROCS by one on a machine with one or two CPUs. After [CoalesceTimers], the thread
// that syncs the log counts against that limit for most of each sync, so a flush would leave no thread for commands.
// It does nothing if GOMAXPROCS is set, or under a CPU limit, which a further thread would only use up sooner.
func AllowForSyncs() {
	if n := runtime.NumCPU(); needsSpareThread(n, os.Getenv("GOMAXPROCS"), cgroupCPULimit(os.DirFS("/"))) {
		runtime.GOMAXPROCS(n + 1)
	}
}

func needsSpareThread(cpus int, setting string, limit float64) bool {
	return cpus <= 2 && setting == "" && math.IsInf(limit, 1)
}

// cgroupCPULimit returns the lowest CPU quota of the process's cgroup and its parents, or infinity.
func cgroupCPULimit(root fs.FS) float64 {
	read := func(elements ...string) string {
		content, _ := fs.ReadFile(root, path.Join(elements...)) // a missing file sets no limit
		return string(content)
	}
	const mount = "sys/fs/cgroup"
	limit := math.Inf(1)
	for line := range strings.Lines(read("proc/self/cgroup")) {
		_, line, _ = strings.Cut(strings.TrimSpace(line), ":")
		controllers, group, _ := strings.Cut(line, ":")
		for dir, below := path.Clean("/"+group), ""; dir != below; dir, below = path.Dir(dir), dir {
			var text string
			if controllers == "" { // version 2
				text = read(mount, dir, "cpu.max")
			} else if slices.Contains(strings.Split(controllers, ","), "cpu") {
				text = read(mount, "cpu", dir, "cpu.cfs_quota_us") + " " + read(mount, "cpu", dir, "cpu.cfs_period_us")
			}
			var quota, period int64
			if _, err := fmt.Sscan(text, &quota, &period); err == nil && quota > 0 && period > 0 {
				limit = min(limit, float64(quota)/float64(period))
			}
		}
	}
	return limit
}
