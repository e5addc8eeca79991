package node_test

import (
	"context"
	"errors"
	"fmt"
	"hash/crc32"
	"maps"
	"os"
	"sync"
	"testing"
	"time"

	"google.golang.org/grpc/metadata"

	"writ/actors/client"
	"writ/base/model"
	"writ/base/testutil"
	"writ/cmd/node/internal/testnode"
	"writ/cmd/node/node"
	"writ/internal/tools/adminclient"
	accountv1 "writ/proto/writ/account/v1"
	nodev1 "writ/proto/writ/node/v1"
	"writ/sharding"
	"writ/sharding/shardmap"
	"writ/test/helpers/secured"
)

// testCluster runs real nodes in this process, each with its own ports and
// directory.
type testCluster struct {
	t     *testing.T
	dir   string
	names []string
	nodes map[string]*node.Node
	join  []string
	conf  func(*node.Config)
	// credentials is nil in an open cluster.
	credentials *secured.Credentials
}

// newCluster starts an open cluster. A test of several nodes normally uses newSecuredCluster.
func newCluster(t *testing.T, size int, conf func(*node.Config)) *testCluster {
	t.Helper()
	return newClusterWith(t, nil, size, conf)
}

// newSecuredCluster starts a cluster that has TLS and tokens if it has several nodes.
func newSecuredCluster(t *testing.T, size int, conf func(*node.Config)) *testCluster {
	t.Helper()
	return newClusterWith(t, secured.IfSeveral(t, size), size, conf)
}

func newClusterWith(t *testing.T, credentials *secured.Credentials, size int, conf func(*node.Config)) *testCluster {
	t.Helper()
	c := &testCluster{t: t, dir: t.TempDir(), nodes: map[string]*node.Node{}, conf: conf, credentials: credentials}
	for i := range size {
		c.names = append(c.names, fmt.Sprintf("n%d", i+1))
	}
	t.Cleanup(c.stop)
	c.start()
	return c
}

func (c *testCluster) config(name string) node.Config {
	// Only the clusters of one test share a name. Nodes keep calling a stopped member's port, which a node
	// of another test may have by then, and two clusters with one name report a split brain.
	cluster := fmt.Sprintf("test-%d-%x", os.Getpid(), crc32.ChecksumIEEE([]byte(c.t.Name())))
	cfg := testnode.Config(c.dir, cluster, name, c.names)
	cfg.Join, cfg.Logger = c.join, testnode.Logger(c.t, name)
	if c.conf != nil {
		c.conf(&cfg)
	}
	c.credentials.Configure(&cfg)
	return cfg
}

// start starts all nodes and waits until every shard is served.
func (c *testCluster) start() {
	c.t.Helper()
	c.restart(c.names...)
}

// restart starts nodes that were stopped, with the ports that they get now, and
// waits until every shard is served.
func (c *testCluster) restart(names ...string) {
	c.t.Helper()
	c.join = nil
	for _, n := range c.nodes {
		c.join = append(c.join, n.Addresses().Gossip)
	}
	for _, name := range names {
		c.nodes[name] = testnode.Start(c.t, c.config(name))
		c.join = append(c.join, c.nodes[name].Addresses().Gossip)
	}
	c.awaitReady()
}

func (c *testCluster) awaitReady() {
	c.t.Helper()
	for _, n := range c.nodes {
		testnode.AwaitReady(c.t, n)
	}
}

// settle waits until every shard is led by the node that should, as all nodes see it:
// no leadership moves by itself then. Its calls have the given metadata.
func (c *testCluster) settle(pairs ...string) {
	c.t.Helper()
	for _, name := range c.names {
		admin := c.adminOf(name)
		eventually(c.t, func(ctx context.Context) (any, error) {
			st, err := admin.Status(metadata.AppendToOutgoingContext(ctx, pairs...), &nodev1.StatusRequest{})
			if err != nil {
				return nil, err
			}
			preferred := map[uint32]string{}
			for _, p := range st.GetMeta().GetShards() {
				preferred[p.GetShard()] = p.GetPreferred()
			}
			for _, s := range st.GetShards() {
				if want := preferred[s.GetShard()]; want == "" || s.GetLeader() != want {
					return nil, fmt.Errorf("%s: shard %d is led by %q, %q should", name, s.GetShard(), s.GetLeader(), want)
				}
			}
			return nil, nil
		})
	}
}

// stop stops all nodes at once, in order.
func (c *testCluster) stop() {
	ctx, cancel := context.WithTimeout(context.Background(), 30*time.Second)
	defer cancel()
	var wg sync.WaitGroup
	for name, n := range c.nodes {
		wg.Go(func() {
			if err := n.Stop(ctx); err != nil {
				c.t.Errorf("stop %s: %v", name, err)
			}
		})
	}
	wg.Wait()
	clear(c.nodes)
}

func (c *testCluster) addresses() []string {
	var list []string
	for _, name := range c.names {
		list = append(list, c.nodes[name].Addresses().GRPC)
	}
	return list
}

func (c *testCluster) client() *client.Client {
	c.t.Helper()
	cl, err := client.New(c.credentials.Client(c.addresses()...))
	noError(c.t, err)
	c.t.Cleanup(func() { _ = cl.Close() })
	return cl
}

