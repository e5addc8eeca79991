package cli

import (
	"context"
	"fmt"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/anypb"

	"writ/actors/entity"
	"writ/base/socket"
	"writ/base/testutil"
	"writ/cmd/node/internal/testnode"
	"writ/cmd/node/node"
	"writ/internal/tools/adminclient"
	nodev1 "writ/proto/writ/node/v1"
	writv1 "writ/proto/writ/v1"
	"writ/test/helpers/virtual"
	testingv1 "writ/test/proto/writ/testing/v1"
)

// tillKinds returns the kind "till", with an index, a table, a journal, a read model and a private command.
func tillKinds() []entity.Definer {
	const (
		tills entity.Name[*testingv1.Sum]   = "till"
		notes entity.Table[*testingv1.Told] = "notes"
	)
	k, log := tills.Kind(), entity.NewJournal[*testingv1.Told](tills, "log")
	notes.Keep(k)
	log.Keep(k)
	entity.Index(k, "amount", func(s *testingv1.Sum) string { return fmt.Sprint(s.GetAmountMinor()) })
	entity.Handle(k, func(c *entity.Context, s *testingv1.Sum, cmd *testingv1.Order) (*testingv1.Sum, error) {
		s.AmountMinor += cmd.GetAmountMinor()
		notes.Put(c, cmd.GetCurrency(), &testingv1.Told{Text: fmt.Sprint("at-", s.GetAmountMinor())})
		log.Append(c, &testingv1.Told{Text: "logged"})
		return s, nil
	})
	entity.Handle(k, func(_ *entity.Context, s *testingv1.Sum, _ *testingv1.Touch) (*testingv1.Sum, error) {
		s.Orders++
		return s, nil
	}, entity.Private())
	total := entity.NewKind[*testingv1.Sum]("total")
	entity.Project(total, 1, entity.Fold(log, func(entity.JournalEntry[*testingv1.Told]) string { return "all" },
		func(_ *entity.Context, s *testingv1.Sum, _ *testingv1.Told) error { s.Orders++; return nil }))
	return []entity.Definer{k, total}
}

// tillShell runs subcommands against one node.
type tillShell struct {
	t           *testing.T
	addr, token string
}

// want runs a command line, and checks whether it succeeds and what it prints.
func (s tillShell) want(succeeds bool, line string, texts ...string) string {
	s.t.Helper()
	var out strings.Builder
	args := append(strings.Fields(line), "--addr", s.addr)
	if s.token != "" {
		args = append(args, "--token", s.token)
	}
	var stderr strings.Builder
	status := Run(s.t.Context(), credentialsOf(s.t).Args(args...), &out, &stderr, tillKinds()...)
	got := out.String() + stderr.String()
	if succeeds != (status == 0) {
		s.t.Fatalf("writ %s: status %d: %s", line, status, got)
	}
	for _, text := range texts {
		if !strings.Contains(got, text) {
			s.t.Fatalf("writ %s does not print %q: %s", line, text, got)
		}
	}
	return got
}

func tillOrder(key, currency string, amount int) string {
	return fmt.Sprintf(`submit --kind till --id a --key %s --command Order --data {"amount_minor":%d,"currency":%q}`, key, amount, currency)
}

func TestRepairAndPrivateImport(t *testing.T) { virtual.Test(t, testRepairAndPrivateImport) }

