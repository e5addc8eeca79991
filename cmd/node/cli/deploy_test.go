package cli

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"writ/actors/account"
	"writ/actors/client"
	"writ/actors/entity"
	"writ/actors/worker"
	"writ/base/syncutil"
	"writ/cmd/node/internal/testnode"
	"writ/cmd/node/node"
	"writ/cmd/node/nodetest"
	"writ/internal/tools/adminclient"
	nodev1 "writ/proto/writ/node/v1"
	"writ/test/helpers/secured"
	"writ/test/helpers/virtual"
	v1 "writ/test/proto/writ/combined/v1"
)

const visitsKind entity.Name[*v1.Session] = "visits"

// visitsApp returns one of two versions of an app. The second adds a command, an index, a journal and a schedule.
func visitsApp(second bool) worker.App {
	k, history := visitsKind.Kind(), entity.NewJournal[*v1.Posting](visitsKind, "history")
	entity.Handle(k, func(c *entity.Context, s *v1.Session, cmd *v1.Open) (*v1.Session, error) {
		s.Cause, s.Reminders = cmd.GetCause(), s.GetReminders()+1
		return s, nil
	})
	if second {
		history.Keep(k)
		entity.Handle(k, func(c *entity.Context, s *v1.Session, _ *v1.Remind) (*v1.Session, error) {
			history.Append(c, &v1.Posting{Cause: "reminded"})
			s.Reminders++
			return s, nil
		})
		entity.IndexField(k, "cause", "cause")
		entity.Singleton(k, "clock", "tick", entity.Timer{CatchUp: entity.CatchUpOnce, Every: 200 * time.Millisecond, Command: &v1.Remind{}})
	}
	return worker.App{Name: "visits.v1", Kinds: []entity.Definer{k}}
}

