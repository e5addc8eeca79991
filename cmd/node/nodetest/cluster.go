package nodetest

import (
	"context"
	"fmt"
	"log/slog"
	"net"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"testing"

	"writ/actors/client"
	"writ/actors/entity"
	"writ/cmd/node/internal/testnode"
	"writ/cmd/node/node"
)

// Cluster is the nodes n1, n2, … of one test, and ends with it. Call its methods from the
// test's goroutine; its client may be used from any.
type Cluster struct {
	tb      testing.TB
	name    string
	dir     string
	secrets string // the nodes' directory of them
	names   []string
	members map[string]*member
	kinds   func() []entity.Definer
	changes []func(*node.Config)
	client  *client.Client
}

type member struct {
	log     *slog.Logger
	running atomic.Pointer[node.Node] // nil: killed
}

// Start starts a cluster of four shards and waits until it serves. At each start of a node,
// kinds is called and changes may alter its configuration. The cluster's own calls have
// neither token nor TLS.
func Start(tb testing.TB, size int, kinds func() []entity.Definer, changes ...func(*node.Config)) *Cluster {
	tb.Helper()
	if size < 1 {
		tb.Fatalf("a cluster of %d nodes: it needs one, and three to outlive a kill", size)
	}
	// A name of its own: the port of a killed node may go to another test's.
	c := &Cluster{tb: tb, name: "test-" + client.NewKey(), dir: tb.TempDir(), members: map[string]*member{}, kinds: kinds, changes: changes}
	c.secrets = filepath.Join(c.dir, "secrets")
	for i := range size {
		name := fmt.Sprint("n", i+1)
		c.names, c.members[name] = append(c.names, name), &member{log: testnode.Logger(tb, name)}
	}
	tb.Cleanup(c.end)
	c.Restart(c.names...)
	c.connect()
	return c
}

func (c *Cluster) must(err error) {
	c.tb.Helper()
	if err != nil {
		c.tb.Fatal(err)
	}
}

// connect makes a client that finds each node under its first address, whatever port it has now.
func (c *Cluster) connect() {
	c.tb.Helper()
	var first []string
	for _, name := range c.names {
		first = append(first, c.Addresses(name).GRPC)
	}
	var err error
	c.client, err = client.New(client.Config{Addresses: first, Dial: func(ctx context.Context, address string) (net.Conn, error) {
		name := c.names[slices.Index(first, address)]
		n := c.members[name].running.Load()
		if n == nil {
			return nil, fmt.Errorf("node %s is killed", name)
		}
		return new(net.Dialer).DialContext(ctx, "tcp", n.Addresses().GRPC)
	}})
	c.must(err)
	c.tb.Cleanup(func() { _ = c.client.Close() }) // the code under test may have closed it
}

// Client is the client of production. It knows all nodes, also after their restarts.
func (c *Cluster) Client() *client.Client { return c.client }

// Addresses are where a running node listens. A restart changes them.
func (c *Cluster) Addresses(name string) node.Addresses {
	c.tb.Helper()
	return c.Node(name).Addresses()
}

// Node is a running node. A restart replaces it.
func (c *Cluster) Node(name string) *node.Node {
	c.tb.Helper()
	return c.member(name, true).running.Load()
}

func (c *Cluster) member(name string, running bool) *member {
	c.tb.Helper()
	m := c.members[name]
	switch {
	case m == nil:
		c.tb.Fatalf("there is no node %q, only %v", name, c.names)
	case running && m.running.Load() == nil:
		c.tb.Fatalf("node %s is killed: restart it first", name)
	case !running && m.running.Load() != nil:
		c.tb.Fatalf("node %s runs: kill it first", name)
	}
	return m
}

func (c *Cluster) running() []string {
	return slices.DeleteFunc(slices.Clone(c.names), func(name string) bool { return c.members[name].running.Load() == nil })
}

// Kill ends a node without any hand-over: its calls break off, and the others must notice and
// elect. Its files stay whole, as after the end of a process, not as after a power cut.
func (c *Cluster) Kill(name string) {
	c.tb.Helper()
	c.must(c.member(name, true).running.Swap(nil).Kill())
}

// Restart starts killed nodes with their data, and waits until they serve. Name enough of them
// for a majority.
func (c *Cluster) Restart(names ...string) {
	c.tb.Helper()
	for _, name := range names {
		m := c.member(name, false)
		cfg := testnode.Config(c.dir, c.name, name, c.names)
		cfg.Kinds, cfg.Logger, cfg.Secrets = c.kinds(), m.log, c.secrets
		for _, other := range c.running() {
			cfg.Join = append(cfg.Join, c.Addresses(other).Gossip)
		}
		for _, change := range c.changes {
			change(&cfg)
		}
		c.secrets = cfg.Secrets
		m.running.Store(testnode.Start(c.tb, cfg))
	}
	for _, name := range names {
		testnode.AwaitReady(c.tb, c.Node(name))
	}
}

func (c *Cluster) end() {
	var ending sync.WaitGroup
	for _, name := range c.running() {
		n := c.members[name].running.Load()
		select {
		case err := <-n.Failed():
			c.tb.Errorf("node %s has failed: %v", name, err)
		default:
		}
		ending.Go(func() {
			if err := n.Kill(); err != nil {
				c.tb.Errorf("end node %s: %v", name, err)
			}
		})
	}
	ending.Wait()
}
