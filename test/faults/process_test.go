//go:build faults

package faults_test

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"writ/actors/entity"
	"writ/base/fault"
	"writ/base/testutil"
	"writ/sharding"
	"writ/test/chaos"
	"writ/test/faults"
	"writ/test/helpers/secured"
)

const (
	transfers = 12
	deposit   = 1000
	amount    = 7
	shards    = 8 // the program's default
)

// town is a cluster whose program has the fault points.
type town struct {
	t     *testing.T
	nodes *chaos.Process
	links *chaos.Links
	cli   chaos.CLI

	credentials *secured.Credentials
}

func newTown(t *testing.T, args ...string) *town {
	t.Helper()
	return newTownOf(t, nil, args...)
}

// newTownOf is a town with the given nodes; three by default.
func newTownOf(t *testing.T, names []string, args ...string) *town {
	t.Helper()
	binary, err := chaos.Build("cmd/node", "faults")
	if err != nil {
		t.Fatal(err)
	}
	credentials, dir := secured.New(t, secured.Options{}), t.TempDir()
	credentials.CheckLogs(t, dir)
	nodes := chaos.Prepare(t, chaos.ProcessConfig{Binary: binary, Dir: dir, Nodes: names, Cluster: "faults", Args: args, Credentials: credentials})
	w := &town{t: t, nodes: nodes, cli: chaos.CLI{Binary: binary, Credentials: credentials}, credentials: credentials}
	w.up(nodes.Nodes()...)
	if w.links, err = chaos.Dial(nodes); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = w.links.Close() })
	return w
}

// timeout bounds a step that hangs. On a machine with a load of ten for each processor
// a cluster may elect leaders for two minutes before it gets on.
const timeout = 4 * time.Minute

func (w *town) within() (context.Context, context.CancelFunc) {
	return context.WithTimeout(w.t.Context(), timeout)
}

// up starts nodes, and waits until all nodes are ready.
func (w *town) up(nodes ...string) {
	w.t.Helper()
	ctx, cancel := w.within()
	defer cancel()
	if err := cmp.Or(chaos.Up(ctx, w.nodes, nodes...), chaos.AwaitReady(ctx, w.nodes, w.nodes.Nodes()...)); err != nil {
		w.t.Fatal(err)
	}
}

func (w *town) addrs() string { return strings.Join(chaos.Endpoints(w.nodes, w.nodes.Nodes()...), ",") }

func shardOf(account string) uint32 {
	return sharding.Locate(shards, entity.Ref{Tenant: secured.Tenant, Kind: "account", ID: account})
}

func (w *town) leader(account string) string {
	w.t.Helper()
	ctx, cancel := w.within()
	defer cancel()
	leaders, err := w.links.Leaders(ctx, w.nodes.Nodes())
	if err != nil {
		w.t.Fatal(err)
	}
	return leaders[shardOf(account)]
}

// arm arms a point, and waits for the node's answer unless the point has killed it.
// Background work reaches some points, so a node can die there before it has answered.
func (w *town) arm(node string, point fault.Name, action fault.Action) {
	w.t.Helper()
	address, answered := w.credentials.URL(w.nodes.Addrs(node).HTTP+"/debug/fault"), make(chan error, 1)
	go func() {
		res, err := w.credentials.HTTP(secured.Operate).PostForm(address, url.Values{"point": {string(point)}, "action": {string(action)}})
		if err == nil {
			_ = res.Body.Close()
			if res.StatusCode != http.StatusOK {
				err = errors.New(res.Status)
			}
		}
		answered <- err
	}()
	var err error
	testutil.WaitUntil(w.t, "the answer of "+node, func() bool {
		select {
		case err = <-answered:
			return true
		default:
			return w.struck(node, point)
		}
	})
	if err != nil && !w.struck(node, point) {
		w.t.Fatalf("arm %s on %s: %v", point, node, err)
	}
}

// submitted is what `writ submit --json` prints.
type submitted struct {
	Executed, Replayed, Rejected, Failed int
	// stderr says why commands have failed.
	stderr string
}

func (w *town) submit(lines ...string) submitted {
	w.t.Helper()
	s, err := w.trySubmit(lines...)
	if err != nil {
		w.t.Fatal(err)
	}
	return s
}

func (w *town) trySubmit(lines ...string) (s submitted, err error) {
	file := filepath.Join(w.t.TempDir(), "commands")
	if err := os.WriteFile(file, []byte(strings.Join(lines, "\n")+"\n"), 0o600); err != nil {
		return s, err
	}
	ctx, cancel := w.within()
	defer cancel()
	res, err := w.cli.Run(ctx, "submit", "--addr", w.addrs(), "--file", file, "--issued-at", time.Now().Format(time.RFC3339Nano), "--json", "--timeout", (timeout - 10*time.Second).String())
	if err != nil {
		return s, err
	}
	if err := json.Unmarshal(res.Stdout, &s); err != nil {
		return s, fmt.Errorf("submit: %w: %s %s", err, res.Stdout, res.Stderr)
	}
	s.stderr = string(res.Stderr)
	return s, nil
}