func manifestFile(t *testing.T, line string) string {
	t.Helper()
	file := filepath.Join(t.TempDir(), "manifest.json")
	if err := os.WriteFile(file, []byte("loading\n"+line+"\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	return file
}

func manifestFileOf(t *testing.T, app worker.App) string {
	t.Helper()
	line, err := app.Manifest()
	if err != nil {
		t.Fatal(err)
	}
	return manifestFile(t, string(line))
}

func expectOutput(t *testing.T, r result, status int, text string, more ...string) {
	t.Helper()
	for _, want := range append(more, text) {
		if r.status != status || !strings.Contains(r.out+r.err, want) {
			t.Fatalf("want exit %d and %q, got %v", status, want, r)
		}
	}
}

// runWorker runs an app's worker until stop is called or the test ends.
func runWorker(t *testing.T, address string, app worker.App) (stop func()) {
	t.Helper()
	return runWorkerWith(t, credentialsOf(t).Worker(address), app)
}

// runReadyWorker is runWorker, but returns only when the worker has connected to all nodes. Until then, a node
// refuses the app's commands.
func runReadyWorker(t *testing.T, address string, app worker.App) (stop func()) {
	t.Helper()
	var ready atomic.Bool
	config := credentialsOf(t).Worker(address)
	config.OnReady = ready.Store
	stop = runWorkerWith(t, config, app)
	eventually(t, ready.Load)
	return stop
}

func runWorkerWith(t *testing.T, config worker.Config, app worker.App) (stop func()) {
	t.Helper()
	ctx, cancel := context.WithCancel(t.Context())
	done := make(chan error, 1)
	config.Logger = testnode.Logger(t, "worker")
	go func() { done <- worker.Run(ctx, config, app) }()
	stop = sync.OnceFunc(func() {
		cancel()
		noError(t, <-done)
	})
	t.Cleanup(stop)
	return stop
}

func withAPI(cfg *node.Config) { cfg.Web.API = "on" }

// TestRollingDeployOfWorkers replaces workers under load, with and without a new manifest, and goes back.
func TestRollingDeployOfWorkers(t *testing.T) { virtual.Test(t, testRollingDeployOfWorkers) }

func testRollingDeployOfWorkers(t *testing.T) {
	const schedules = "the-token-of-the-schedules" // they run in the tenant "default"
	secureWith(t, secured.Options{Kinds: []string{"visits"}, Tokens: map[string]secured.Entry{schedules: {Tenant: "default"}}})
	c := startCluster(t, 3, account.Kinds, withAPI)
	writ := towards("--addr", c.Addresses("n2").GRPC)
	start := func(second bool) (stop func()) { return runWorker(t, c.Addresses("n1").HTTP, visitsApp(second)) }
	awaitWorkers := func(n uint32) {
		eventually(t, func() bool {
			var all map[string]appJSON
			_ = json.Unmarshal([]byte(writ(t, "apps", "list", "--json").out), &all) // checked below
			workers := all["visits.v1"].Workers
			return workers["n1"] == n && workers["n2"] == n && workers["n3"] == n
		})
	}
	stopOld := start(false)
	expectOutput(t, writ(t, "deploy", "--file", manifestFileOf(t, visitsApp(false))), 0, "is at version")
	awaitWorkers(1)
	termsBefore := settledTerms(t, c)

	const entities = 4
	var executed [entities]atomic.Int64
	load, stopLoad := context.WithCancel(t.Context())
	var clients sync.WaitGroup
	defer clients.Wait()
	defer stopLoad()
	for i := range 2 * entities {
		clients.Go(func() {
			for syncutil.Sleep(load, 50*time.Millisecond) {
				if _, err := c.Client().Submit(t.Context(), "visits", fmt.Sprint(i%entities), client.NewKey(), &v1.Open{Cause: "load"}, client.SubmitOptions{}); err != nil {
					t.Error(err)
					return
				}
				executed[i%entities].Add(1)
			}
		})
	}
	awaitProgress := func() {
		for i := range executed {
			before := executed[i].Load()
			eventually(t, func() bool { return executed[i].Load() > before+4 })
		}
	}
	awaitProgress()

	stopSame := start(false)
	awaitWorkers(2)
	stopOld()
	awaitProgress()

	second := manifestFileOf(t, visitsApp(true))
	expectOutput(t, writ(t, "deploy", "--file", second), 0, "switches to version")
	awaitProgress()
	stopSecond := start(true)
	expectOutput(t, writ(t, "deploy", "--file", second, "--wait", "50s"), 0, "is at version")
	stopSame()
	awaitProgress()
	eventually(t, func() bool {
		return strings.Contains(writ(t, "entities", "count", "--kind", "visits", "--index", "cause", "--value", "load").out, fmt.Sprint(entities))
	})
	config := credentialsOf(t).Client(c.Addresses("n1").GRPC)
	config.Token = schedules
	inDefault, err := client.New(config)
	noError(t, err)
	defer func() { _ = inDefault.Close() }()
	eventually(t, func() bool {
		page, err := client.ReadJournalPage(t.Context(), inDefault, entity.NewJournal[*v1.Posting](visitsKind, "history"), "clock")
		return err == nil && len(page.Entries) > 0
	})
	expectOutput(t, writ(t, "check"), 0, "0 breaking changes, 0 warnings")

	start(false)
	expectOutput(t, writ(t, "deploy", "--back", "visits.v1", "--force", "--wait", "50s"), 0, "is at version")
	stopSecond()
	awaitProgress()
	stopLoad()
	clients.Wait()
	for i := range executed {
		state, _, err := client.Get(t.Context(), c.Client(), visitsKind, fmt.Sprint(i))
		if err != nil || state.GetReminders() != executed[i].Load() {
			t.Errorf("entity %d: %v, %v after %d commands", i, state, err, executed[i].Load())
		}
	}
	if terms := settledTerms(t, c); !maps.Equal(terms, termsBefore) {
		t.Errorf("there were elections: the shards' terms went from %v to %v", termsBefore, terms)
	}
	awaitText(t, func() string { return writ(t, "security", "log").out }, "switched") // the meta leader may store it later
	c.Audit()
}

// settledTerms waits until each shard is led by its preferred node, and returns the Raft term of each.
func settledTerms(t *testing.T, c *nodetest.Cluster) map[uint32]uint64 {
	t.Helper()
	conn, err := credentialsOf(t).Dial(c.Addresses("n1").GRPC)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = conn.Close() }()
	var status *nodev1.StatusResponse
	eventually(t, func() bool {
		status, err = nodev1.NewAdminServiceClient(conn).Status(t.Context(), &nodev1.StatusRequest{})
		return err == nil && adminclient.LeadersSettled(status)
	})
	terms := map[uint32]uint64{}
	for _, s := range status.GetShards() {
		terms[s.GetShard()] = s.GetTerm()
	}
	return terms
}

func bankManifest(kind, balance string) string {
	source, _ := json.Marshal(`syntax = "proto3"; package bank.v1; message Deposit { int64 cents = 1; } message Balance { ` + balance + ` }`) // a string encodes
	return `{"app":"bank.v1","protos":{"bank.proto":` + string(source) + `},"kinds":[{"name":"` + kind +
		`","state":"bank.v1.Balance","commands":[{"message":"bank.v1.Deposit","reply":"bank.v1.Balance"}]}]}`
}

// TestDeployOfUnlinkedMessages deploys an app whose messages neither the node nor the command line links.
func TestDeployOfUnlinkedMessages(t *testing.T) { virtual.Test(t, testDeployOfUnlinkedMessages) }

func testDeployOfUnlinkedMessages(t *testing.T) {
	c := nodetest.Start(t, 1, account.Kinds, withAPI)
	writ := func(args ...string) result {
		return call(t, append([]string{args[0], "--addr", c.Addresses("n1").GRPC}, args[1:]...)...)
	}
	get := func(path string) string { return getPage(t, c.Addresses("n1").HTTP+"/v1/"+path) }
	first := manifestFile(t, bankManifest("piggy", "int64 cents = 1;"))
	expectOutput(t, writ("deploy", "--", "cat", "-u", first), 0, "is at version")
	expectOutput(t, writ("deploy", "--", "true"), 1, "has no manifest")
	expectOutput(t, writ("deploy", "--file", manifestFile(t, bankManifest("piggy", "string cents = 1;"))), 1, "BREAKS")
	expectOutput(t, writ("deploy", "--file", manifestFile(t, bankManifest("account", "int64 cents = 1;"))), 1, "compiled into the nodes")
	expectOutput(t, writ("deploy", "--file", manifestFile(t, bankManifest("piggy", "int64 cents = 1; string owner = 2;")), "--min-workers", "0"), 0, "is at version")

	// A node that knows the kind only from its meta state must start although the contract names it.
	expectOutput(t, call(t, "contract", "set", "--addr", c.Addresses("n1").GRPC, "--kind", "piggy=48h"), 0, "")
	c.Kill("n1")
	c.Restart("n1")
	expectOutput(t, writ("read", "--kind", "piggy", "--id", "ann"), 0, "owner")
	if state, described := get("piggy/ann"), get("openapi.json"); !strings.Contains(state, `"owner"`) || !strings.Contains(described, "/v1/piggy/") {
		t.Errorf("the state is %s, or the OpenAPI document lacks the kind", state)
	}
	expectOutput(t, call(t, "apps", "remove", "--addr", c.Addresses("n1").GRPC, "bank.v1", "--yes"), 1, "the contract has a window")
}

func TestCheckAndDeploySurviveElections(t *testing.T) {
	virtual.Test(t, testCheckAndDeploySurviveElections)
}

func testCheckAndDeploySurviveElections(t *testing.T) {
	secure(t, "piggy")
	c, names, fields := startCluster(t, 3, account.Kinds), []string{"n1", "n2", "n3"}, ""
	for i, name := range slices.Concat(names, names) {
		var addresses []string
		for _, name := range names {
			addresses = append(addresses, c.Addresses(name).GRPC)
		}
		writ := towards("--addr", strings.Join(addresses, ","))
		fields += fmt.Sprintf("int64 f%d = %[1]d; ", i+1)
		file := manifestFile(t, bankManifest("piggy", fields))
		var running sync.WaitGroup
		running.Go(func() { writ(t, "check").says(t, 0, "0 breaking changes, 0 warnings") })
		running.Go(func() { writ(t, "deploy", "--file", file, "--min-workers", "0").says(t, 0, "is at version") })
		<-time.After(time.Duration(i/len(names)) * 2 * time.Millisecond) // before the first call, or between two
		c.Kill(name)
		running.Wait()
		c.Restart(name)
		settledTerms(t, c)
	}
}

// A sink's answers are stored as JSON, so its reply may change in ways that would misread other messages.
func TestSinkReplyChangesItsEncoding(t *testing.T) { virtual.Test(t, testSinkReplyChangesItsEncoding) }

func testSinkReplyChangesItsEncoding(t *testing.T) {
	writ := towards("--addr", nodetest.Start(t, 1, account.Kinds).Addresses("n1").GRPC)
	settings := ""
	deploy := func(status, balance string) result {
		line := bankManifest("piggy", balance+" } enum Status { NEW = 0; } message Receipt { "+status+" status = 1;")
		line = strings.Replace(line, `"commands"`, `"sinks":[{"name":"bank","request":"bank.v1.Deposit","reply":"bank.v1.Receipt","answered":true`+settings+`}],"commands"`, 1)
		return writ(t, "deploy", "--file", manifestFile(t, line), "--min-workers", "0")
	}
	deploy("Status", "").says(t, 0)
	deploy("string", "Receipt last = 1;").says(t, 1, "cannot read stored values")
	deploy("string", "").says(t, 0, "stored as JSON")
	settings = `,"settings":"{\"worker\":{\"key_window\":\"24h\"}}"` // the reply of a function is stored as protobuf
	deploy("int64", "").says(t, 1, "cannot read stored values")
}

func TestDevUndoesAnEdit(t *testing.T) {
	t.Parallel()
	n := nodetest.Start(t, 1, account.Kinds).Addresses("n1")
	w := &devWorker{nodes: []readyNode{{GRPC: n.GRPC}}, std: streams{io.Discard, io.Discard}, end: func() {}}
	defer func() { w.end() }()
	for _, edit := range []struct {
		fields  string
		refused bool
	}{{"int32 cents = 1;", false}, {"int64 cents = 1;", false}, {"int32 cents = 1;", false}, {"string cents = 1;", true}} {
		w.end() // the worker reads argv
		w.argv = []string{"cat", manifestFile(t, bankManifest("piggy", edit.fields))}
		if err := w.reload(t.Context()); (err != nil) != edit.refused {
			t.Fatalf("%s: %v", edit.fields, err)
		}
	}
}

func TestDevWaitsForItsWorker(t *testing.T) {
	t.Parallel()
	n := nodetest.Start(t, 1, account.Kinds, withAPI).Addresses("n1")
	var said strings.Builder
	w := &devWorker{nodes: []readyNode{{GRPC: n.GRPC}}, std: streams{io.Discard, io.Discard}}
	w.argv = []string{"cat", manifestFileOf(t, visitsApp(false))}
	noError(t, w.start(t.Context()))
	exited := w.exited.Load()
	w.stop()
	if !exited {
		t.Error("start returned before the worker had connected or exited")
	}

	w.exited.Store(false)
	w.std.err = &said
	runWorker(t, n.HTTP, visitsApp(false))
	w.awaitConnected(t.Context())
	expectOutput(t, towards("--addr", n.GRPC)(t, "apps", "list"), 0, "1 on n1")
	if said.Len() > 0 {
		t.Error(said.String())
	}
}

func TestDevTakesABuildForNoEdit(t *testing.T) {
	n := nodetest.Start(t, 1, account.Kinds).Addresses("n1")
	w := &devWorker{nodes: []readyNode{{GRPC: n.GRPC}}, std: streams{io.Discard, io.Discard}, end: func() {}}
	w.argv = []string{"sh", "-c", `touch built.js; cat "$0"`, manifestFile(t, bankManifest("piggy", ""))}
	t.Chdir(t.TempDir())
	noError(t, w.reload(t.Context()))
	w.end()
	if w.seen != w.sources.fingerprint() {
		t.Errorf("a reload would follow, because the sources were %q", w.seen)
	}
}

func TestDeployTokenIsLimitedToItsKinds(t *testing.T) {
	virtual.Test(t, testDeployTokenIsLimitedToItsKinds)
}

func testDeployTokenIsLimitedToItsKinds(t *testing.T) {
	n := startNode(t, withTokens(t, `{
		"the-token-of-the-bank": {"tenant": "default", "may": ["deploy"], "kinds": ["piggy"]},
		"the-token-of-a-worker": {"tenant": "default", "may": ["work"], "kinds": ["piggy"]}}`))
	writ := towards("--addr", n.Addresses().GRPC, "--token", "the-token-of-the-bank")
	own := bankManifest("piggy", "int64 cents = 1;")
	expectOutput(t, writ(t, "deploy", "--file", manifestFile(t, own)), 0, noFindings)
	for _, line := range []string{bankManifest("other", "int64 cents = 1;"), `{"emits_to":["account"],` + own[1:]} {
		if r := writ(t, "deploy", "--file", manifestFile(t, line)); r.status == 0 || !strings.Contains(r.err, "may not call the kind") {
			t.Errorf("%s: %v", line, r)
		}
	}
	if r := writ(t, "deploy", "--file", manifestFile(t, own), "--token", "the-token-of-a-worker"); r.status == 0 {
		t.Errorf("a worker's token deploys: %v", r)
	}
	expectOutput(t, writ(t, "apps", "remove", "bank.v1", "--yes"), 0, "is removed")
	expectOutput(t, writ(t, "apps", "list"), 0, "No app")
	expectOutput(t, writ(t, "deploy", "--file", manifestFile(t, bankManifest("piggy", "int64 debt = 1; int64 cents = 2;"))), 1, "field 1 was cents")
}