func testRepairAndPrivateImport(t *testing.T) {
	dir := t.TempDir()
	write := func(name, text string) string {
		noError(t, os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600))
		return filepath.Join(dir, name)
	}
	cfg := testnode.Config(dir, "repair", "n1", []string{"n1"})
	cfg.Kinds, cfg.Logger, cfg.GossipKey = tillKinds(), testnode.Logger(t, "n1"), "dGhlLWtleS1vZi1nb3NzaQ=="
	cfg.Tokens = write("tokens.json", `{"token-of-the-admin": {"tenant": "a", "admin": true},
		"token-of-the-fixer": {"name": "fixer", "tenant": "a", "may": ["write", "repair"]},
		"token-of-the-other": {"tenant": "a", "may": ["write", "cluster", "lanes"]}}`)
	n := startUntilCleanup(t, cfg)
	testnode.AwaitReady(t, n)
	as := func(who string) tillShell { return tillShell{t, n.Addresses().GRPC, "token-of-the-" + who} }
	admin, fixer, other := as("admin"), as("fixer"), as("other")

	other.want(true, tillOrder("k1", "EUR", 5))
	backups := filepath.Join(dir, "backups")
	admin.want(true, "backup create --unencrypted --to "+backups)
	other.want(true, tillOrder("k2", "EUR", 1))
	other.want(true, tillOrder("k3", "USD", 1))
	version := func(out string) string { return strings.Fields(out[strings.Index(out, "--if-version "):])[1] }

	const repair = `entities repair --kind till --id a `
	other.want(false, repair+`--state {}`, `"repair"`)
	fixer.want(false, repair+`--state {"amount":1}`, "amount")
	fixer.want(false, `entities repair --kind total --id all --state {}`, "read model")
	admin.want(false, repair+`--state {} --tenant b --if-version 0`, "may not act for the tenant")
	seen := version(fixer.want(true, repair+`--state {"amount_minor":42}`, "- state", "+ state", "42", "nothing was changed"))
	fixer.want(true, "entities count --kind till --index amount --value 7", "1")
	fixer.want(false, repair+`--state {"amount_minor":42} --if-version 1`, "is at version "+seen)
	fixer.want(true, repair+`--state {"amount_minor":42} --if-version `+seen, "repaired")
	fixer.want(false, repair+`--state {"amount_minor":42} --if-version `+seen, "review the difference again")
	fixer.want(true, "entities count --kind till --index amount --value 42", "1")
	fixer.want(true, "entities count --kind till --index amount --value 7", "0")
	fixer.want(true, "entities watch --kind till --existing --once", "42")
	fixer.want(true, "entities show --kind till --id a --table notes", "at-6", "at-7")
	other.want(true, tillOrder("k2", "EUR", 1), "replayed")
	fixer.want(true, repair+`--state {"orders":1} --if-version `+version(fixer.want(true, repair+`--state {"orders":1}`)), "repaired")
	fixer.want(true, "entities count --kind till --index amount --value 0", "1")

	out := fixer.want(true, repair+"--from "+backups, "- notes/EUR", "+ notes/EUR", "at-5", "- notes/USD")
	id := strings.TrimSuffix(strings.Fields(out[strings.Index(out, "reading backup "):])[2], ",")
	fixer.want(false, `entities repair --kind till --id b --from `+backups, "no state")
	fixer.want(true, repair+"--from "+backups+" --backup "+id+" --if-version "+version(out), "repaired")
	if got := fixer.want(true, "entities show --kind till --id a --table notes", "at-5"); strings.Contains(got, "USD") {
		t.Errorf("an entry that the backup lacks is still there: %s", got)
	}
	if got := fixer.want(true, "export --kind till --journals"); strings.Count(got, "logged") != 3 {
		t.Errorf("a repair has changed the journal: %s", got)
	}
	admin.want(true, "audit", "OK")
	admin.want(true, "security log", "fixer", "RepairEntity", "backup "+id)

	file := "submit " + issuedNow() + " --file " + write("touch.jsonl", `{"kind": "till", "id": "p", "key": "i", "command": {"@type": "writ.testing.v1.Touch"}}`+"\n")
	other.want(false, file, "private")
	admin.want(false, file, "private")
	other.want(false, file+" --private", `"repair"`)
	fixer.want(true, file+" --private", "executed 1")
	fixer.want(true, file+" --private", "replayed 1")
	fixer.want(true, "submit "+issuedNow()+" --private --csv --kind till --command Touch --key j --id-column id --file "+write("touch.csv", "id\nq\n"), "executed 1")
}

func TestNodeRefusesToMisread(t *testing.T) { virtual.Test(t, testNodeRefusesToMisread) }