func (w *town) balance(account string) (amount, pending int64) {
	w.t.Helper()
	ctx, cancel := w.within()
	defer cancel()
	res, err := w.cli.Run(ctx, "read", "--addr", w.addrs(), "--kind", "account", "--id", account, "--json")
	if err != nil {
		w.t.Fatal(err)
	}
	var answer struct {
		State struct {
			AmountMinor      json.Number `json:"amount_minor"`
			PendingTransfers json.Number `json:"pending_transfers"`
		} `json:"state"`
	}
	if err := json.Unmarshal(res.Stdout, &answer); err != nil {
		w.t.Fatalf("read: %v: %s %s", err, res.Stdout, res.Stderr)
	}
	amount, _ = answer.State.AmountMinor.Int64()       // absent: 0
	pending, _ = answer.State.PendingTransfers.Int64() // absent: 0
	return amount, pending
}

// struck reports whether a point has killed a node since its start.
func (w *town) struck(node string, point fault.Name) bool {
	return strings.Contains(w.nodes.Since(node), fmt.Sprintf("fault point %s: %s", point, fault.Crash))
}

// awaitStrike waits until a point has killed a node. It returns false if the node has lost the leadership of the
// account's shard before that, so that the load goes to another node.
func (w *town) awaitStrike(node, account string, point fault.Name) bool {
	w.t.Helper()
	ctx, cancel := w.within()
	defer cancel()
	for !w.struck(node, point) {
		if account != "" && w.followsOf(ctx, node, shardOf(account)) {
			return w.struck(node, point)
		}
		select {
		case <-time.After(10 * time.Millisecond):
		case <-ctx.Done():
			w.t.Fatalf("point %s was not reached in %s:\n%s", point, node, w.nodes.Logs(node, 20))
		}
	}
	return true
}

// followsOf says whether a node knows another one as the leader of a shard.
func (w *town) followsOf(ctx context.Context, node string, shard uint32) bool {
	status, err := w.links.StatusOnce(ctx, node)
	if err != nil {
		return false // it is harmed, perhaps
	}
	for _, s := range status.GetShards() {
		if s.GetShard() == shard {
			return s.GetLeader() != "" && s.GetLeader() != node
		}
	}
	return false
}

// awaitExit waits until a node has died.
func (w *town) awaitExit(node string) {
	w.t.Helper()
	ctx, cancel := w.within()
	defer cancel()
	if _, err := w.nodes.Exit(ctx, node); err != nil {
		w.t.Fatalf("%s has not died: %v", node, err)
	}
}

// restart starts a node that has died, and waits until the cluster is ready.
func (w *town) restart(node string) {
	w.t.Helper()
	w.up(node)
}

func (w *town) audit() chaos.AuditReport {
	w.t.Helper()
	ctx, cancel := w.within()
	defer cancel()
	report, err := w.cli.Audit(ctx, w.addrs())
	if err != nil {
		w.t.Fatal(err)
	}
	if err := report.Verdict(); err != nil {
		w.t.Error(err)
	}
	return report
}

func command(account, key, body string) string {
	return fmt.Sprintf(`{"kind":"account","id":%q,"key":%q,"command":{"@type":"type.googleapis.com/writ.account.v1.%s,"currency":"EUR"}}`,
		account, key, body)
}

// TestPoints kills a process at each boundary while transfers run, retries
// every command with its key, and then wants each to have taken effect once:
// balances, the audit of all keys, lanes and replicas, and replays of all commands.
// Each case needs a sound cluster and waits most of the time, so two clusters share
// the points.
func TestPoints(t *testing.T) {
	t.Parallel()
	const towns = 2
	cases := casesOf(faults.Source, faults.Destination, faults.Drained)
	for i := range towns {
		t.Run(fmt.Sprintf("town-%d", i), func(t *testing.T) {
			t.Parallel()
			var mine []faults.Case
			for at := i; at < len(cases); at += towns {
				mine = append(mine, cases[at])
			}
			newTown(t).attack(mine)
		})
	}
}

// casesOf are the cases that harm one of the victims.
func casesOf(victims ...faults.Victim) []faults.Case {
	return slices.DeleteFunc(faults.Cases(), func(c faults.Case) bool { return !slices.Contains(victims, c.Victim) })
}

// attack kills a process at each boundary of the cases.
func (w *town) attack(cases []faults.Case) {
	for _, c := range cases {
		if !w.t.Run(string(c.Point), func(t *testing.T) {
			w := *w
			w.t = t
			w.act(c)
		}) {
			w.t.FailNow() // the nodes may still be down
		}
	}
}

