package chaos

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"os"
	"os/exec"
	"slices"
	"strings"
	"testing"
	"time"
)

// skipWithoutLAN skips a test where no LAN can be made, and says why.
func skipWithoutLAN(t *testing.T) {
	t.Helper()
	if err := LANTools(); err != nil {
		t.Skipf("SKIP: no network of namespaces: %v", err)
	}
}

// prepareLAN makes a cluster of processes in a LAN that does not run yet.
func prepareLAN(t *testing.T, config ProcessConfig) (*rig, *Networked) {
	t.Helper()
	skipWithoutLAN(t)
	n, err := NewNetworked(withDefaults(t, config))
	must(t, err)
	return rigOf(t, n, n.Process), n
}

// prepareSecuredLAN is prepareLAN with TLS and tokens.
func prepareSecuredLAN(t *testing.T, config ProcessConfig) *rig {
	t.Helper()
	skipWithoutLAN(t)
	n, err := NewNetworked(withDefaults(t, config))
	must(t, err)
	var hosts []net.IP
	for _, node := range n.Nodes() {
		hosts = append(hosts, net.ParseIP(n.seat(node).IP))
	}
	n.config.Credentials = newCredentials(t, hosts...)
	return rigOf(t, n, n.Process)
}

// The driver's network by itself: each fault does what it says, can be undone, and
// outlives a node; a signal reaches the node.
func TestDriverNetwork(t *testing.T) {
	beside(t)
	r, n := prepareLAN(t, ProcessConfig{Nodes: []string{"a", "b"}, Args: []string{"--shards", "1"}})
	ctx := within(t, 2*time.Minute)
	r.up("a", "b")
	// hears tells whether a node can connect to the other one, within a second.
	hears := func(from, to string) bool {
		ip, err := n.IP(to)
		must(t, err)
		return n.inside(from, "timeout", "1", "bash", "-c", "exec 3<>/dev/tcp/"+ip+"/7401") == nil
	}
	awaitBothHear := func() {
		must(t, eventually(ctx, "nodes that hear each other", func(context.Context) error {
			if !hears("a", "b") || !hears("b", "a") {
				return errors.New("one does not hear the other")
			}
			return nil
		}))
	}
	awaitBothHear()

	must(t, n.Disconnect("a"))
	if hears("a", "b") || hears("b", "a") || Alive(ctx, n, "a") {
		t.Error("a node without a cable is heard")
	}
	must(t, n.Connect("a"))
	must(t, AwaitReady(ctx, n, "a"))

	// A connection needs both ways; what is lost on one of them is counted there.
	must(t, n.Drop("a", "b"))
	must(t, n.Kill("b"))
	must(t, n.Start("b"))
	r.wantAlive(ctx, "b")
	must(t, eventually(ctx, "a dropped packet", func(context.Context) error { // an attempt can time out before it sends one
		if hears("a", "b") {
			return &finalError{errors.New("b hears a over a cut wire")}
		}
		return n.inside("b", "sh", "-c", "iptables -w -nvxL INPUT | awk '$3 == \"DROP\" && $1 > 0 { lost = 1 } END { exit !lost }'")
	}))
	if n.inside("a", "sh", "-c", "iptables -w -nL INPUT | grep -q DROP") == nil {
		t.Error("a loses what comes from b, too")
	}
	must(t, n.Lose("a"))
	how, err := n.Throttle("a")
	must(t, err)
	t.Logf("a slow link: %s", how)
	must(t, n.inside("a", "sh", "-c", "tc qdisc show dev eth0 | grep -E 'netem|tbf'"))
	must(t, n.Mend())
	must(t, n.Mend()) // no fault to undo, no error
	awaitBothHear()
	if n.inside("a", "sh", "-c", "tc qdisc show dev eth0 | grep -E 'netem|tbf'") == nil {
		t.Error("the link is still slow")
	}

	must(t, n.Pause("a"))
	if Alive(ctx, n, "a") {
		t.Error("a frozen node answers")
	}
	must(t, n.Resume("a"))
	r.stop("a")
}

