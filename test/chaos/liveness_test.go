package chaos

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	nodev1 "writ/proto/writ/node/v1"
)

// The tests of this file hold a fault in place, and demand progress while it lasts.

// progressLimit bounds each wait. Without progress the tests would wait for ever.
const progressLimit = 2 * time.Minute

// bank has one account in each shard, and knows what each must hold.
type bank struct {
	*rig
	accounts map[uint32]string
	balances map[string]int64
	rounds   int
}

func (r *rig) openBank() *bank {
	r.t.Helper()
	ctx := within(r.t, progressLimit)
	b := &bank{rig: r, accounts: onePerShard(r.deposits(ctx, "live-", 48)), balances: map[string]int64{}}
	for _, account := range b.accounts {
		b.balances[account] = 100
	}
	if status, err := r.links.Status(ctx, r.running()[0]); err != nil || len(status.GetShards()) != len(b.accounts) {
		r.t.Fatalf("accounts in %d of %d shards: %v", len(b.accounts), len(status.GetShards()), err)
	}
	return b
}

// wantProgress transfers money between all pairs of shards, each transfer through one node
// alone. All must commit and settle, and each node must find the lanes of all shards empty.
func (b *bank) wantProgress(nodes ...string) {
	b.t.Helper()
	ctx := within(b.t, progressLimit)
	b.rounds++
	var ops []Op
	for from, payer := range b.accounts {
		for to, payee := range b.accounts {
			if from != to {
				op := Op{Action: Transfer, Account: payer, To: payee, Amount: int64(1 + (from+uint32(b.rounds))%2), Key: fmt.Sprint(b.rounds, " ", payer, " ", payee)}
				b.balances[payer], b.balances[payee] = b.balances[payer]-op.Amount, b.balances[payee]+op.Amount
				ops = append(ops, op)
			}
		}
	}
	through := func(i int) Door {
		return &Rounds{Links: b.links, Nodes: []string{nodes[i%len(nodes)]}, Patience: 10 * time.Second}
	}
	b.each(len(ops), func(i int) error {
		if a := through(i).Do(ctx, ops[i]); a.Verdict != Executed {
			return fmt.Errorf("transfer %q through %s: %v %s", ops[i].Key, nodes[i%len(nodes)], a.Code, a.Text)
		}
		return nil
	})
	for i, node := range nodes {
		for shard, account := range b.accounts {
			must(b.t, eventually(ctx, fmt.Sprintf("shard %d, asked through %s", shard, node), func(ctx context.Context) error {
				if a, want := through(i).Do(ctx, Op{Action: Read, Account: account}), (Balance{Amount: b.balances[account]}); a.Balance != want {
					return fmt.Errorf("%s holds %+v, want %+v %s", account, a.Balance, want, a.Text)
				}
				return b.lanesEmpty(ctx, node, shard)
			}))
		}
	}
}

func (r *rig) lanesEmpty(ctx context.Context, node string, shard uint32) error {
	lanes, err := r.links.Admin(node).ListLanes(ctx, &nodev1.ListLanesRequest{Shard: shard})
	if err != nil {
		return err
	}
	lane, err := lanes.Recv()
	if errors.Is(err, io.EOF) {
		return nil
	}
	return errors.Join(err, fmt.Errorf("a lane waits: %v", lane))
}

// awaitStatus waits until the output of "writ cluster status" at a node is as wanted.
func (r *rig) awaitStatus(node string, wanted func(string) bool) {
	r.t.Helper()
	must(r.t, eventually(within(r.t, progressLimit), "the status at "+node, func(ctx context.Context) error {
		res, err := r.cli.Run(ctx, "cluster", "status", "--addr", r.cluster.Addrs(node).GRPC)
		if err == nil && (res.Code != 0 || !wanted(string(res.Stdout))) {
			pause(ctx, 500*time.Millisecond)
			return fmt.Errorf("%s%s", res.Stdout, res.Stderr)
		}
		return err
	}))
}

func contains(parts ...string) func(string) bool {
	return func(text string) bool {
		return !slices.ContainsFunc(parts, func(part string) bool { return !strings.Contains(text, part) })
	}
}