func (w *town) act(c faults.Case) {
	t, name := w.t, string(c.Point)
	payer, receiver := "payer-"+name, "receiver-"+name
	if got := w.submit(command(payer, "open-"+name, fmt.Sprintf(`Deposit","amountMinor":%d`, deposit))); got.Executed+got.Replayed != 1 {
		t.Fatalf("deposit: %+v", got)
	}
	led := payer
	if c.Victim == faults.Destination {
		led = receiver
	}
	var lines []string
	var first submitted
	var victim string
	for {
		load := w.transfers(name, payer, receiver, len(lines))
		lines = append(lines, load...)
		var done submitted
		var hit bool
		victim, done, hit = w.strike(c, led, load)
		first.Executed += done.Executed
		first.Replayed += done.Replayed
		first.Rejected += done.Rejected
		first.Failed += done.Failed
		if hit {
			break
		}
		t.Logf("%s gave its leadership away before it was harmed: again", victim)
	}
	again := w.submit(lines...)
	if first.Failed+first.Rejected+again.Failed+again.Rejected != 0 || first.Executed+first.Replayed != len(lines) || again.Replayed != len(lines) {
		t.Errorf("first %+v, then %+v: want %d executed and then replayed", first, again, len(lines))
	}
	sent := int64(len(lines) * amount)
	report := w.audit()
	paid, pending := w.balance(payer)
	got, _ := w.balance(receiver)
	if paid != deposit-sent || got != sent || pending != 0 {
		t.Errorf("payer holds %d, receiver %d, %d transfers pending: want %d and %d", paid, got, pending, deposit-sent, sent)
	}
	t.Logf("%s: %s was killed; %d keys, %d effects, %d events applied, nothing lost or doubled", c.Boundary, victim, report.Keys, report.Effects, report.Applied)
}

// transfers are commands with keys that were not used before.
func (w *town) transfers(name, payer, receiver string, from int) (lines []string) {
	for n := from; n < from+transfers; n++ {
		lines = append(lines, command(payer, fmt.Sprintf("t-%s-%d", name, n), fmt.Sprintf(`Transfer","to":%q,"amountMinor":%d`, receiver, amount)))
	}
	return lines
}

// strike has the leader of an account's shard harmed while it gets a load, and brings
// it through. It returns whom it harmed and what became of the load; no hit, if the
// leadership went to another node before the load could reach the point.
func (w *town) strike(c faults.Case, led string, lines []string) (victim string, done submitted, hit bool) {
	t := w.t
	victim = w.leader(led)
	w.arm(victim, c.Point, fault.Crash)
	var moved move
	watched := led
	switch c.Victim { //nolint:exhaustive // the others need no order
	case faults.Drained:
		// The drain leads to the fault, which can strike the victim before it has answered.
		if err := w.drain(victim, false); err != nil && !w.struck(victim, c.Point) {
			t.Fatal(err)
		}
		watched = "" // it is to lose the leadership
	case faults.Mover:
		moved = w.move(shardOf(led), victim)
	}
	var err error
	load := make(chan struct{})
	go func() {
		defer close(load)
		done, err = w.trySubmit(lines...)
	}()
	hit = w.awaitStrike(victim, watched, c.Point)
	if !hit {
		w.arm(victim, c.Point, fault.None)
		hit = w.struck(victim, c.Point) // a follower reaches some points too
	}
	<-load // the other nodes must serve it
	if hit {
		w.awaitExit(victim)
		w.restart(victim)
	}
	if err != nil {
		t.Fatal(err)
	}
	switch c.Victim { //nolint:exhaustive // as above
	case faults.Drained:
		if err := w.drain(victim, true); err != nil {
			t.Fatal(err)
		}
	case faults.Mover:
		w.awaitMoved(moved)
	}
	return victim, done, hit
}

func (w *town) drain(node string, undo bool) error {
	ctx, cancel := w.within()
	defer cancel()
	args := []string{"cluster", "drain", "--addr", w.addrs(), "--wait", "0s", node}
	if undo {
		args = append(args, "--undo")
	}
	res, err := w.cli.Run(ctx, args...)
	if err == nil && res.Code != 0 {
		err = fmt.Errorf("drain: exit %d: %s", res.Code, res.Stderr)
	}
	return err
}

// TestPointsWhileKeysExpire: deposits go on, and are counted, whatever happens in
// the flush that drops forgotten keys.
func TestPointsWhileKeysExpire(t *testing.T) {
	t.Parallel()
	w := newTown(t, "--window", "2s", "--retry-horizon", "1s")
	var keys, deposits int64
	one := func() {
		ctx, cancel := w.within()
		defer cancel()
		for executed := false; !executed; {
			keys++
			got := w.submit(command("a", fmt.Sprint("k", keys), `Deposit","amountMinor":1`))
			amount, _ := w.balance("a")
			// A failover can outlast the window. The retry is then refused as too old, whether or not an earlier
			// attempt was executed.
			executed = amount != deposits || !strings.Contains(got.stderr, "EXPIRED")
			if executed {
				deposits++
			}
			if amount != deposits || ctx.Err() != nil {
				t.Fatalf("%d deposits make %d: %+v", deposits, amount, got)
			}
		}
	}
	for _, c := range casesOf(faults.Idle) {
		one()
		victim := w.leader("a")
		w.arm(victim, c.Point, fault.Crash)
		for i := 0; !w.struck(victim, c.Point); i++ {
			if i == 200 {
				t.Fatal("no key was forgotten")
			}
			one()
		}
		one()
		w.awaitExit(victim)
		w.restart(victim)
		one()
		w.audit()
	}
}
