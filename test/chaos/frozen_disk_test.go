package chaos

import (
	"context"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/protobuf/types/known/anypb"

	"writ/base/testutil"
	nodev1 "writ/proto/writ/node/v1"
	writv1 "writ/proto/writ/v1"
)

// startWithFaultPoints starts a cluster whose binary has the fault points.
func startWithFaultPoints(t *testing.T, args ...string) *rig {
	t.Helper()
	binary, err := buildFaults()
	must(t, err)
	return start(t, ProcessConfig{Binary: binary, Args: args})
}

// arm arms fault points of a running node, or disarms them with the action none.
func (r *rig) arm(node, action string, points ...string) {
	r.t.Helper()
	for _, point := range points {
		must(r.t, Arm(r.cluster, node, point, action, 0))
	}
}

// The disk of a leader freezes: flushes of the shard files hang, or writes to the log, or both. The process and
// its heartbeats go on, and yet leadership moves. The node says which shards are suspended, never answers from
// its old state, and comes back when the disk answers. In the end, one flush fails.
func TestProcessFrozenDisk(t *testing.T) {
	beside(t)
	r, ctx := startWithFaultPoints(t), within(t, 8*time.Minute)
	nodes := r.cluster.Nodes()
	_, finish := r.load(lightLoad(t))
	for i, points := range [][]string{{"before-flush"}, {"before-append"}, {"before-append", "before-flush"}} {
		node := nodes[i]
		r.awaitPreferredLeaders()
		r.arm(node, "hold", points...)
		_, err := r.links.Leaders(within(t, 45*time.Second), others(r.cluster, node))
		must(t, err)
		r.awaitUnready(node, "suspended: a ", "hanging")
		r.wantAlive(ctx, node)
		status, err := r.links.Status(ctx, node)
		must(t, err)
		if !slices.ContainsFunc(status.GetShards(), func(s *nodev1.ShardStatus) bool { return s.GetState() == "suspended" && s.GetReason() != "" }) {
			t.Errorf("no shard of %s is listed as suspended: %v", node, status.GetShards())
		}
		prefix := fmt.Sprint("cold", i, "-")
		r.deposits(ctx, prefix, 32)
		r.each(32, func(n int) error {
			a := call(within(t, 5*time.Second), r.links.Entity(node), Op{Action: Read, Account: fmt.Sprint(prefix, n)})
			if a.Verdict == Executed && a.Balance.Amount != 100 {
				return fmt.Errorf("%s answers from its old state: %+v", node, a)
			}
			return nil
		})
		r.arm(node, "none", points...)
		must(t, AwaitReady(within(t, time.Minute), r.cluster, nodes...))
	}

	r.arm("n2", "error", "before-flush")
	r.awaitLog("n2", "reopening a failed replica")
	finish()
	if text := r.process.Since("n2"); len(regexp.MustCompile(`replica failed.*injected`).FindAllString(text, -1)) != 1 || strings.Contains(text, "quarantined") {
		t.Errorf("want one failed replica, and none in quarantine:\n%s", text)
	}
}

// A leader gets SIGTERM while clients hold streams open and never close them, also when it has lost its
// majority or its disk hangs. It exits with status 0 within ten seconds, and says what it has left undone.
func TestProcessStop(t *testing.T) {
	alone(t)
	r, ctx := startWithFaultPoints(t, "--shards", "1"), within(t, 5*time.Minute)
	nodes := r.cluster.Nodes()
	for _, c := range []struct {
		name, logged string
		frozen       []string
		isolated     bool
	}{
		{name: "healthy"},
		{name: "no majority", isolated: true},
		{name: "frozen shard file", frozen: []string{"before-flush"}, logged: "the stop did not finish in time, while closing files: shards "},
		{name: "frozen disk", frozen: []string{"before-flush", "before-append"}, logged: "the stop did not finish in time, while "},
	} {
		r.awaitPreferredLeaders()
		leaders, err := r.links.Leaders(ctx, nodes)
		must(t, err)
		node := leaders[0]
		health, err := grpc_health_v1.NewHealthClient(r.links.conns[node]).Watch(ctx, &grpc_health_v1.HealthCheckRequest{Service: "readiness"})
		must(t, err)
		_, err = health.Recv()
		must(t, err)
		r.openStream(ctx, node, c.name+" idle")
		send := r.openStream(ctx, node, c.name)
		r.arm(node, "hold", c.frozen...)
		var paused []string
		if c.isolated {
			paused = others(r.cluster, node)
		}
		for _, other := range paused {
			must(t, r.cluster.Pause(other))
		}
		var sent []Op
		for i := range 32 {
			sent = append(sent, send(fmt.Sprint(c.name, i)))
		}
		testutil.AtMost(t, "the stop of a leader, "+c.name, r.stop(node), 10*time.Second)
		r.awaitLog(node, c.logged)
		for _, other := range paused {
			must(t, r.cluster.Resume(other))
		}
		r.up(node)
		answers := Resend(ctx, &Library{Client: r.client}, sent)
		if got := r.balances(ctx, []string{c.name})[c.name].Amount; got != int64(1+len(sent)) {
			t.Errorf("%s: %d deposits make %d: %+v", c.name, 1+len(sent), got, answers)
		}
	}
	r.audit()
}

// openStream opens a stream of commands to a node, and has one deposit to an account answered. It returns a
// function that sends another deposit, whose answer nobody reads.
func (r *rig) openStream(ctx context.Context, node, account string) (send func(key string) Op) {
	r.t.Helper()
	stream, err := r.links.Entity(node).SubmitStream(ctx)
	must(r.t, err)
	send = func(key string) Op {
		op := Op{Action: Deposit, Account: account, Key: key, Amount: 1}
		command, err := anypb.New(op.Command())
		must(r.t, err)
		must(r.t, stream.Send(&writv1.SubmitRequest{Entity: &writv1.EntityRef{Kind: "account", Id: account}, IdempotencyKey: key, Command: command}))
		return op
	}
	send("first")
	_, err = stream.Recv()
	must(r.t, err)
	return send
}
