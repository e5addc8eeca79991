package conformance

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"writ/actors/apps"
	"writ/actors/apps/manifest"
	"writ/actors/client"
	"writ/actors/entity"
	"writ/actors/entitytest"
	"writ/base/testutil"
	"writ/cmd/node/node"
	"writ/cmd/node/nodetest"
	"writ/internal/tools/adminclient"
	"writ/internal/tools/deploycheck"
	"writ/internal/tools/process"
	"writ/internal/tools/process/processtest"
	nodev1 "writ/proto/writ/node/v1"
	v1 "writ/test/proto/writ/conformance/v1"
)

// Worker is an implementation of the application.
type Worker struct {
	// Manifest returns the line that the application prints for a deploy.
	Manifest func(t *testing.T) []byte
	// Start starts a worker that connects to the given URL. stop asks it to leave, and waits until it has.
	Start func(t *testing.T, url string) (stop func())
}

// Command returns the implementation that a command line runs.
func Command(name string, args ...string) Worker {
	return Worker{
		Manifest: func(t *testing.T) []byte {
			t.Helper()
			return bytes.TrimSpace([]byte(processtest.Run(t, process.Command{Args: append([]string{name}, args...), Env: []string{manifest.PrintEnv + "=1"}})))
		},
		Start: func(t *testing.T, url string) func() {
			t.Helper()
			worker := processtest.Start(t, process.Command{Args: append([]string{name}, args...), Env: []string{"WRIT_URL=" + url}})
			return func() {
				if state := worker.Stop(syscall.SIGTERM, 20*time.Second); !state.Success() {
					t.Errorf("the worker did not leave in order: %v", state)
				}
			}
		},
	}
}

// suite is a cluster with the application deployed.
type suite struct {
	cluster *nodetest.Cluster
	client  *client.Client
}

// Run drives a worker through every feature of the protocol. The cluster has two nodes, and the worker is
// told of only one.
func Run(t *testing.T, w Worker) {
	t.Helper()
	cluster := nodetest.Start(t, 2, func() []entity.Definer { return nil }, func(c *node.Config) { c.Web.API = "on" })
	s := suite{cluster, cluster.Client()}
	deploy(t, adminclient.Config{Addresses: []string{cluster.Addresses("n1").GRPC}}, w.Manifest(t))
	s.defineProcessorAndHooks(t)
	start := func() func() {
		stop := sync.OnceFunc(w.Start(t, "http://"+cluster.Addresses("n1").HTTP))
		t.Cleanup(stop)
		return stop
	}
	stop := start()
	if !t.Run("commands", s.commands) {
		return // the other tests would only wait for their timeouts
	}
	t.Run("failures", s.failures)
	t.Run("events", s.events)
	t.Run("tables", s.tables)
	t.Run("timers", s.timers)
	t.Run("replies", s.replies)
	t.Run("sinks", s.sinks)
	t.Run("sink functions", s.functions)
	t.Run("unwanted calls", func(t *testing.T) { unwantedCalls(t, w) })
	t.Run("takeovers", func(t *testing.T) { takeovers(t, w) })
	t.Run("reports", func(t *testing.T) { reports(t, w) })
	t.Run("deadlines", s.deadlines)
	t.Run("requests", s.requests)
	t.Run("sagas", s.sagas)
	t.Run("undone sagas", s.undoneSagas)
	t.Run("parents", s.parents)
	t.Run("sources", s.sources)
	t.Run("hot entity", func(t *testing.T) { s.hotEntity(t, "hot") })
	t.Run("replacing the worker", func(t *testing.T) {
		var replacing sync.WaitGroup
		defer replacing.Wait()
		start()
		replacing.Go(stop)
		s.hotEntity(t, "replaced")
	})
	cluster.Audit()
}

func deploy(t *testing.T, to adminclient.Config, line []byte) {
	t.Helper()
	app, err := manifest.Parse(line)
	if err != nil {
		t.Fatal(err)
	}
	stored, err := apps.Stored(app)
	if err != nil {
		t.Fatal(err)
	}
	admin := adminclient.NewCluster(to)
	defer admin.Close()
	version := &nodev1.DeployRequest_Version{Version: stored}
	if _, err := deploycheck.Retry(t.Context(), func() (*nodev1.DeployResponse, error) { // as "writ deploy" does
		return admin.Admin().Deploy(t.Context(), &nodev1.DeployRequest{App: app.Name, Change: version})
	}); err != nil {
		t.Fatal(err)
	}
}

