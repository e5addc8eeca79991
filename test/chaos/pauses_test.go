package chaos

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"sync"
	"testing"
	"time"

	"writ/actors/client"
	"writ/base/testutil"
)

// The tests of this file measure for how long shards do not answer. No round is left out: the limit applies to
// the median round, so that one slow sync of the machine does not decide, and longestPause applies to all.
const longestPause = 3 * time.Second

// disturbance is something that happens to one node, and is then undone.
type disturbance struct {
	name     string
	limit    time.Duration
	do, undo func(node string) error
	// avoided means that the client does not know the node. A call to a silent node waits for the client's own timeout.
	avoided bool
	// planned means that no shard loses its leader without warning, and that undoing it counts too.
	planned bool
}

// Each node in turn is killed, falls silent, is restarted and is drained, while a Go client calls every shard.
func TestProcessPauses(t *testing.T) {
	alone(t)
	r, n := prepareLAN(t, ProcessConfig{Args: []string{"--keep-leading-when-slow"}}) // or a node that keeps freezing would lead nothing
	r.up(n.Nodes()...)
	accounts := onePerShard(r.deposits(within(t, time.Minute), "probe-", 64))
	stop := func(node string) error {
		testutil.AtMost(t, "the stop of "+node, r.stop(node), 10*time.Second)
		return nil
	}
	drain := func(flag string) func(string) error {
		return func(node string) error {
			r.succeeds("cluster", "drain", node, flag, "--addr", r.addr())
			return nil
		}
	}
	for _, d := range []disturbance{
		{name: "a kill", limit: 500 * time.Millisecond, do: n.Kill, undo: n.Start},
		{name: "a freeze", limit: 3 * time.Second, do: n.Pause, undo: n.Resume, avoided: true},
		{name: "a pulled cable", limit: 3 * time.Second, do: n.Disconnect, undo: n.Connect, avoided: true},
		{name: "a freeze of a node that the client calls", limit: 5 * time.Second, do: n.Pause, undo: n.Resume},
		{name: "a restart", limit: 500 * time.Millisecond, do: stop, undo: n.Start, planned: true},
		{name: "a drain", limit: 500 * time.Millisecond, do: drain("--wait=30s"), undo: drain("--undo"), planned: true},
	} {
		var pauses, elsewhere []time.Duration
		var attempts []int
		for _, node := range n.Nodes() {
			own, other, most := r.disturb(d, node, accounts)
			pauses, elsewhere, attempts = append(pauses, own), append(elsewhere, other), append(attempts, most)
		}
		t.Logf("%s: pauses of %v, delays at other shards of %v, and at most %v attempts", d.name, pauses, elsewhere, attempts)
		judgePauses(t, d.name, pauses, d.limit, max(d.limit, longestPause))
		if slices.Sort(attempts); !d.planned && testutil.Timed() && attempts[len(attempts)/2] > 2 {
			t.Errorf("%s costs a command more than one retry", d.name)
		}
		if d.name == "a kill" { // far less than any failover takes
			median, _ := spread(elsewhere)
			testutil.AtMost(t, "the median delay at shards with other leaders", median, 40*time.Millisecond)
		}
	}
	r.audit()
}

// disturb runs one round. It returns the longest pause of the shards that the node led, the slowest command at
// the other shards, and the most attempts that a command needed.
func (r *rig) disturb(d disturbance, node string, accounts map[uint32]string) (own, other time.Duration, attempts int) {
	r.t.Helper()
	ctx, called := within(r.t, 3*time.Minute), r.cluster.Nodes()
	if d.avoided {
		called = others(r.cluster, node)
	}
	r.awaitPreferredLeaders()
	leaders, err := r.links.Leaders(ctx, r.cluster.Nodes())
	must(r.t, err)
	undo := sync.OnceFunc(func() {
		must(r.t, d.undo(node))
		must(r.t, AwaitReady(ctx, r.cluster, r.cluster.Nodes()...))
		r.awaitPreferredLeaders()
	})
	probes, began := r.probe(called, slices.Collect(maps.Values(accounts)), 20*time.Millisecond, func() {
		must(r.t, d.do(node))
		if d.planned {
			undo()
		}
	})
	undo()
	for shard, account := range accounts {
		p := probes[account]
		if leaders[shard] == node || d.planned {
			own = max(own, p.Pause(began))
		}
		for _, op := range p.Between(began, time.Now()) {
			attempts = max(attempts, op.Answer.Calls)
			if leaders[shard] != node {
				other = max(other, op.Return-op.Call)
			}
		}
	}
	return own, other, attempts
}

