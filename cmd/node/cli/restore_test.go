package cli

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"writ/actors/account"
	"writ/actors/client"
	"writ/actors/entity"
	"writ/actors/entitytest"
	"writ/base/socket"
	"writ/base/testutil"
	"writ/cmd/node/internal/testnode"
	"writ/cmd/node/node"
	"writ/cmd/node/nodetest"
	"writ/connectors"
	"writ/internal/services/backup/restore"
	"writ/persistence"
	accountv1 "writ/proto/writ/account/v1"
	"writ/sharding"
	"writ/test/helpers/virtual"
	testingv1 "writ/test/proto/writ/testing/v1"
	"writ/test/servers"
)

// operated is a cluster with the command line that talks to its first node.
type operated struct {
	*nodetest.Cluster
	t *testing.T
}

func operate(t *testing.T, size int, kinds func() []entity.Definer, changes ...func(*node.Config)) operated {
	t.Helper()
	return operated{startCluster(t, size, kinds, changes...), t}
}

// on starts n1 on a directory.
func on(dir string) func(*node.Config) {
	return func(cfg *node.Config) {
		if cfg.ID == "n1" {
			cfg.Dir = dir
		}
	}
}

func (o operated) writ(args ...string) result {
	o.t.Helper()
	res := call(o.t, append(args, "--addr", o.Addresses("n1").GRPC)...)
	res.says(o.t, 0)
	if o.t.Failed() {
		o.t.FailNow()
	}
	return res
}

func (o operated) define(class, text string) {
	o.t.Helper()
	if class == "sinks" {
		text = credentialsOf(o.t).Sinks(o.t, text)
	} else {
		text = credentialsOf(o.t).Sources(o.t, text)
	}
	file := filepath.Join(o.t.TempDir(), "definitions.json")
	noError(o.t, os.WriteFile(file, []byte(text), 0o600))
	o.writ(class, "set", "-f", file)
}

func (o operated) backUp(to string, flags ...string) (id string) {
	o.t.Helper()
	var made struct{ ID string }
	noError(o.t, json.Unmarshal([]byte(o.writ(append([]string{"backup", "create", "--unencrypted", "--to", to, "--share", "100", "--json"}, flags...)...).out), &made))
	return made.ID
}

