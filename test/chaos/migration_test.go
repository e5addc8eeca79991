package chaos

import (
	"context"
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"sync"
	"testing"
	"time"

	nodev1 "writ/proto/writ/node/v1"
	"writ/test/releases"
)

// buildFirst builds the first release, which has replication protocol 1, unless WRIT_FIRST_NODE names its binary.
var buildFirst = sync.OnceValues(func() (string, error) {
	if path := os.Getenv("WRIT_FIRST_NODE"); path != "" {
		return filepath.Abs(path)
	}
	return releases.Named("0.1.0").Binary()
})

// migration is a cluster of an earlier release under load, which goes on through all that
// is done to it.
type migration struct {
	*rig
	first string
	// finish ends the load and applies all checkers.
	finish func()
}

func startMigration(t *testing.T, config ProcessConfig) migration {
	t.Helper()
	t.Parallel()
	var err error
	config.Binary, err = buildFirst()
	must(t, err)
	return startRelease(t, config)
}

// startRelease starts the nodes with the binary that the configuration names.
func startRelease(t *testing.T, config ProcessConfig) migration {
	t.Helper()
	r := start(t, config)
	w, finish := r.load(lightLoad(t))
	more := func() {
		goal := w.History().Tally().Executed + 100
		must(t, eventually(within(t, 2*time.Minute), "commands", func(context.Context) error {
			if n := w.History().Tally().Executed; n < goal {
				return fmt.Errorf("%d of %d", n, goal)
			}
			return nil
		}))
	}
	more()
	return migration{r, config.Binary, func() {
		more()
		finish()
	}}
}

func (m migration) run(binary string, nodes ...string) {
	for _, node := range nodes {
		m.process.SetBinary(node, binary)
		must(m.t, m.cluster.Start(node))
	}
}

func (m migration) upgrade(nodes ...string) { m.run(m.cli.Binary, nodes...) }

func (m migration) refuses(node, words string) {
	m.t.Helper()
	if code, err := m.process.Exit(within(m.t, time.Minute), node); err != nil || code == 0 {
		m.t.Fatalf("%s: exit code %d, %v", node, code, err)
	}
	m.awaitLog(node, words)
}

// Shards that were written in format 3 split under load, without an operator's upgrade.
func TestProcessSplitAfterUpgrade(t *testing.T) {
	beside(t)
	if exec.Command("git", "cat-file", "-e", releases.Named("0.2.0").Commit).Run() != nil {
		t.Skip("SKIP: needs the repository's history")
	}
	binary, err := releases.Named("0.2.0").Binary()
	must(t, err)
	m, ctx := startRelease(t, ProcessConfig{Binary: binary, Args: []string{"--shards", "2"}}), within(t, 5*time.Minute)
	nodes := m.cluster.Nodes()
	m.kill(nodes...)
	m.upgrade(nodes...)
	must(t, AwaitReady(ctx, m.cluster, nodes...))
	splitter := Splitter{m.cluster, m.links}
	version, err := splitter.Order(ctx, &nodev1.SplitRequest{Order: &nodev1.SplitRequest_Total{Total: 4}})
	must(t, err)
	must(t, splitter.Await(ctx, version))
	must(t, splitter.AwaitDropped(ctx, m.process))
	if meta, err := splitter.Meta(ctx); len(meta.GetShards()) != 4 {
		t.Errorf("%d shards, want 4: %v", len(meta.GetShards()), err)
	}
	m.finish()
}

// Directories that the first release has left, in whatever state, are taken over with every
// command that was answered.
func TestProcessMigration(t *testing.T) {
	beside(t)
	if exec.Command("git", "cat-file", "-e", releases.Named("0.1.0").Commit).Run() != nil && os.Getenv("WRIT_FIRST_NODE") == "" {
		t.Skip("SKIP: needs the repository's history, or WRIT_FIRST_NODE")
	}
	all := []string{"n1", "n2", "n3"}
	t.Run("one node, without free space at first", func(t *testing.T) {
		m := startMigration(t, ProcessConfig{Nodes: all[:1]})
		m.kill("n1")
		m.process.SetEnv("n1", "WRIT_FREE_MIN_MB=1000000000")
		m.upgrade("n1")
		m.refuses("n1", "not enough free space to convert it")
		m.process.SetEnv("n1")
		m.run(m.first, "n1")
		must(t, AwaitReady(within(t, time.Minute), m.cluster, "n1"))
		m.kill("n1")
		m.upgrade("n1")
		m.finish()
		m.kill("n1")
		m.run(m.first, "n1")
		m.refuses("n1", "is of format 11")
	})
	t.Run("killed, and one is lost for good", func(t *testing.T) {
		m := startMigration(t, ProcessConfig{})
		m.kill(all...)
		m.upgrade("n1", "n3")
		m.deposits(within(t, time.Minute), "two-", 32)
		must(t, m.process.Wipe("n2"))
		m.upgrade("n2")
		m.finish()
	})
	t.Run("one is upgraded alone, against the manual", func(t *testing.T) {
		onlyLong(t)
		m := startMigration(t, ProcessConfig{})
		_, _, err := m.cluster.Stop(within(t, time.Minute), "n1")
		must(t, err)
		m.upgrade("n1")
		m.refuses("n1", "is running in format 1")
		m.run(m.first, "n1")
		must(t, AwaitReady(within(t, time.Minute), m.cluster, "n1"))
		m.kill(all...)
		m.upgrade(all...)
		m.finish()
	})
	t.Run("trimmed, and one is far behind", func(t *testing.T) {
		onlyLong(t)
		m := startMigration(t, ProcessConfig{Args: []string{"--shards", "1", "--verbose"}})
		m.kill("n3")
		for _, node := range all[:2] {
			m.awaitLog(node, "compacting logs")
		}
		m.kill(all[:2]...)
		m.upgrade(all...)
		m.awaitLog("n3", "snapshot installed")
		m.finish()
	})
	t.Run("killed while replicas move", func(t *testing.T) {
		onlyLong(t)
		m := startMigration(t, ProcessConfig{})
		must(t, m.process.Add("n4"))
		m.run(m.first, "n4")
		m.awaitLog("n4", "replica opened")
		<-time.After(rand.N(time.Second))
		m.kill(m.cluster.Nodes()...)
		m.upgrade(m.cluster.Nodes()...)
		var err error
		defer func(ofLoad *Links) { _ = ofLoad.Close() }(m.links)
		m.links, err = Dial(m.cluster)
		must(t, err)
		m.finish()
	})
	for name, pattern := range map[string]string{"a damaged log": "log/MANIFEST-*", "a damaged shard file": "shards/shard-0003-*"} {
		t.Run(name, func(t *testing.T) {
			onlyLong(t)
			m := startMigration(t, ProcessConfig{})
			m.kill(all...)
			m.truncate("n2", pattern)
			m.upgrade(all...)
			m.finish()
		})
	}
}
