package nodetest

import (
	"context"
	"crypto/tls"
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
	"writ/base/socket"
	"writ/cmd/node/internal/testnode"
	"writ/cmd/node/node"
)

// Cluster is a cluster with the nodes n1, n2, … that stops when its test ends. Call its methods from the
// test's goroutine. Its client may be used from any goroutine.
type Cluster struct {
	tb      testing.TB
	name    string
	dir     string
	secrets string // the directory from which the nodes read secrets
	names   []string
	members map[string]*member
	kinds   func() []entity.Definer
	changes []func(*node.Config)
	client  *client.Client

	credentials Credentials
}

// Credentials let the methods of a [Cluster] call nodes that require TLS and tokens.
type Credentials struct {
	// TLS verifies the nodes' certificates. If it is nil, the connections do not use TLS.
	TLS *tls.Config
	// ClientToken is the token of [Cluster.Client].
	ClientToken string
	// Tenant is the tenant of ClientToken. The default is "default".
	Tenant string
	// AuditToken needs the permission "audit". Audit, Quiesce and Leader use it.
	AuditToken string
	// DefinitionsToken needs the permission "definitions". DefineSinks, DefineSources and Webhook use it.
	DefinitionsToken string
}

type member struct {
	log     *slog.Logger
	running atomic.Pointer[node.Node] // nil while the node is killed
}

// Start starts a cluster with four shards and waits until it serves. Each time a node starts, it gets its
// kinds from the given function, and the optional "changes" functions can alter its configuration. The methods
// of Cluster use neither a token nor TLS.
func Start(tb testing.TB, size int, kinds func() []entity.Definer, changes ...func(*node.Config)) *Cluster {
	tb.Helper()
	return StartWithCredentials(tb, Credentials{}, size, kinds, changes...)
}

// StartWithCredentials is like [Start], for nodes whose "changes" functions give them certificates or tokens.
func StartWithCredentials(tb testing.TB, credentials Credentials, size int, kinds func() []entity.Definer, changes ...func(*node.Config)) *Cluster {
	tb.Helper()
	if size < 1 {
		tb.Fatalf("a cluster of %d nodes: it needs one, and three to outlive a kill", size)
	}
	// Give the cluster a unique name, so that its nodes ignore those of another test, which may reuse the
	// port of a killed node.
	c := &Cluster{tb: tb, name: "test-" + client.NewKey(), dir: tb.TempDir(), members: map[string]*member{}, kinds: kinds, changes: changes}
	c.secrets = filepath.Join(c.dir, "secrets")
	c.credentials = credentials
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

// connect creates the client. A node's port changes when it restarts, so the client is configured with each
// node's first address, and a custom dialer maps that address to the current one.
func (c *Cluster) connect() {
	c.tb.Helper()
	var first []string
	for _, name := range c.names {
		first = append(first, c.Addresses(name).GRPC)
	}
	dial := func(ctx context.Context, address string) (net.Conn, error) {
		name := c.names[slices.Index(first, address)]
		n := c.members[name].running.Load()
		if n == nil {
			return nil, fmt.Errorf("node %s is killed", name)
		}
		return socket.Dial(ctx, n.Addresses().GRPC)
	}
	var err error
	c.client, err = client.New(client.Config{Addresses: first, Dial: dial, TLS: c.credentials.TLS, Token: c.credentials.ClientToken})
	c.must(err)
	c.tb.Cleanup(func() { _ = c.client.Close() }) // the code under test may have closed it
}

// Client returns a regular Go client for the cluster. It reaches all nodes, also after they restart.
func (c *Cluster) Client() *client.Client { return c.client }

// Addresses returns the addresses on which a running node listens. A restart changes them.
func (c *Cluster) Addresses(name string) node.Addresses {
	c.tb.Helper()
	return c.Node(name).Addresses()
}

// Node returns the running node with the given name. The result is no longer valid once that node restarts.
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

// Kill stops a node abruptly. Its calls fail, and the other nodes must detect the failure and elect new
// leaders. As in a power cut, the node loses what it has not synced, and a restart replays its log.
func (c *Cluster) Kill(name string) {
	c.tb.Helper()
	c.must(c.member(name, true).running.Swap(nil).Kill())
}

// Restart starts killed nodes with their data, and waits until they serve. The restarted nodes and those that
// are already running must together be a majority of the cluster.
func (c *Cluster) Restart(names ...string) {
	c.tb.Helper()
	for _, name := range names {
		m := c.member(name, false)
		cfg := testnode.Config(c.dir, c.name, name, c.names)
		cfg.Kinds, cfg.Logger, cfg.Secrets = c.kinds(), m.log, c.secrets
		cfg.AcceptChanges, cfg.ForgetTokens = true, true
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