// archiveLog runs "writ backup run" until the test ends.
func (r *rig) archiveLog() (archive string) {
	archive = filepath.Join(r.t.TempDir(), "archive")
	ctx, stop := context.WithCancel(context.Background())
	var running sync.WaitGroup
	running.Go(func() {
		_, _ = r.cli.Run(ctx, "backup", "run", "--unencrypted", "--to", archive, "--log-every", "1s", "--share", "100", "--addr", r.addr())
	})
	r.t.Cleanup(func() {
		stop()
		running.Wait()
	})
	return archive
}

// awaitPoint waits until the archived log reaches beyond a time.
func (r *rig) awaitPoint(ctx context.Context, archive string, at time.Time) {
	r.t.Helper()
	must(r.t, eventually(ctx, "the archived log", func(ctx context.Context) error {
		pause(ctx, 300*time.Millisecond)
		res, _ := r.cli.Run(ctx, "backup", "list", "--from", archive, "--json")
		var list struct {
			Backups []struct{ Log []struct{ To time.Time } }
		}
		_ = json.Unmarshal(res.Stdout, &list)
		for _, b := range list.Backups {
			if len(b.Log) > 0 && b.Log[len(b.Log)-1].To.After(at) {
				return nil
			}
		}
		return fmt.Errorf("%s%s", res.Stdout, res.Stderr)
	}))
}

// cutLink drops all packets between two nodes.
func cutLink(n *Networked, a, b string) error { return errors.Join(n.Drop(a, b), n.Drop(b, a)) }

// blockPort drops what some nodes send to one address of another.
func blockPort(n *Networked, node, address string, from ...string) (err error) {
	_, port, _ := net.SplitHostPort(address)
	for _, sender := range from {
		err = errors.Join(err, n.do(node, "iptables -w -A INPUT -p tcp -s "+n.seat(sender).IP+" --dport "+port+" -j DROP"))
	}
	return err
}

// n1 and n2 never exchange a packet, from before their first start to the end.
func TestProcessNetworkBrokenLink(t *testing.T) {
	beside(t)
	r, n := prepareLAN(t, ProcessConfig{Args: []string{"--shards", "4"}})
	ctx := within(t, 10*time.Minute)
	must(t, cutLink(n, "n1", "n2"))
	r.up("n1", "n2", "n3")
	r.awaitStatus("n3", contains("n1: cannot reach n2 directly, and goes through n3", "n2: cannot reach n1 directly, and goes through n3"))

	var mu sync.Mutex
	calls := map[string]bool{}
	receiver := httptest.NewUnstartedServer(http.HandlerFunc(func(_ http.ResponseWriter, req *http.Request) {
		mu.Lock()
		defer mu.Unlock()
		calls[req.Header.Get("Idempotency-Key")] = true
	}))
	must(t, receiver.Listener.Close())
	var err error
	receiver.Listener, err = net.Listen("tcp", net.JoinHostPort(n.config.LAN.address(254), "0")) // the test's own end of the LAN
	must(t, err)
	receiver.Start()
	defer receiver.Close()
	b, archive, sinks := r.openBank(), r.archiveLog(), filepath.Join(t.TempDir(), "sinks.json")
	must(t, os.WriteFile(sinks, fmt.Appendf(nil, `{"pay": {"subscribe": {"account": ["writ.account.v1.Posted"]}, "http": {"url": %q, "key_window": "24h"}}}`, receiver.URL), 0o600))
	r.succeeds("sinks", "set", "-f", sinks, "--addr", r.cluster.Addrs("n2").GRPC)

	b.wantProgress("n1", "n2", "n3")
	mu.Lock()
	if got, want := len(calls), 2*len(b.accounts)*(len(b.accounts)-1); got != want { // a posting at each end of a transfer
		t.Errorf("the sink has delivered %d events, want %d", got, want)
	}
	mu.Unlock()
	r.awaitPoint(within(t, progressLimit), archive, time.Now())

	// Each through the node that it cannot reach.
	for _, pair := range [][2]string{{"n1", "n2"}, {"n2", "n1"}} {
		r.succeeds("cluster", "drain", pair[0], "--wait", progressLimit.String(), "--addr", r.cluster.Addrs(pair[1]).GRPC)
	}
	b.wantProgress("n1", "n2", "n3")
	must(t, AwaitReady(ctx, r.cluster, "n1", "n2", "n3"))
	for _, node := range r.cluster.Nodes() { // the alert for a stalled backup depends on this metric
		r.awaitMetric(node, `writ_backup_log_timestamp_seconds [1-9]`)
	}
	r.audit()
}