// probe sends deposits to each account through a new client of some nodes, from before a disturbance until each
// has been answered after it. It returns the probes by account, and when the disturbance began. No command may fail.
func (r *rig) probe(nodes, accounts []string, every time.Duration, disturb func()) (probes map[string]*Probe, began time.Time) {
	r.t.Helper()
	cl, err := client.New(client.Config{Addresses: Endpoints(r.cluster, nodes...)})
	must(r.t, err)
	defer func() { _ = cl.Close() }()
	ctx, stop := context.WithTimeout(r.t.Context(), 3*time.Minute)
	var running sync.WaitGroup
	defer running.Wait()
	defer stop()
	probes = map[string]*Probe{}
	for _, account := range accounts {
		p := &Probe{Account: account, Door: &Library{Client: cl}, Every: every, Patience: 30 * time.Second, Prefix: client.NewKey()}
		probes[account] = p
		running.Go(func() { p.Run(ctx) })
	}
	awaitAnswers := func(sentAfter time.Time) {
		must(r.t, eventually(ctx, "an answer to each probe", func(context.Context) error {
			for account, p := range probes {
				if !p.Past(sentAfter) {
					return fmt.Errorf("%s has none", account)
				}
			}
			return nil
		}))
	}
	awaitAnswers(time.Now().Add(10 * every)) // by then the client knows the leaders
	began = time.Now()
	disturb()
	awaitAnswers(time.Now())
	for _, p := range probes {
		for _, op := range p.Ops() {
			if op.Answer.Verdict != Executed {
				r.t.Errorf("a command has failed: %+v", op)
			}
		}
	}
	return probes, began
}

func judgePauses(t *testing.T, cause string, pauses []time.Duration, usual, longest time.Duration) {
	t.Helper()
	median, greatest := spread(pauses)
	testutil.AtMost(t, "the median pause for "+cause, median, usual)
	testutil.AtMost(t, "the longest pause for "+cause, greatest, longest)
}

// A pause is the longest time between two replies of a shard, from the order to split until the parent is removed.
func TestProcessSplitPauses(t *testing.T) {
	alone(t)
	const probes = 8 // so that both halves have one, but for one split in 128
	r := start(t, ProcessConfig{})
	ctx, splitter := within(t, 10*time.Minute), Splitter{r.cluster, r.links}
	r.succeeds("cluster", "split", "--auto", "off", "--addr", r.addr())
	byShard := map[uint32][]string{}
	for account, shard := range r.deposits(ctx, "a", 2000) {
		byShard[shard] = append(byShard[shard], account)
	}
	var pauses []time.Duration
	for shard, accounts := range byShard {
		all, began := r.probe(r.cluster.Nodes(), accounts[:probes], 5*time.Millisecond, func() {
			version, err := splitter.Begin(ctx, shard)
			must(t, err)
			must(t, splitter.Await(ctx, version))
			must(t, splitter.AwaitDropped(ctx, r.process))
		})
		var longest time.Duration
		for _, p := range all {
			longest = max(longest, p.Pause(began))
		}
		pauses = append(pauses, longest)
	}
	r.audit()
	judgePauses(t, "a split", pauses, 50*time.Millisecond, 250*time.Millisecond)
}