func (s suite) defineProcessorAndHooks(t *testing.T) {
	t.Helper()
	receiver := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		key := r.Header.Get("Idempotency-Key")
		if strings.Contains(key, "charge-2") {
			w.WriteHeader(http.StatusPaymentRequired)
			_, _ = fmt.Fprint(w, "stolen")
			return
		}
		_ = json.NewEncoder(w).Encode(map[string]string{"id": strings.Trim(key, `"`), "other": "dropped"})
	}))
	t.Cleanup(receiver.Close)
	s.cluster.SetSecret("hooks", "whsec_MfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSw")
	s.cluster.DefineSinks(fmt.Sprintf(`{"processor": {"http": {"url": %q}}, "vendor": {}}`, receiver.URL))
	s.cluster.DefineSources(`{"hooks": {"webhook": {"secret": "secret:hooks"}}}`)
}

// await waits until a box has the given state.
func (s suite) await(t *testing.T, id string, want *v1.Box) {
	t.Helper()
	testutil.WaitFor(t, func(ctx context.Context) (*v1.Box, error) {
		got, _, err := client.Get(ctx, s.client, boxes, id)
		if err == nil && got.String() != want.String() {
			err = fmt.Errorf("box %s is {%v}, want {%v}", id, got, want)
		}
		return got, err
	})
}

func refusal(t *testing.T, err error, reason string) *client.Error {
	t.Helper()
	e, ok := errors.AsType[*client.Error](err)
	if !ok || e.Reason != reason {
		t.Fatalf("got %v, want %s", err, reason)
	}
	return e
}

// awaitNotYet makes a call with a client of its own, and cancels it once an attempt gets NOT_YET with the given
// detail "waits_for". The test fails if the call ends in any other way.
func awaitNotYet(t *testing.T, config client.Config, waitsFor string, call func(context.Context, *client.Client) error) {
	t.Helper()
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	config.Troubled = func(e *client.Error) {
		if e.Reason == client.ReasonNotYet && e.Details[entity.WaitsFor] == waitsFor {
			cancel()
		}
	}
	c, err := client.New(config)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = c.Close() }()
	if err := call(ctx, c); !errors.Is(err, context.Canceled) {
		t.Errorf("got %v, want NOT_YET that waits for %s", err, waitsFor)
	}
}

func (s suite) commands(t *testing.T) {
	const large = 1<<53 - 10
	for _, replayed := range []bool{false, true} {
		got, out, err := client.Call(t.Context(), s.client, add, "ann", "key", &v1.Add{N: large})
		// A second attempt of the first call may find what the first attempt has done.
		if err != nil || got.GetTotal() != large || out.Replayed != replayed && (replayed || out.Attempts == 1) {
			t.Fatalf("got %v, %+v, %v", got, out, err)
		}
	}
	rejected := entitytest.Rejected(t, s.client, add, "ann", &v1.Add{N: 13}, "UNLUCKY")
	if entity.Code(rejected.Code) != entity.OutOfRange || rejected.Message != "not this number" || rejected.Details()["box"] != "ann" {
		t.Errorf("the rejection is %+v", rejected)
	}
	_, _, err := client.Call(t.Context(), s.client, add, "ann", "other", &v1.Add{N: -1})
	if e := refusal(t, err, "INVALID"); e.Details["field.n"] != "must not be negative" {
		t.Errorf("the details are %v", e.Details)
	}
	entitytest.Equal(t, entitytest.Call(t, s.client, label, "ann", &v1.Label{Label: "grün 🌍"}), &v1.Box{Total: large, Label: "grün 🌍"})
	page := testutil.WaitFor(t, func(ctx context.Context) (client.Page[*v1.Box], error) {
		return client.ListPage(ctx, s.client, boxes, client.ListOptions{Index: "label", Value: "grün 🌍"})
	})
	if len(page.Entities) != 1 {
		t.Errorf("the index finds %v", page.Entities)
	}
	journal, err := client.ReadJournalPage(t.Context(), s.client, history, "ann")
	if err != nil || len(journal.Entries) != 1 || journal.Entries[0].Event.GetN() != large {
		t.Errorf("the journal is %v, %v", journal.Entries, err)
	}
	entitytest.Call(t, s.client, remove, "ann", &v1.Remove{})
	entitytest.Equal(t, entitytest.Call(t, s.client, add, "ann", &v1.Add{N: 1}), &v1.Box{Total: 1})
}

