package system

import (
	"math"
	"testing"
	"testing/fstest"
)

func TestCgroupCPULimit(t *testing.T) {
	t.Parallel()
	for name, tt := range map[string]struct {
		groups string
		files  map[string]string
		want   float64
	}{
		"no cgroups":       {"", nil, math.Inf(1)},
		"no limit":         {"0::/\n", map[string]string{"cpu.max": "max 100000\n"}, math.Inf(1)},
		"a parent's limit": {"0::/a/b\n", map[string]string{"a/cpu.max": "25000 100000\n", "a/b/cpu.max": "50000 100000\n"}, 0.25},
		"version 1, in a container": {
			"3:cpuset:/\n2:cpu,cpuacct:/docker/x\n", map[string]string{"cpu/cpu.cfs_quota_us": "5000\n", "cpu/cpu.cfs_period_us": "10000\n"}, 0.5,
		},
	} {
		root := fstest.MapFS{"proc/self/cgroup": {Data: []byte(tt.groups)}}
		for file, content := range tt.files {
			root["sys/fs/cgroup/"+file] = &fstest.MapFile{Data: []byte(content)}
		}
		if got := cgroupCPULimit(root); got != tt.want {
			t.Errorf("%s: got %v, want %v", name, got, tt.want)
		}
	}
}

func TestOnlyASmallMachineWithoutLimitsGetsASpareThread(t *testing.T) {
	t.Parallel()
	unlimited := math.Inf(1)
	for _, tt := range []struct {
		cpus    int
		setting string
		limit   float64
		want    bool
	}{{1, "", unlimited, true}, {2, "", unlimited, true}, {3, "", unlimited, false}, {2, "2", unlimited, false}, {2, "", 1.5, false}} {
		if got := needsSpareThread(tt.cpus, tt.setting, tt.limit); got != tt.want {
			t.Errorf("%+v: got %t", tt, got)
		}
	}
}
