package chaos

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"writ/test/check"
)

// One node of three is left, killed with commands that only its log has.
func TestProcessForcedRecovery(t *testing.T) {
	beside(t)
	ctx, began := within(t, 5*time.Minute), time.Now()
	old := start(t, ProcessConfig{Args: []string{"--shards", "2"}, Credentials: newCredentials(t)})
	old.kill("n3") // so n1 is part of every majority
	w := NewWorkload(WorkloadConfig{Seed: seed(t), Clients: 4, Accounts: 16, OpsPerClient: 40}, []WeightedDoor{{&Library{Client: old.client}, 1}})
	w.Run(ctx)
	archive := t.TempDir()
	old.backUp(archive)
	r := prepare(t, ProcessConfig{Nodes: []string{"a", "b", "c"}, Credentials: old.credentials})
	recovery := []string{"cluster", "recover", old.process.Dir("n1")}
	into := slices.Concat(recovery, []string{"--id", "b", "--dir", r.process.Dir("b")})
	r.refuses("stop node n1 first", into...)
	old.kill("n1", "n2")

	if text := r.succeeds(into...); !strings.Contains(text, "What may be missing") || !strings.Contains(text, "add --yes") {
		t.Errorf("preview: %s", text)
	}
	if report := r.fillDirectory("b", append(recovery, "--yes")...); !report.Done || report.Epoch <= 1 || len(report.Lanes)+len(report.Damage) > 0 {
		t.Fatalf("report: %+v", report)
	}
	r.refuses("will not be overwritten", append(into, "--yes")...)

	must(t, r.cluster.Start("b"))
	must(t, r.awaitRefusal(ctx, "b", "has 1 of 3 replicas"))
	r.refuses("has 1 of 3 replicas", "cluster", "resume", "--addr", r.cluster.Addrs("b").GRPC, "--wait", "1s")
	r.up("a", "c")
	if text := r.succeeds("cluster", "status", "--addr", r.addr()); !strings.Contains(text, "PAUSED") {
		t.Errorf("status: %s", text)
	}
	r.resume()
	key := []string{"--addr", r.addr(), "--kind", "account", "--id", "x", "--key", "lost", "--command", "writ.account.v1.Deposit"}
	r.refuses("was restored", append([]string{"cancel"}, key...)...)
	if text := r.succeeds(append([]string{"outcome"}, key...)...); !strings.Contains(strings.ToUpper(text), "EXPIRED") {
		t.Errorf("a key that the former cluster may have executed: %s", text)
	}
	if text := r.succeeds("explain", "--addr", r.addr(), "--entity", "account/x", "--key", "lost"); !strings.Contains(text, "is not known") {
		t.Errorf("explain: %s", text)
	}
	ops := w.History().Ops()
	r.check("replays", check.Replays(ops, Resend(ctx, &Rounds{Links: r.links, Nodes: r.running(), Issued: began}, ops)))
	ops = append(ops, r.depositEverywhere(ctx, w.Accounts())...)
	r.audit()
	r.check("money", r.money(ops, w.Accounts()))

	old.process.SetArgs("n2", "--join", r.cluster.Addrs("a").Gossip)
	old.endsWith("n2", "a forced recovery has replaced")
	old.process.SetArgs("n2", "--initial-nodes", "n1,n2,n3") // out of reach of the new cluster
	old.endsWith("n2", "a forced recovery has replaced")
	must(t, AwaitReady(ctx, r.cluster, r.running()...))

	stale := old.process.Dir("n3")
	for _, s := range prepare(t, ProcessConfig{Nodes: []string{"y"}}).fillDirectory("y", "cluster", "recover", stale, "--fill-from", archive, "--yes").Shards {
		if s.From == stale {
			t.Errorf("a directory is preferred to a newer backup: %+v", s)
		}
	}
	must(t, os.Remove(old.files("n1", "shards/*.db")[0]))
	unfinished := prepare(t, ProcessConfig{Nodes: []string{"x"}})
	unfinished.refuses("nothing is left of shard 0", append(recovery, "--yes", "--id", "x", "--dir", unfinished.process.Dir("x"))...)
	unfinished.endsWith("x", "a restore that did not finish")
}