func (s suite) failures(t *testing.T) {
	for _, how := range []string{"raise", "stray"} {
		_, _, err := client.Call(t.Context(), s.client, misbehave, "bad", how, &v1.Misbehave{How: how})
		_ = refusal(t, err, "HANDLER_PANIC")
	}
	awaitNotYet(t, client.Config{Addresses: []string{s.cluster.Addresses("n1").GRPC}}, "CLOSED", func(ctx context.Context, c *client.Client) error {
		_, _, err := client.Call(ctx, c, misbehave, "bad", "later", &v1.Misbehave{How: "not_yet"})
		return err
	})
	_, _, err := client.Call(t.Context(), s.client, ring, "bad", "private", &v1.Ring{})
	_ = refusal(t, err, "DENIED")
	s.await(t, "bad", &v1.Box{})
}

func (s suite) events(t *testing.T) {
	entitytest.Call(t, s.client, add, "emitter", &v1.Add{N: 1, ForwardTo: "absent"})
	entitytest.Call(t, s.client, add, "receiver", &v1.Add{N: 1})
	entitytest.Call(t, s.client, add, "emitter", &v1.Add{N: 5, ForwardTo: "receiver"})
	s.await(t, "receiver", &v1.Box{Total: 6, Label: "from box/emitter"})
	s.await(t, "absent", &v1.Box{})
}

func (s suite) tables(t *testing.T) {
	const n = 1500 // far more than the node sends without being asked
	key := func(i int) string { return fmt.Sprintf("k%04d", i) }
	fill := &v1.Put{}
	for i := range n {
		fill.Items = append(fill.Items, &v1.Item{Key: key(i), N: 2})
	}
	entitytest.Equal(t, entitytest.Call(t, s.client, put, "shelf", fill), &v1.Total{Sum: 2 * n})
	// In the order of bytes, U+FFFD comes before U+1F30D. In the order of UTF-16, it comes after.
	change := &v1.Put{Items: []*v1.Item{
		{Key: key(1400), N: -2},
		{Key: key(700), N: 1},
		{Key: key(700), N: 1},
		{Key: key(1400), N: -1},
		{Key: key(1400), N: 1},
		{Key: "\uFFFD", N: 10},
		{Key: "🌍", N: 100},
		{Key: "", N: 1000},
	}}
	entitytest.Equal(t, entitytest.Call(t, s.client, put, "shelf", change), &v1.Total{Count: 4, Sum: 1116})
	for _, test := range []struct {
		start, end string
		count, sum int64
	}{
		{"", "", n + 2, 2*n + 1110},
		{key(699), key(701), 2, 6},
		{key(1400), key(1401), 0, 0},
		{"\uFFFD", "", 2, 110},
		{"z", "🌍", 1, 10},
	} {
		entitytest.Equal(t, entitytest.Ask(t, s.client, sum, "shelf", &v1.Sum{Start: test.start, End: test.end}), &v1.Total{Count: test.count, Sum: test.sum})
	}
	entitytest.Call(t, s.client, remove, "shelf", &v1.Remove{})
	entitytest.Equal(t, entitytest.Ask(t, s.client, sum, "shelf", &v1.Sum{}), &v1.Total{})
}

func (s suite) timers(t *testing.T) {
	entitytest.Call(t, s.client, remind, "clock", &v1.Remind{Name: "cancelled", AfterMs: time.Hour.Milliseconds()})
	entitytest.Call(t, s.client, remind, "clock", &v1.Remind{Name: "cancelled"})
	entitytest.Call(t, s.client, remind, "clock", &v1.Remind{Name: "soon", AfterMs: 50})
	s.await(t, "clock", &v1.Box{Notes: []string{"timer soon"}})
	if shown, err := s.client.Show(t.Context(), "box", "clock"); err != nil || len(shown.GetTimers()) > 0 {
		t.Errorf("timers are left: %v, %v", shown.GetTimers(), err)
	}
}

func (s suite) replies(t *testing.T) {
	first := entitytest.Start(t, s.client, hold, "door", &v1.Wait{WithinMs: 60_000})
	second := entitytest.Start(t, s.client, hold, "door", &v1.Wait{WithinMs: 70_000})
	entitytest.Equal(t, entitytest.Call(t, s.client, hold, "door", &v1.Wait{WithinMs: 80_000, Echo: true}), &v1.Box{Label: "echo"})
	entitytest.Rejected(t, s.client, hold, "door", &v1.Wait{WithinMs: 100}, "LATE")
	entitytest.Equal(t, entitytest.Call(t, s.client, release, "door", &v1.Release{}),
		&v1.Box{Total: 2, Notes: append(slices.Repeat([]string{"waiting"}, 4), "deadline 100")})
	entitytest.Equal(t, first.Reply(), &v1.Box{Label: "released", Total: 60_000})
	entitytest.Equal(t, second.Reply(), &v1.Box{Label: "released", Total: 70_000})
}

