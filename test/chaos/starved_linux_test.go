package chaos

import (
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"time"
)

// Three nodes that share a tenth of a core are slow, but do not spend it on elections.
func TestProcessStarved(t *testing.T) {
	alone(t)
	onlyLong(t)
	const maxElections = 5
	root, quota := "/sys/fs/cgroup/cpu", "cpu.cfs_quota_us"
	if _, err := os.Stat(root); err != nil {
		root, quota = "/sys/fs/cgroup", "cpu.max"
	}
	group := filepath.Join(root, fmt.Sprint("writ-starved-", os.Getpid()))
	if err := os.Mkdir(group, 0o700); err != nil {
		t.Skipf("SKIP: needs the right to make a cgroup: %v", err)
	}
	t.Cleanup(func() { _ = os.Remove(group) }) // after the nodes have ended
	set := func(file string, value int) {
		must(t, os.WriteFile(filepath.Join(group, file), fmt.Append(nil, value), 0o600))
	}
	r := start(t, ProcessConfig{Args: []string{"--shards", "32"}})
	ctx, nodes := within(t, 5*time.Minute), r.cluster.Nodes()
	highestTerm := func() (term uint64) {
		status, err := r.links.Status(ctx, nodes[0])
		must(t, err)
		for _, s := range status.GetShards() {
			term = max(term, s.GetTerm())
		}
		return term
	}
	r.deposits(ctx, "fed-", 256)
	before := highestTerm()
	for _, node := range nodes {
		set("cgroup.procs", r.process.nodes[node].PID())
	}
	set(quota, 10_000)
	r.deposits(within(t, time.Minute), "starved-", 500)
	set(quota, 1_000_000)
	after := highestTerm()
	t.Logf("the highest term went from %d to %d", before, after)
	if after > before+maxElections {
		t.Errorf("a shard had more than %d elections", maxElections)
	}
	r.audit()
}
