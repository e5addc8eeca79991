package cli

import (
	"context"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"writ/cmd/node/internal/testnode"
	"writ/cmd/node/node"
	"writ/internal/tools/exitcode"
)

// byHand is a cluster whose nodes do not form it by themselves, as in production.
type byHand struct {
	t     *testing.T
	dir   string
	names []string
	nodes map[string]*node.Node
}

func newByHand(t *testing.T, names ...string) *byHand {
	t.Helper()
	c := &byHand{t: t, dir: t.TempDir(), names: names, nodes: map[string]*node.Node{}}
	t.Cleanup(func() { c.stop(names...) })
	return c
}

func (c *byHand) config(name string) node.Config {
	cfg := testnode.Config(c.dir, c.t.Name(), name, c.names)
	cfg.Init, cfg.Shards, cfg.Logger = false, 1, testnode.Logger(c.t, name)
	for _, n := range c.nodes {
		cfg.Join = append(cfg.Join, n.Addresses().Gossip)
	}
	return cfg
}

func (c *byHand) start(names ...string) {
	for _, name := range names {
		c.nodes[name] = testnode.Start(c.t, c.config(name))
	}
}

func (c *byHand) stop(names ...string) {
	for _, name := range names {
		if n := c.nodes[name]; n != nil {
			noError(c.t, n.Stop(context.Background()))
			delete(c.nodes, name)
		}
	}
}

func (c *byHand) call(name, args string) result {
	return call(c.t, append(strings.Fields(args), "--addr", c.nodes[name].Addresses().GRPC)...)
}

func (c *byHand) awaitHint(name string) {
	eventually(c.t, func() bool {
		return strings.Contains(c.nodes[name].Readiness().Reasons["formation"], "writ cluster init")
	})
}

const depositOnce = `submit --entity account/alice --key k --command Deposit --data {"amount_minor":5,"currency":"EUR"}`

func TestInitNeedsAllInitialNodes(t *testing.T) {
	t.Parallel()
	c := newByHand(t, "n1", "n2", "n3")
	c.start("n2")
	c.call("n2", "cluster init --wait 0s").says(t, exitcode.Failed, "waiting for n1")
	c.start("n1")
	c.call("n1", "cluster init --wait 0s").says(t, exitcode.Failed, "n3 (not seen in gossip)")

	// Neither the failed attempts nor a dry run form the cluster later.
	c.start("n3")
	c.call("n3", "cluster init --wait 1m --dry-run").says(t, 0, "would form a new cluster of n1, n2, n3")
	c.awaitHint("n1")
	c.awaitHint("n2")
	c.call("n3", "cluster init --wait 1m").says(t, 0, "formed cluster", "n1, n2, n3")
	for _, n := range c.nodes {
		testnode.AwaitReady(t, n)
	}
	c.call("n2", depositOnce).says(t, 0, "executed")

	// A node that is replaced under its name needs no step, even if it is the first.
	c.stop("n1")
	noError(t, os.RemoveAll(filepath.Join(c.dir, "n1")))
	c.start("n1")
	c.call("n1", "cluster init --wait 1m").says(t, 0, "exists already")
	c.call("n2", depositOnce).says(t, 0, "replayed")
}

func TestMissingVolumeFormsNoCluster(t *testing.T) {
	t.Parallel()
	c := newByHand(t, "n1")
	c.start("n1")
	c.call("n1", "cluster init").says(t, 0, "formed cluster")
	c.call("n1", depositOnce).says(t, 0, "executed")
	c.stop("n1")

	dir, volume := filepath.Join(c.dir, "n1"), filepath.Join(c.dir, "volume")
	noError(t, os.Rename(dir, volume))
	c.start("n1")
	c.awaitHint("n1")
	c.stop("n1")

	noError(t, os.RemoveAll(dir))
	noError(t, os.Rename(volume, dir))
	c.start("n1")
	c.call("n1", depositOnce).says(t, 0, "replayed")
}

func TestDirectoryThatHadTokensNeedsThem(t *testing.T) {
	t.Parallel()
	c := newByHand(t, "n1")
	open, guarded := c.config("n1"), c.config("n1")
	open.Insecure = true
	withTokens(t, `{"app": "default"}`)(&guarded)
	for _, cfg := range []node.Config{open, guarded, guarded} {
		c.nodes["n1"] = testnode.Start(t, cfg)
		c.stop("n1")
	}
	for _, step := range []struct {
		flag   string
		status int
	}{{"--json", exitcode.Failed}, {"--dry-run", 0}, {"--yes", 0}} {
		if _, err := node.Start(t.Context(), open); err == nil || !strings.Contains(err.Error(), "writ security open") {
			t.Fatalf("a start without tokens, before %s: %v", step.flag, err)
		}
		call(t, "security", "open", "--dir", open.Dir, step.flag).says(t, step.status)
	}
	c.nodes["n1"] = testnode.Start(t, open)
}

func TestServeRefusesToBeOpenBeforeItWrites(t *testing.T) {
	t.Parallel()
	for _, exposed := range []string{"--grpc", "--http", "--gossip", "--raft", "--hooks", "--http-api"} {
		dir := filepath.Join(t.TempDir(), "n1")
		args := []string{"serve", "--id", "n1", "--cluster", "c", "--initial-nodes", "n1", "--dir", dir, "--join-only", exposed, ":0"}
		for _, flag := range []string{"--grpc", "--http", "--gossip", "--raft"} {
			if flag != exposed {
				args = append(args, flag, "127.0.0.1:0")
			}
		}
		call(t, args...).says(t, exitcode.Failed, "beyond loopback (:0)", "--insecure")
		if _, err := os.Stat(dir); err == nil {
			t.Errorf("%s: the node has created its directory", exposed)
		}
	}
}