func (s suite) sinks(t *testing.T) {
	entitytest.Call(t, s.client, charge, "payer", &v1.Charge{N: 1})
	entitytest.Call(t, s.client, charge, "payer", &v1.Charge{N: 2})
	s.await(t, "payer", &v1.Box{Notes: []string{"paid 1 charge-1", "declined 2 402"}})
}

// functions blocks one call until the end. Meanwhile, the others ask for a retry, fail and then reject, and time out.
func (s suite) functions(t *testing.T) {
	entitytest.Call(t, s.client, charge, "slow", &v1.Charge{N: 100})
	for n := int64(101); n <= 104; n++ {
		entitytest.Call(t, s.client, charge, "buyer", &v1.Charge{N: n})
	}
	s.await(t, "buyer", &v1.Box{Notes: []string{"charge-101 default/box/buyer", "EXPIRED", "charge-103 default/box/buyer", "charge-104 default/box/buyer"}})
	s.await(t, "slow", &v1.Box{Notes: []string{"charge-100 default/box/slow"}})
}

// deadlines sends one request whose deadline has passed, and one that succeeds at its third attempt.
func (s suite) deadlines(t *testing.T) {
	entitytest.Call(t, s.client, charge, "hurried", &v1.Charge{N: 1000})
	entitytest.Call(t, s.client, charge, "hurried", &v1.Charge{N: 7_000_000_000})
	s.await(t, "hurried", &v1.Box{Notes: []string{"too late", "until 7000000000"}})
}

func (s suite) requests(t *testing.T) {
	entitytest.Call(t, s.client, add, "lender", &v1.Add{N: 5})
	for _, cmd := range []*v1.Borrow{{Box: "lender", N: 3}, {Box: "lender", N: 4}, {Box: "lender", N: 1, Late: true}} {
		entitytest.Call(t, s.client, borrow, "debtor", cmd)
	}
	s.await(t, "debtor", &v1.Box{Notes: []string{"lender gave 3, has 2", "SHORT 11 too few 2", "too late"}})
	s.await(t, "lender", &v1.Box{Total: 2, Label: "for box/debtor"})
	entitytest.Call(t, s.client, borrow, "persistent", &v1.Borrow{Box: "patient"})
	s.await(t, "persistent", &v1.Box{Total: 40})
	_, _, err := client.Call(t.Context(), s.client, take, "lender", "private", &v1.Take{N: 1})
	_ = refusal(t, err, "DENIED")
}

const hourMs = 3_600_000

// sagas completes one saga with a signal, and one through the recovery of its wait.
func (s suite) sagas(t *testing.T) {
	entitytest.Call(t, s.client, add, "east", &v1.Add{N: 5})
	entitytest.Call(t, s.client, add, "west", &v1.Add{N: 9})
	call := entitytest.Start(t, s.client, collect, "fund", &v1.Collect{Boxes: []string{"west", "east"}, Label: "a", WaitMs: hourMs, DeadlineMs: hourMs})
	entitytest.Rejected(t, s.client, decide, "fund", &v1.Decide{Label: "b", N: 1}, entity.SagaNotRunning)
	entitytest.Call(t, s.client, decide, "fund", &v1.Decide{Label: "a", N: 7})
	entitytest.Equal(t, call.Reply(), &v1.Box{Total: 7, Notes: []string{"left 8", "left 4"}})
	running := func(want string) {
		t.Helper()
		if got := entitytest.Call(t, s.client, decide, "asked", &v1.Decide{Label: "a", N: -1}).GetLabel(); got != want {
			t.Errorf("the sagas with and without the label are running: %s, want %s", got, want)
		}
	}
	running("false false")
	entitytest.Call(t, s.client, collect, "asked", &v1.Collect{Label: "a", WaitMs: hourMs, DeadlineMs: hourMs, Early: true})
	running("true false")
	entitytest.Call(t, s.client, decide, "asked", &v1.Decide{Label: "a", N: 1})
	s.await(t, "asked", &v1.Box{Total: 1, Label: "true false"})
	entitytest.Equal(t, entitytest.Call(t, s.client, collect, "idle", &v1.Collect{WaitMs: 1, DeadlineMs: hourMs}), &v1.Box{Label: entity.WaitTimeout})
}