// lanStandIn is this test binary with a LAN, until it is killed.
func lanStandIn() {
	lan, err := NewLAN()
	if err != nil {
		_, _ = fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
	if _, err := lan.Seat(); err != nil {
		_, _ = fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
	_, _ = os.Stdout.WriteString(lan.leg() + "\n")
	_, _ = io.Copy(io.Discard, os.Stdin)
}

// A LAN is gone once its process is, even if that is killed; nothing has to sweep.
func TestDriverNetworkEndsWithItsProcess(t *testing.T) {
	beside(t)
	skipWithoutLAN(t)
	self, err := os.Executable()
	must(t, err)
	cmd := exec.Command(self, "lan")
	cmd.Stderr, cmd.SysProcAttr = os.Stderr, childAttributes()
	in, err := cmd.StdinPipe()
	must(t, err)
	defer func() { _ = in.Close() }()
	out, err := cmd.StdoutPipe()
	must(t, err)
	must(t, cmd.Start())
	leg, err := bufio.NewReader(out).ReadString('\n')
	must(t, err)
	leg = strings.TrimSpace(leg)
	if _, err := net.InterfaceByName(leg); err != nil {
		t.Fatalf("%s: %v", leg, err)
	}
	must(t, cmd.Process.Kill())
	_ = cmd.Wait() // it was killed
	must(t, eventually(within(t, 30*time.Second), "the end of "+leg, func(context.Context) error {
		if _, err := net.InterfaceByName(leg); err == nil {
			return errors.New("it is still there")
		}
		return nil
	}))
}

// Faults of the network strike under load, one by one, and together with others that begin before they are
// healed. The long form adds those of processes, clocks and disks.
func TestProcessNemesis(t *testing.T) {
	beside(t)
	binary, err := buildFaults() // its runs are so small that the faults strike merges
	must(t, err)
	r := prepareSecuredLAN(t, ProcessConfig{Binary: binary, Args: []string{"--free-min-mb", lowDiskMB}})
	singles := []Fault{FaultCut, FaultOneWay, FaultHalf, FaultLoss, FaultSlow}
	if long() {
		must(t, r.process.MakeSmall("n2", smallDiskSize))
		singles = append(singles, FaultKill, FaultPause, FaultStorm, FaultRolling, FaultAll, FaultSplit, FaultClock, FaultSlowDisk, FaultFullDisk)
	}
	nodes, random, hold := r.cluster.Nodes(), rand.New(rand.NewPCG(seed(t), 30)), pick(2*time.Second, 6*time.Second)
	r.up(nodes...)
	steps := slices.Concat(
		Plan(random.Uint64(), nodes, singles, len(singles), hold),
		PlanPairs(random.Uint64(), nodes, []Fault{FaultSlow, FaultHalf, FaultOneWay, FaultCut, FaultLoss, FaultPause, FaultKill},
			[]Fault{FaultKill, FaultPause, FaultStorm, FaultSplit}, pick(2, 7), hold))
	r.hurt(WorkloadConfig{Seed: random.Uint64(), Clients: pick(6, 12), Accounts: 60, Registers: pick(8, 30), Think: 50 * time.Millisecond}, steps)
}

// All nodes are killed, and each comes back with an address that was another's: first all three in a circle,
// and then two of them.
func TestProcessAddressesChange(t *testing.T) {
	beside(t)
	r, ctx := start(t, ProcessConfig{}), within(t, 3*time.Minute)
	r.deposits(ctx, "addr-", 20)
	nodes := r.cluster.Nodes()
	for _, others := range [][]string{{"n2", "n3"}, {"n2"}} {
		r.kill(nodes...)
		for _, other := range others {
			r.process.SwapAddrs("n1", other)
		}
		r.connect()
		r.up(nodes...)
		must(t, r.links.AwaitMembers(ctx, nodes, len(nodes)))
		if !r.deposit(ctx, "addr-1", "open-addr-1", 100).Replayed {
			t.Error("a key was forgotten")
		}
	}
	r.audit()
}