func (c *testCluster) admin() nodev1.AdminServiceClient {
	c.t.Helper()
	return c.adminOf(c.names[0])
}

func (c *testCluster) adminOf(name string) nodev1.AdminServiceClient {
	c.t.Helper()
	conn, err := c.credentials.Dial(c.nodes[name].Addresses().GRPC)
	noError(c.t, err)
	c.t.Cleanup(func() { _ = conn.Close() })
	return nodev1.NewAdminServiceClient(conn)
}

// shardOf returns the shard of an entity, in a cluster that has four.
func (c *testCluster) shardOf(kind, id string) uint32 {
	return sharding.Locate(4, model.Ref{Tenant: c.credentials.Tenant(), Kind: kind, ID: id})
}

// leader is who leads the shard of an entity.
func (c *testCluster) leader(kind, id string) (shard uint32, leader string) {
	c.t.Helper()
	admin := c.admin()
	leader = eventually(c.t, func(ctx context.Context) (string, error) {
		st, err := admin.Status(ctx, &nodev1.StatusRequest{})
		if err != nil {
			return "", err
		}
		shards, err := shardmap.Of(st.GetMeta())
		if err != nil {
			return "", err
		}
		shard = shards.Locate(model.Ref{Tenant: c.credentials.Tenant(), Kind: kind, ID: id})
		if leader := adminclient.ShardOf(st, shard).GetLeader(); leader != "" {
			return leader, nil
		}
		return "", fmt.Errorf("shard %d has no leader", shard)
	})
	return shard, leader
}

// content is a shard's content in numbers and hash.
type content struct {
	Keys, Effects, Numbered, Applied, Entities uint64
	Hash                                       string
}

// audit audits every shard until all rest, and fails the test if anything is wrong.
func (c *testCluster) audit() map[uint32]content {
	c.t.Helper()
	admin, last := c.admin(), map[uint32]content{}
	// What rests in one shard may have made work in another one, which comes back.
	return eventually(c.t, func(context.Context) (map[uint32]content, error) {
		before := last
		last = map[uint32]content{}
		for shard := range uint32(4) {
			last[shard] = c.auditShard(admin, shard)
		}
		if !maps.Equal(before, last) {
			return nil, fmt.Errorf("the content changes: %v, before %v", last, before)
		}
		return last, nil
	})
}

// auditShard audits one shard, once no rows of it are pending.
func (c *testCluster) auditShard(admin nodev1.AdminServiceClient, shard uint32) content {
	c.t.Helper()
	res := eventually(c.t, func(ctx context.Context) (*nodev1.AuditShardResponse, error) {
		res, err := compared(ctx, admin, shard, client.NewKey())
		if err == nil && res.GetRowsPending() > 0 {
			err = fmt.Errorf("%d rows are pending", res.GetRowsPending())
		}
		return res, err
	})
	if len(res.GetFindings()) > 0 || !res.GetReplicasEqual() || res.GetEffects() != res.GetKeysLive()+res.GetKeysExpired() {
		c.t.Errorf("audit of shard %d: %v", shard, res)
	}
	return content{
		Keys: res.GetKeysLive() + res.GetKeysExpired(), Effects: res.GetEffects(), Numbered: res.GetRowsNumbered(),
		Applied: res.GetApplied(), Entities: res.GetEntities(), Hash: fmt.Sprintf("%x", res.GetReplicas()[0].GetHash()),
	}
}

// compared is an audit for which all replicas have answered: one that has not proves
// nothing.
func compared(ctx context.Context, admin nodev1.AdminServiceClient, shard uint32, audit string) (*nodev1.AuditShardResponse, error) {
	res, err := admin.AuditShard(ctx, &nodev1.AuditShardRequest{Shard: shard, Audit: audit})
	for _, r := range res.GetReplicas() {
		if r.GetError() != "" {
			err = errors.Join(err, fmt.Errorf("replica on %s: %s", r.GetNode(), r.GetError()))
		}
	}
	return res, err
}

func eventually[T any](t *testing.T, try func(context.Context) (T, error)) T {
	t.Helper()
	return testutil.WaitFor(t, try)
}

func eur(amount int64) *accountv1.Deposit {
	return &accountv1.Deposit{AmountMinor: amount, Currency: "EUR"}
}

func balance(t *testing.T, cl *client.Client, id string) int64 {
	t.Helper()
	res, err := cl.Read(t.Context(), "account", id, client.ReadOptions{})
	if err != nil {
		t.Fatalf("read %s: %v", id, err)
	}
	b, _ := res.State.(*accountv1.Balance)
	return b.GetAmountMinor()
}

func reasonOf(err error) string {
	if e, ok := errors.AsType[*client.Error](err); ok {
		return e.Reason
	}
	return ""
}

func noError(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// stopNodes stops some of the nodes, which restart can start again.
func (c *testCluster) stopNodes(names ...string) {
	c.t.Helper()
	for _, name := range names {
		noError(c.t, c.nodes[name].Stop(c.t.Context()))
		delete(c.nodes, name)
	}
}

func second[T any](_ T, err error) error { return err }