// undoneSagas ends sagas with a refusal, a cancellation and the deadline.
func (s suite) undoneSagas(t *testing.T) {
	entitytest.Call(t, s.client, add, "north", &v1.Add{N: 5})
	entitytest.Rejected(t, s.client, collect, "refused", &v1.Collect{Boxes: []string{"north", "void"}, WaitMs: hourMs, DeadlineMs: hourMs}, "SHORT")
	s.await(t, "refused", &v1.Box{Notes: []string{"undone SHORT"}})

	early := &v1.Collect{Boxes: []string{"north"}, Label: "a", WaitMs: hourMs, DeadlineMs: hourMs, Early: true}
	entitytest.Equal(t, entitytest.Call(t, s.client, collect, "dropped", early), &v1.Box{Label: "early"})
	entitytest.Call(t, s.client, decide, "dropped", &v1.Decide{Label: "a"})
	s.await(t, "dropped", &v1.Box{Label: "vendor refunds fee-dropped default/box/dropped", Notes: []string{"left 4", "undone SAGA_CANCELLED"}})
	s.await(t, "north", &v1.Box{Total: 5, Label: "for box/dropped"})

	entitytest.Rejected(t, s.client, collect, "overdue", &v1.Collect{WaitMs: hourMs, DeadlineMs: 50}, entity.SagaDeadline)
}

// parents runs a saga with a child, a query and calls that are never answered, and abandons another.
func (s suite) parents(t *testing.T) {
	entitytest.Call(t, s.client, put, "priced", &v1.Put{Items: []*v1.Item{{Key: "tea", N: 4}}})
	entitytest.Rejected(t, s.client, delegate, "parent", &v1.Delegate{Box: "child"}, entity.SagaDeadline)
	s.await(t, "parent", &v1.Box{Label: "cancelled", Notes: []string{entity.WaitTimeout, "REQUEST_DECLINED stolen", "REQUEST_UNANSWERED ", "sum 4"}})
	s.await(t, "child", &v1.Box{Label: "vendor refunds fee-child default/box/child", Notes: []string{"undone SAGA_CANCELLED"}})

	entitytest.Call(t, s.client, delegate, "left", &v1.Delegate{})
	admin := adminclient.NewCluster(adminclient.Config{Addresses: []string{s.cluster.Addresses("n1").GRPC}})
	defer admin.Close()
	open, err := adminclient.Sagas(t.Context(), admin.Admin(), &nodev1.ListSagasRequest{Tenant: "default", Kind: "box", Id: "left"})
	if err != nil || len(open.GetSagas()) != 1 {
		t.Fatalf("the open sagas are %v: %v", open, err)
	}
	left := open.GetSagas()[0]
	abandon := &nodev1.ChangeSagaRequest{Entity: left.GetEntity(), Saga: left.GetSaga().GetId(), Action: nodev1.ChangeSagaRequest_ABANDON}
	if _, err := admin.Admin().ChangeSaga(t.Context(), abandon); err != nil {
		t.Fatal(err)
	}
	s.await(t, "left", &v1.Box{Label: entity.SagaAbandoned})
}

func (s suite) sources(t *testing.T) {
	for range 2 {
		if err := s.cluster.Webhook("hooks", "evt_1", `{"type": "added", "box": "hooked", "data": {"n": 4}}`); err != nil {
			t.Fatal(err)
		}
	}
	s.await(t, "hooked", &v1.Box{Total: 4, Notes: []string{"source hooks"}})
}

// hotEntity sends many commands and events to one entity at once, so that the node chains them. Rejections,
// retries and table changes lie between them.
func (s suite) hotEntity(t *testing.T, id string) {
	t.Helper()
	const clients, rounds = 24, 4
	entitytest.Call(t, s.client, add, id, &v1.Add{N: 1})
	var all sync.WaitGroup
	for i := range clients {
		all.Go(func() {
			for round := range rounds {
				ctx, key := t.Context(), fmt.Sprint(i, "/", round)
				_, _, once := client.Call(ctx, s.client, add, id, key, &v1.Add{N: 1, ForwardTo: id})
				_, _, again := client.Call(ctx, s.client, add, id, key, &v1.Add{N: 1, ForwardTo: id})
				_, _, counted := client.Call(ctx, s.client, put, id, key, &v1.Put{Items: []*v1.Item{{Key: "shared", N: 1}, {Key: key, N: 1}}})
				_, _, rejected := client.Call(ctx, s.client, add, id, key+"!", &v1.Add{N: 13})
				if err := errors.Join(once, again, counted); err != nil || rejected == nil || !strings.Contains(rejected.Error(), "UNLUCKY") {
					t.Errorf("%s: %v; the rejection is %v", key, err, rejected)
				}
			}
		})
	}
	all.Wait()
	s.await(t, id, &v1.Box{Total: 1 + 2*clients*rounds, Label: "from box/" + id})
	entitytest.Equal(t, entitytest.Ask(t, s.client, sum, id, &v1.Sum{}), &v1.Total{Count: 1 + clients*rounds, Sum: 2 * clients * rounds})
}