func noError(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// restoreBackup writes the directory of n1.
func restoreBackup(t *testing.T, from string, flags ...string) (dir string, report restore.Report) {
	t.Helper()
	dir = t.TempDir()
	res := call(t, append([]string{"backup", "restore", "--from", from, "--id", "n1", "--dir", dir, "--json"}, flags...)...)
	if err := json.Unmarshal([]byte(res.out), &report); err != nil {
		t.Fatal(res)
	}
	return dir, report
}

func skipIfShort(t *testing.T) {
	t.Helper()
	if testing.Short() {
		t.Skip("slow")
	}
	t.Parallel()
}

// The order is paid after the backup, through a topic. Its timeout is overdue in the restored cluster.
func TestTimersWaitForWhatWouldCancelThem(t *testing.T) {
	skipIfShort(t)
	const order entity.Name[*testingv1.Told] = "order"
	act := entity.NewCommand[*testingv1.Act, *testingv1.Told](order)
	kinds := func() []entity.Definer {
		k := order.Kind()
		act.Handle(k, func(c *entity.Context, s *testingv1.Told, a *testingv1.Act) (*testingv1.Told, error) {
			s.Text += a.GetWhat() + " "
			if a.GetWhat() == "placed" {
				c.SetTimer("timeout", entity.Timer{After: time.Hour, Command: &testingv1.Act{What: "expired"}})
			} else {
				c.CancelTimer("timeout")
			}
			return s, nil
		})
		return []entity.Definer{k}
	}
	brief := func(cfg *node.Config) { cfg.Window, cfg.RetryHorizon = 8*time.Second, time.Second } // resuming waits for a quarter of it
	old, archive, topic := operate(t, 1, kinds, brief), t.TempDir(), servers.Kafka(t, 1, "in")
	old.define("sources", fmt.Sprintf(`{"in": {"kafka": {"brokers": [%q], "topic": "in"}, "routes": {"*": {"kind": "order", "command": "writ.testing.v1.Act"}}}}`, topic.ListenAddrs()[0]))
	for _, id := range []string{"paid", "unpaid"} {
		entitytest.Call(t, old.Client(), act, id, &testingv1.Act{What: "placed"})
	}
	old.backUp(archive)
	old.Kill("n1")
	servers.Produce(t, topic, "in", connectors.Record{Key: "paid", Body: []byte(`{"what": "paid"}`)})

	dir, _ := restoreBackup(t, archive)
	r := operate(t, 1, kinds, on(dir), func(cfg *node.Config) { cfg.Clock = func() time.Time { return time.Now().Add(2 * time.Hour) } })
	state := func(id string) string {
		read, err := r.Client().Read(t.Context(), "order", id, client.ReadOptions{})
		noError(t, err)
		return read.State.(*testingv1.Told).GetText()
	}
	r.writ("cluster", "status").says(t, 0, "PAUSED")
	if got := state("unpaid"); got != "placed " {
		t.Errorf("the paused cluster has changed an order: %s", got)
	}
	r.writ("cluster", "resume").says(t, 0, "sources resumed: in", "timers are running")
	testutil.WaitUntil(t, "the unpaid order has expired", func() bool { return state("unpaid") == "placed expired " })
	if got := state("paid"); got != "placed paid " {
		t.Errorf("the paid order: %s", got)
	}

	topic.Close()
	dir, _ = restoreBackup(t, archive)
	r = operate(t, 1, kinds, on(dir))
	awaitText(t, func() string { return r.writ("cluster", "resume", "--wait", "1s").out }, "TIMERS ARE HELD: they wait for source in")
	r.writ("cluster", "status").says(t, 0, "TIMERS ARE HELD")
	r.writ("cluster", "resume", "--timers").says(t, 0, "timers are running")
}

func TestOldClusterIsFenced(t *testing.T) { virtual.Test(t, testOldClusterIsFenced) }

func testOldClusterIsFenced(t *testing.T) {
	named := func(cfg *node.Config) { cfg.Cluster = "shop" }
	oldDir, archive, euro := t.TempDir(), t.TempDir(), &accountv1.Deposit{AmountMinor: 1, Currency: "EUR"}
	old := operate(t, 1, account.Kinds, named, on(oldDir))
	old.backUp(archive)
	dir := t.TempDir()
	call(t, "backup", "restore", "--from", archive, "--id", "new", "--dir", dir).says(t, 0, "What only you can fence", "change the secrets of the sinks")
	r := operate(t, 1, account.Kinds, named, on(dir), func(cfg *node.Config) { cfg.ID, cfg.InitialNodes = "new", []string{"new"} })
	issued := time.Now() // the old cluster still runs
	r.writ("cluster", "resume")
	if _, err := r.Client().Submit(t.Context(), "account", "x", "k", euro, client.SubmitOptions{IssuedAt: issued}); !strings.Contains(fmt.Sprint(err), "EXPIRED") {
		t.Errorf("a command from between restore and resume: %v", err)
	}
	// A file that was issued after the fence time is new.
	file := filepath.Join(t.TempDir(), "commands")
	const line = `{"kind":"account","id":"x","key":"%s","command":{"@type":"writ.account.v1.Deposit","%[1]s":1}}`
	noError(t, os.WriteFile(file, fmt.Appendf(nil, line, "amount_minor"), 0o600))
	awaitText(t, func() string { return r.writ("submit", issuedNow(), "--file", file, "--check").out }, "would execute 1,")
	noError(t, os.WriteFile(file, fmt.Appendf(nil, line, "misspelled"), 0o600))
	call(t, "submit", issuedNow(), "--file", file, "--addr", r.Addresses("n1").GRPC).says(t, 4, "nothing was sent")

	// The client fails over if a connection is slow to open, so it can reach only the old cluster at first.
	var reachesNew atomic.Bool
	addresses := []string{old.Addresses("n1").GRPC, r.Addresses("n1").GRPC}
	both, err := client.New(client.Config{Addresses: addresses, Dial: func(ctx context.Context, address string) (net.Conn, error) {
		if address == addresses[1] && !reachesNew.Load() {
			return nil, errors.New("the new cluster is not reachable yet")
		}
		return socket.Dial(ctx, address)
	}})
	noError(t, err)
	defer func() { _ = both.Close() }()
	entitytest.Call(t, both, account.Deposit, "first", euro) // at the old cluster, to which it opens a stream
	reachesNew.Store(true)
	listsNew := func() bool { // lists go to the nodes in turn, and only the old cluster has the account "first"
		isNew := true
		for e, err := range client.List(t.Context(), both, account.Accounts, client.ListOptions{}) {
			noError(t, err)
			isNew = isNew && e.ID != "first"
		}
		return isNew
	}
	testutil.WaitUntil(t, "the new cluster to answer a list", listsNew)
	if !listsNew() {
		t.Error("the old cluster has answered a client that knows the new one")
	}
	for range 20 {
		entitytest.Call(t, both, account.Deposit, "x", euro)
	}
	if inOld, inNew := old.Audit().Effects, entitytest.Call(t, r.Client(), account.Deposit, "x", euro).GetAmountMinor(); inOld != 1 || inNew != 21 {
		t.Errorf("the old cluster has executed %d commands, the new one %d", inOld, inNew)
	}

	old.Kill("n1")
	const replaced = "a restore or a forced recovery has replaced"
	cfg := testnode.Config("", "shop", "n1", []string{"n1"})
	cfg.Dir, cfg.Join = oldDir, []string{r.Addresses("n1").Gossip}
	n := testnode.Start(t, cfg)
	select {
	case err = <-n.Failed():
	case <-time.After(testutil.WaitTimeout):
	}
	noError(t, n.Kill())
	if !strings.Contains(fmt.Sprint(err), replaced) {
		t.Fatalf("the old node has met the new cluster: %v", err)
	}
	cfg.Join = nil
	if _, err := node.Start(t.Context(), cfg); !strings.Contains(fmt.Sprint(err), replaced) {
		t.Errorf("the old node starts out of its reach: %v", err)
	}
	testnode.AwaitReady(t, r.Node("n1"))
}

func TestDamagedBackupIsStillUseful(t *testing.T) { virtual.Test(t, testDamagedBackupIsStillUseful) }

func testDamagedBackupIsStillUseful(t *testing.T) {
	old, archive := operate(t, 1, account.Kinds), t.TempDir()
	var ids []string
	for range 2 {
		for i := range 16 {
			entitytest.Call(t, old.Client(), account.Deposit, fmt.Sprint(i), &accountv1.Deposit{AmountMinor: 1, Currency: "EUR"})
		}
		old.Quiesce()
		ids = append(ids, old.backUp(archive, "--full"))
	}
	shardFile := func(id string) string {
		files, _ := filepath.Glob(filepath.Join(archive, id, "shard-0001-*"))
		return files[0]
	}
	content, err := os.ReadFile(shardFile(ids[1]))
	noError(t, err)
	content[len(content)/2]++
	noError(t, os.WriteFile(shardFile(ids[1]), content, 0o600))

	into := func(flags ...string) result {
		return call(t, append([]string{"backup", "restore", "--from", archive, "--id", "n1", "--dir", t.TempDir()}, flags...)...)
	}
	into().says(t, 1, "checksum is wrong", "add --force")
	into("--force").says(t, 0, "Preview of the restore", "shard 1 in backup "+ids[1], "add --yes")
	dir, report := restoreBackup(t, archive, "--force", "--yes")
	if !report.Done || report.Shards[0].From != "backup "+ids[1] || report.Shards[1].From != "backup "+ids[0] || len(report.Lanes) == 0 || len(report.Damage) != 1 {
		t.Fatalf("report: %+v", report)
	}
	r := operate(t, 1, account.Kinds, on(dir))
	r.writ("cluster", "resume")
	r.Audit()
	for i := range 16 {
		want := int64(3)
		if sharding.Locate(4, entity.Ref{Tenant: "default", Kind: "account", ID: fmt.Sprint(i)}) == 1 {
			want--
		}
		if got := entitytest.Call(t, r.Client(), account.Deposit, fmt.Sprint(i), &accountv1.Deposit{AmountMinor: 1, Currency: "EUR"}); got.GetAmountMinor() != want {
			t.Errorf("account %d: %v, want %d", i, got, want)
		}
	}

	noError(t, os.Remove(shardFile(ids[0])))
	into("--force", "--yes").says(t, 1, "nothing is left of shard 1", "--empty-shards")
	into("--force", "--yes", "--empty-shards").says(t, 0, "All entities of shard 1")
}

func TestBackupOfLanesThatDisagree(t *testing.T) { virtual.Test(t, testBackupOfLanesThatDisagree) }

func testBackupOfLanesThatDisagree(t *testing.T) {
	first, archive := t.TempDir(), t.TempDir()
	if res := operate(t, 1, account.Kinds).writ("backup", "create", "--unencrypted", "--to", first); strings.Contains(res.err, "lanes") {
		t.Errorf("a warning without a reason: %s", res.err)
	}
	dir, _ := restoreBackup(t, first)
	lane := persistence.LaneName{Source: entity.Ref{Tenant: "default", Kind: "account", ID: "x"}, Destination: entity.Ref{Tenant: "default", Kind: "account", ID: "y"}}
	files, _ := filepath.Glob(filepath.Join(dir, "shards", "*.db"))
	store, err := persistence.OpenOrphan(files[sharding.Locate(4, lane.Destination)])
	noError(t, err)
	noError(t, store.RaiseMark(lane, 3)) // events that were never emitted
	noError(t, store.Close())

	c := operate(t, 1, account.Kinds, on(dir), func(cfg *node.Config) { cfg.AuditInterval = time.Second })
	awaitText(t, func() string { return getPage(t, c.Addresses("n1").HTTP+"/metrics") }, `writ_guarantee_precondition_met{precondition="lanes_agree"} 0`)
	if res := c.writ("backup", "create", "--unencrypted", "--to", archive); !strings.Contains(res.err, "WARNING: the ends of some lanes disagree") {
		t.Fatalf("no warning: %v", res)
	}
	call(t, "backup", "restore", "--from", archive, "--id", "n1", "--dir", t.TempDir()).says(t, 1, "the ends of 1 lanes disagree", "add --force")
	dir, report := restoreBackup(t, archive, "--force", "--yes")
	if len(report.Lanes) != 1 || report.Lanes[0].MissingAt != restore.AtSource {
		t.Fatalf("report: %+v", report)
	}
	r := operate(t, 1, account.Kinds, on(dir))
	r.writ("cluster", "resume")
	r.Audit()
}

// The event waits at the backup, with the time of a client whose clock is 50 seconds ahead.
func TestWaitingEventFromAClockAhead(t *testing.T) { virtual.Test(t, testWaitingEventFromAClockAhead) }

func testWaitingEventFromAClockAhead(t *testing.T) {
	books, secrets := (&processor{keys: map[string]bool{}, booked: map[string]int{}}).fork(t, 1)
	old, archive := operate(t, 1, payerKinds, secrets), t.TempDir()
	old.define("sinks", `{"cash": {"http": {"url": "secret:processor", "unknown": "park"}}}`)
	old.writ("lanes", "pause", "--destination", "payer", "--yes")
	_, err := old.Client().Submit(t.Context(), "payer", "x", "k", &testingv1.Act{What: "event pay", Text: "cash", ToKind: "cash"}, client.SubmitOptions{IssuedAt: time.Now().Add(50 * time.Second)})
	noError(t, err)
	old.backUp(archive)
	dir, _ := restoreBackup(t, archive)
	r := operate(t, 1, payerKinds, secrets, on(dir))
	r.writ("cluster", "resume")
	for _, c := range []operated{old, r} {
		c.writ("lanes", "resume", "--destination", "payer", "--yes")
		c.awaitRest()
	}
	parked := r.awaitRest()
	books.mu.Lock()
	defer books.mu.Unlock()
	if books.booked["cash"] != 1 || parked["cash"] != 1 {
		t.Errorf("booked: %v; parked: %v", books.booked, parked)
	}
}

// A call is repeated within its window, which counts from the oldest backup that the restore has used.
func TestOlderBackupAgesAWaitingCall(t *testing.T) { virtual.Test(t, testOlderBackupAgesAWaitingCall) }

func testOlderBackupAgesAWaitingCall(t *testing.T) {
	books, secrets := (&processor{keys: map[string]bool{}, booked: map[string]int{}}).fork(t, 1)
	old, archive := operate(t, 1, payerKinds, secrets), t.TempDir()
	old.define("sinks", `{"card": {"http": {"url": "secret:processor", "key_window": "10m"}}}`)
	old.writ("sinks", "pause", "card")
	old.backUp(archive, "--full")
	<-time.After(11 * time.Minute) // virtual time
	_, err := old.Client().Submit(t.Context(), "payer", "x", "k", &testingv1.Act{What: "pay", Text: "card", ToKind: "card"}, client.SubmitOptions{})
	noError(t, err)
	latest := old.backUp(archive, "--full")
	old.writ("sinks", "resume", "card")
	old.awaitRest()
	old.Kill("n1")

	restored := func(flags ...string) (repeated, parked int) {
		books, secrets := books.fork(t, 2)
		dir, _ := restoreBackup(t, archive, flags...)
		r := operate(t, 1, payerKinds, secrets, on(dir))
		r.writ("cluster", "resume")
		r.writ("sinks", "resume", "card")
		parked = r.awaitRest()["card"]
		books.mu.Lock()
		defer books.mu.Unlock()
		return books.replays, parked
	}
	if repeated, parked := restored(); repeated != 1 || parked != 0 {
		t.Errorf("from the intact backup, %d calls are repeated and %d parked", repeated, parked)
	}

	payers := sharding.Locate(4, entity.Ref{Tenant: "default", Kind: "payer", ID: "x"})
	files, _ := filepath.Glob(filepath.Join(archive, latest, fmt.Sprintf("shard-%04d-*", (payers+1)%4)))
	noError(t, os.Remove(files[0]))
	if repeated, parked := restored("--force", "--yes"); repeated != 0 || parked != 1 {
		t.Errorf("with a shard from the older backup, %d calls are repeated and %d parked", repeated, parked)
	}
}