func testNodeRefusesToMisread(t *testing.T) {
	configs := map[string]node.Config{}
	secure(t)
	c := startCluster(t, 3, tillKinds, func(cfg *node.Config) { cfg.AcceptChanges = false; configs[cfg.ID] = *cfg })
	old := tillShell{t: t, addr: c.Addresses("n1").GRPC}
	old.want(true, tillOrder("k1", "EUR", 5))
	// startBroken starts a node whose kind "till" has another state, without an Upgrade.
	startBroken := func(name string) *node.Node {
		cfg := configs[name]
		cfg.Kinds, cfg.Join = []entity.Definer{withState[*testingv1.Told]("till")}, []string{c.Addresses("n1").Gossip}
		credentialsOf(t).Configure(&cfg)
		return startUntilCleanup(t, cfg)
	}
	refuses := func(n *node.Node) {
		t.Helper()
		testutil.WaitUntil(t, "the node to refuse", func() bool {
			r := n.Readiness()
			return !r.Ready && strings.Contains(r.Reasons["kinds"], "its state changes") && len(r.Shards) == 0
		})
	}
	c.Kill("n3")
	broken := startBroken("n3")
	refuses(broken)
	awaitText(t, func() string { return old.want(false, "cluster can-stop n2") }, "would misread")
	old.want(true, "cluster can-stop n3 --wait 30s")
	awaitText(t, func() string { return old.want(true, "cluster status") }, "kinds: n3")
	awaitText(t, func() string { // the timeout may end before the node's first answer
		return tillShell{t: t, addr: broken.Addresses().GRPC}.want(false, "read --kind till --id a --stale --timeout 1s")
	}, "would misread")
	// A peer with an outdated routing table forwards a command that only the cluster's binary knows.
	awaitText(t, func() string { return fmt.Sprint(forward(t, broken, "till", &testingv1.Order{})) }, "would misread")
	for i := range 8 {
		old.want(true, strings.Replace(tillOrder("k2", "EUR", 1), "--id a", fmt.Sprint("--id e", i), 1), "executed")
	}
	old.want(true, "cluster accept n3", "BREAKS", "nothing was changed")
	refuses(broken)

	_ = broken.Kill() // a killed process reports no errors
	c.Restart("n3")   // the rollback needs no operator
	c.Kill("n3")
	broken = startBroken("n3")
	refuses(broken)
	old.want(true, "cluster accept n3 --yes", "accepted")
	testnode.AwaitReady(t, broken)
	testnode.AwaitReady(t, c.Node("n1"))
	old.want(true, "security log", "AcceptKinds", "its state changes")
	c.Kill("n2")
	testnode.AwaitReady(t, startBroken("n2"))
}

func TestNodeRefusesWithoutANeededUpgrade(t *testing.T) {
	virtual.Test(t, testNodeRefusesWithoutANeededUpgrade)
}

func testNodeRefusesWithoutANeededUpgrade(t *testing.T) {
	cfg := testnode.Config(t.TempDir(), "upgrade", "n1", []string{"n1"})
	cfg.Logger = testnode.Logger(t, "n1")
	var n *node.Node
	restart := func(kind entity.Definer) {
		if n != nil {
			noError(t, n.Stop(t.Context()))
		}
		cfg.Kinds = []entity.Definer{kind}
		n = startUntilCleanup(t, cfg)
	}
	touch := func(key string) {
		testnode.AwaitReady(t, n)
		tillShell{t: t, addr: n.Addresses().GRPC}.want(true, "submit --kind till --id a --command Touch --data {} --key "+key)
	}
	upgraded := withState[*testingv1.Told]("till")
	entity.Upgrade(upgraded, func(*testingv1.Sum) *testingv1.Told { return &testingv1.Told{} })
	restart(withState[*testingv1.Sum]("till"))
	touch("k1")
	restart(upgraded)
	testnode.AwaitReady(t, n)
	restart(withState[*testingv1.Told]("till"))
	testutil.WaitUntil(t, "the node to refuse", func() bool {
		return strings.Contains(n.Readiness().Reasons["kinds"], "cannot read the states that are stored as")
	})
	restart(upgraded)
	touch("k2")
	restart(withState[*testingv1.Told]("till"))
	testnode.AwaitReady(t, n)
}

// withState returns a kind that has the state S, and a command that does nothing.
func withState[S proto.Message](name string) *entity.Kind[S] {
	k := entity.NewKind[S](name)
	entity.Handle(k, func(_ *entity.Context, _ S, cmd *testingv1.Touch) (*testingv1.Touch, error) { return cmd, nil })
	return k
}