// The copy lacks commands that it has acknowledged. All nodes have restarted, so there
// is no leader that could notice.
func TestProcessOlderCopyOfADirectory(t *testing.T) {
	beside(t)
	ctx := within(t, 5*time.Minute)
	r := start(t, ProcessConfig{Args: []string{"--shards", "1"}})
	r.deposit(ctx, "x", "1", 1)
	copied := filepath.Join(t.TempDir(), "copy")
	must(t, r.cluster.Pause("n2")) // as the snapshot of a volume
	copyDirectory(t, r.process.Dir("n2"), copied)
	must(t, r.cluster.Resume("n2"))
	r.kill("n3")
	// The first deposit after the stamp interval gives n2 a stamp that the copy lacks. n1 stores that stamp with
	// a later deposit.
	for i, late, began := 2, 0, time.Now(); late < 3; i++ {
		if time.Since(began) >= 500*time.Millisecond {
			late++
		}
		r.deposit(ctx, "x", fmt.Sprint(i), 1)
	}
	r.kill("n1", "n2")
	r.process.SetDir("n2", copied)
	must(t, r.cluster.Start("n1"))
	r.endsWith("n2", "data directory "+copied+" is an older copy")
	if text := r.process.Since("n1"); strings.Contains(text, "leading") {
		t.Errorf("the copy has voted:\n%s", text)
	}
	r.up("n3", "n2") // it sets the copy aside, and is filled again
	if !r.deposit(ctx, "x", "4", 1).Replayed {
		t.Error("an acknowledged command is lost")
	}
}

// The leader that survives has an entry that the others never saw. They cancel its key, and give
// its event's sequence to another event.
func TestProcessRecoveryOfAnUncommittedEntry(t *testing.T) {
	alone(t) // the command must reach the leader before it misses its followers
	ctx, in := within(t, 5*time.Minute), newInbox(t)
	old := in.original(t, 3)
	old.awaitPreferredLeaders()
	shard := old.deposits(ctx, "x", 1)["x0"]
	old.audit()
	leaders, err := old.links.Leaders(ctx, old.cluster.Nodes())
	must(t, err)
	leader := leaders[shard]
	others := slices.DeleteFunc(slices.Clone(old.cluster.Nodes()), func(name string) bool { return name == leader })
	for _, name := range others {
		must(t, old.cluster.Pause(name))
	}
	cutOff := time.Now()
	if a := call(within(t, 5*time.Second), old.links.Entity(leader), Op{Action: Deposit, Account: "x0", Key: "cut-off", Amount: 111}); a.Reason == "NOT_EXECUTED" {
		t.Fatalf("the leader stepped down before it got the command: %+v", a)
	}
	old.kill(old.cluster.Nodes()...)
	old.up(others...)
	old.succeeds("cancel", "--addr", old.addr(), "--kind", "account", "--id", "x0", "--key", "cut-off", "--command", "writ.account.v1.Deposit")
	old.deposit(ctx, "x0", "second", 999)
	must(t, eventually(ctx, "the second event", func(context.Context) error {
		if sent, _, _ := in.compare("old", 0); sent < 2 {
			return errors.New("the receiver lacks it")
		}
		return nil
	}))
	old.kill(others...)

	r := in.cluster(t, "new", 1)
	report := r.fillDirectory("new-0", "cluster", "recover", old.process.Dir(leader), "--yes")
	if !slices.Contains(report.Uncommitted, struct{ Entity, Key string }{"account/x0", "cut-off"}) {
		t.Fatalf("the command is not listed: %+v", report)
	}
	if last := report.Shards[shard].LastCommand; last.After(cutOff) {
		t.Errorf("the loss is dated from %v, which is the time of the uncommitted command", last)
	}
	r.up("new-0")
	r.resume()
	var id string
	must(t, eventually(ctx, "the parked call", func(context.Context) error {
		id = regexp.MustCompile(`[0-9a-f-]{36}`).FindString(r.succeeds("sinks", "settle", "hook", "--addr", r.addr()))
		if id == "" {
			return errors.New("none is listed")
		}
		return nil
	}))
	if _, fresh, _ := in.compare("new", report.Epoch); fresh > 0 {
		t.Error("the event was sent without a verdict")
	}
	r.succeeds("sinks", "settle", "hook", id, "--not-happened", "--addr", r.addr())
	r.audit()
	if _, fresh, err := in.compare("new", report.Epoch); fresh != 1 || err != nil {
		t.Errorf("%d events under new ids: %v", fresh, err)
	}
}