// One cluster meets one lasting fault after the other.
func TestProcessNetworkHeldFaults(t *testing.T) {
	beside(t)
	r, n := prepareLAN(t, ProcessConfig{Args: []string{"--shards", "4"}})
	all := r.cluster.Nodes()
	r.up(all...)
	b := r.openBank()
	for _, fault := range []struct {
		name   string
		long   bool
		begin  func() error
		status string
	}{
		{"one-way loss", false, func() error { return n.Drop("n1", "n2") }, "n1: cannot reach n2 directly"},
		{"gRPC port blocked for one node", false, func() error { return blockPort(n, "n3", n.Addrs("n3").GRPC, "n2") }, "n2: cannot reach the gRPC port of n3 directly"},
		{"gRPC port blocked for all nodes", false, func() error { return blockPort(n, "n2", n.Addrs("n2").GRPC, "n1", "n3") }, "cannot reach the gRPC port of n2, directly or through"},
		{"Raft port blocked for one node", true, func() error { return blockPort(n, "n1", n.Addrs("n1").Raft, "n3") }, "n3: cannot reach the Raft port of n1 directly"},
		{"gossip port blocked for one node", true, func() error {
			return errors.Join(blockPort(n, "n1", n.Addrs("n1").Gossip, "n2"), n.do("n1", "iptables -w -A INPUT -p udp -s "+n.seat("n2").IP+" -j DROP"))
		}, ""},
		{"broken link", true, func() error { return cutLink(n, "n2", "n3") }, "n2: cannot reach n3 directly"},
		{"slow link", false, func() error { _, err := n.Throttle("n3"); return err }, ""},
	} {
		if fault.long && !long() {
			continue
		}
		r.awaitPreferredLeaders() // so that each node leads a shard
		t.Log(fault.name)
		must(t, fault.begin())
		b.wantProgress(all...)
		r.awaitStatus("n1", contains(fault.status))
		must(t, n.Mend())
		r.awaitStatus("n1", func(text string) bool { return !strings.Contains(text, "cannot reach") })
	}

	t.Log("the node that a backup calls is cut off from the others")
	archive := r.archiveLog()
	r.awaitPoint(within(t, progressLimit), archive, time.Now())
	must(t, errors.Join(cutLink(n, "n1", "n2"), cutLink(n, "n1", "n3")))
	b.wantProgress("n2", "n3")
	r.awaitPoint(within(t, time.Minute), archive, time.Now())
	r.succeeds("backup", "create", "--unencrypted", "--to", t.TempDir(), "--share", "100", "--addr", r.addr())
	must(t, n.Mend())
	must(t, AwaitReady(within(t, progressLimit), r.cluster, all...))
	r.audit()
}

// awaitPreferredLeaders waits until every shard is led by its preferred node, and these are spread over the nodes.
func (r *rig) awaitPreferredLeaders() {
	r.t.Helper()
	must(r.t, eventually(within(r.t, progressLimit), "the preferred leaders", func(ctx context.Context) error {
		status, err := r.links.Status(ctx, r.running()[0])
		leaders := map[string]bool{}
		for i, place := range status.GetMeta().GetShards() {
			leaders[place.GetPreferred()] = true
			if status.GetShards()[i].GetLeader() != place.GetPreferred() {
				return fmt.Errorf("shard %d is not led by %s", place.GetShard(), place.GetPreferred())
			}
		}
		if err == nil && len(leaders) < min(len(r.running()), len(status.GetShards())) {
			return fmt.Errorf("only %v lead", leaders)
		}
		return err
	}))
}

// Each sync of n3 takes longer than an election timeout, and every majority needs n3.
func TestProcessSlowDiskAndDeadNode(t *testing.T) {
	beside(t)
	r := startWithFaultPoints(t, "--shards", "3")
	b := r.openBank()
	r.awaitPreferredLeaders()
	must(t, Arm(r.cluster, "n3", "before-append", "delay", 1500*time.Millisecond))
	r.kill("n1")
	b.wantProgress("n2", "n3")
}