// forward sends a command to a node as another node would, if it took that one for the leader.
func forward(t *testing.T, to *node.Node, kind string, command proto.Message) error {
	t.Helper()
	conn, err := credentialsOf(t).DialAsNode(to.Addresses().GRPC)
	if err != nil {
		return err
	}
	defer func() { _ = conn.Close() }()
	admin := nodev1.NewAdminServiceClient(conn)
	status, err := admin.Status(t.Context(), &nodev1.StatusRequest{})
	if err != nil {
		return err
	}
	shards, err := adminclient.ShardMap(t.Context(), admin)
	if err != nil {
		return err
	}
	packed, err := anypb.New(command)
	if err != nil {
		return err
	}
	submit := &writv1.SubmitRequest{Entity: &writv1.EntityRef{Kind: kind, Id: "a"}, IdempotencyKey: "forwarded", Command: packed}
	_, err = nodev1.NewNodeServiceClient(conn).Forward(t.Context(), &nodev1.ForwardRequest{
		ClusterId: status.GetClusterId(), Shard: shards.Locate(entity.Ref{Tenant: credentialsOf(t).Tenant(), Kind: kind, ID: "a"}),
		Tenant: credentialsOf(t).Tenant(), Call: &nodev1.ForwardRequest_Submit{Submit: submit},
	})
	return err
}

// startUntilCleanup starts a node, and kills it before the test's directories are removed.
func startUntilCleanup(t *testing.T, cfg node.Config) *node.Node {
	t.Helper()
	n := testnode.Start(t, cfg)
	t.Cleanup(func() { _ = n.Kill() }) // it may have been stopped already
	return n
}

// blockingNetwork refuses the connections to one address.
type blockingNetwork struct {
	*virtual.Network
	blocked atomic.Value
}

func (n *blockingNetwork) Dial(ctx context.Context, origin, address string) (net.Conn, error) {
	if n.blocked.Load() == address {
		return nil, syscall.ECONNREFUSED
	}
	return n.Network.Dial(ctx, origin, address)
}

// A node that Raft does not reach still knows the shards, but not a kind that has been deployed since.
func TestRepairPastANodeThatMissedADeploy(t *testing.T) {
	virtual.Test(t, testRepairPastANodeThatMissedADeploy)
}

func testRepairPastANodeThatMissedADeploy(t *testing.T) {
	network := &blockingNetwork{Network: virtual.NewNetwork()}
	socket.Replace(network)
	c := operate(t, 3, tillKinds)
	behind := c.Addresses("n3")
	network.blocked.Store(behind.Raft)
	network.ResetPort(int(netip.MustParseAddrPort(behind.Raft).Port()))
	c.writ("deploy", "--file", manifestFile(t, bankManifest("savings", "int64 cents = 1;")), "--min-workers", "0")

	repair := []string{"entities", "repair", "--kind", "savings", "--id", "a", "--state", `{"cents": "5"}`, "--addr", behind.GRPC + "," + c.Addresses("n1").GRPC}
	call(t, repair...).says(t, 0, `+ state {"cents":"5"}`)
	call(t, append(repair, "--if-version", "0")...).says(t, 0, "repaired: the entity is at version 1")
}

// A deletion needs no types, so it shows what a node that is down costs anyway.
func TestAskingForKindsAddsNoWaitForANodeThatIsDown(t *testing.T) {
	virtual.Test(t, testAskingForKindsAddsNoWaitForANodeThatIsDown)
}

func testAskingForKindsAddsNoWaitForANodeThatIsDown(t *testing.T) {
	network := virtual.NewNetwork()
	socket.Replace(network)
	const killed, frozen = "127.0.0.1:2", "127.0.0.1:3"
	silent, err := network.Listen(frozen)
	noError(t, err)
	t.Cleanup(func() { noError(t, silent.Close()) })
	c := operate(t, 1, tillKinds)
	c.writ("deploy", "--file", manifestFile(t, bankManifest("savings", "int64 cents = 1;")), "--min-workers", "0")
	c.writ("entities", "repair", "--kind", "savings", "--id", "a", "--state", `{"cents":"1"}`, "--if-version", "0")

	for _, down := range []string{killed, frozen} {
		duration := func(line string) time.Duration {
			began := time.Now()
			call(t, append(strings.Fields(line), "--addr", down+","+c.Addresses("n1").GRPC)...).says(t, 0)
			return time.Since(began).Round(time.Second)
		}
		control := duration("entities repair --kind savings --id a --delete")
		for _, line := range []string{`entities repair --kind savings --id a --state {"cents":"5"}`, "export --kind savings"} {
			if took := duration(line); took > control {
				t.Errorf("past %s, %q takes %v, and a deletion %v", down, line, took, control)
			}
		}
	}
}
