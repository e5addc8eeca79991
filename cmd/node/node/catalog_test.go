package node_test

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"writ/actors/client"
	"writ/actors/entity"
	"writ/cmd/node/node"
	writv1 "writ/proto/writ/v1"
	"writ/test/helpers/secured"
	"writ/test/helpers/virtual"
	testingv1 "writ/test/proto/writ/testing/v1"
)

type memo = *testingv1.Told

const memos entity.Name[memo] = "memo"

// withMemos hosts a kind that keeps a text, with an index if there is a function.
func withMemos(index func(memo) string, options ...entity.IndexOption) func(*node.Config) {
	return func(cfg *node.Config) {
		k := memos.Kind()
		entity.Handle(k, func(c *entity.Context, s memo, a *testingv1.Act) (memo, error) {
			s.Text = a.GetText()
			switch s.GetText() {
			case "reject":
				return nil, c.Reject(entity.FailedPrecondition, "NO", "not today")
			case "delete":
				c.Delete()
			case "tell":
				c.Emit(entity.To("memo", "listener"), &testingv1.Told{Text: "told"})
				c.Emit(entity.To("nowhere", "x"), &testingv1.Told{})
				c.SetTimer("later", entity.Timer{At: c.Time().Add(time.Hour), Command: a})
			}
			return s, nil
		})
		entity.On(k, func(_ *entity.Context, s, e memo) error {
			s.Text = e.GetText()
			return nil
		})
		if index != nil {
			entity.Index(k, "text", index, options...)
		}
		cfg.Kinds, cfg.Web.API = []entity.Definer{k}, "on"
	}
}

// writeMemos gives all entities the text, which is also the key.
func writeMemos(t *testing.T, cl *client.Client, text string, ids ...string) {
	t.Helper()
	var wg sync.WaitGroup
	for _, id := range ids {
		wg.Go(func() {
			if _, err := cl.Submit(t.Context(), "memo", id, fmt.Sprintf("%.20s!", text), &testingv1.Act{Text: text}, client.SubmitOptions{}); (err != nil) != (text == "reject") {
				t.Errorf("%s to %s: %v", text, id, err)
			}
		})
	}
	wg.Wait()
}

func memoIDs(n int) (ids []string) {
	for i := range n {
		ids = append(ids, fmt.Sprint("m", i))
	}
	return ids
}

func wantListed(t *testing.T, cl *client.Client, opts client.ListOptions, want ...string) {
	t.Helper()
	var got []string
	for e, err := range client.List(t.Context(), cl, memos, opts) {
		if err != nil || (e.State != nil) != (opts.States && !e.Deleted) {
			t.Fatalf("%.99s: %+v, %v", fmt.Sprint(opts), e, err)
		}
		got = append(got, e.ID)
	}
	if n, err := client.Count(t.Context(), cl, memos, opts); !slices.Equal(got, want) || n.Entities != uint64(len(want)) {
		t.Errorf("%.99s: listed %q, counted %d (%v); want %q", fmt.Sprint(opts), got, n.Entities, err, want)
	}
}

func TestCatalogFindsWhatThereIs(t *testing.T) { virtual.Test(t, testCatalogFindsWhatThereIs) }

func testCatalogFindsWhatThereIs(t *testing.T) {
	c := newSecuredCluster(t, 4, withMemos(memo.GetText)) // no node has all shards
	cl, ids, long := c.client(), memoIDs(120), strings.Repeat("€", 200_000)
	writeMemos(t, cl, "open", ids...)
	writeMemos(t, cl, "done & dusted", "m7", "m100")
	writeMemos(t, cl, long+"a", "m1", "m2")
	writeMemos(t, cl, long+"b", "m3")
	writeMemos(t, cl, "", "m10")
	writeMemos(t, cl, "delete", "m0")
	writeMemos(t, cl, "reject", "never", "m5")
	wantListed(t, cl, client.ListOptions{PageSize: 7}, ids[1:]...)
	wantListed(t, cl, client.ListOptions{Deleted: true, States: true}, ids...)
	wantListed(t, cl, client.ListOptions{Prefix: "m11", PageSize: 1}, append([]string{"m11"}, ids[110:]...)...)
	wantListed(t, cl, client.ListOptions{Index: "text", To: "open"}, "m7", "m100")
	wantListed(t, cl, client.ListOptions{Index: "text", Value: long + "a", States: true}, "m1", "m2")
	wantListed(t, cl, client.ListOptions{Index: "text", AnyValue: true, Prefix: "m10", PageSize: 2}, ids[100:110]...)
	if _, err := client.Count(t.Context(), cl, memos, client.ListOptions{Index: "text"}); reasonOf(err) != client.ReasonInvalid {
		t.Errorf("an empty value: %v", err)
	}

	writeMemos(t, cl, "tell", "m5")
	if _, err := client.Await(t.Context(), cl, memos, "listener", func(s memo) bool { return s.GetText() == "told" }); err != nil {
		t.Fatal(err)
	}
	wantListed(t, cl, client.ListOptions{Index: "text", Value: "told"}, "listener")
	if _, err := client.Await(t.Context(), cl, memos, "m0", func(memo) bool { return true }); !errors.Is(err, client.ErrDeleted) {
		t.Errorf("waiting for a deleted entity: %v", err)
	}
	h, err := cl.Show(t.Context(), "memo", "m5", client.ShowOptions{Limit: 2})
	if k := h.GetCommands(); len(k) != 2 || k[0].GetKey() != "tell!" || k[0].GetEvents() != 2 || k[1].GetState() != writv1.OutcomeResponse_REJECTED ||
		!slices.Equal(h.GetMore(), []string{"commands"}) || len(h.GetOutgoing()) != 2 || h.GetOutgoing()[0].GetWaiting() != 1 || len(h.GetTimers()) != 1 {
		t.Errorf("history: %v, %v", h, err)
	}

	page, err := client.ListPage(t.Context(), cl, memos, client.ListOptions{PageSize: 1})
	noError(t, err)
	for _, n := range c.nodes {
		eventually(t, func(ctx context.Context) (string, error) {
			return webCall{"GET /v1/memo:count?stale=true", "", "", 200, `"count":120,"age_seconds":0.`}.tryAsReader(ctx, c.credentials, n.Addresses().HTTP)
		})
	}
	for _, call := range []webCall{
		{"GET /v1/memo?page_size=1&page_token=" + page.Next, "", "", 200, `[{"id":"m2","version":2}],"next_page_token"`},
		{"GET /v1/memo?index=text&value=done+%26+dusted&states=true", "", "", 200, `"id":"m100"`},
		{"GET /v1/memo?prefix=x", "", "", 200, `"entities":[]`},
		{"GET /v1/memo:show?id=listener", "", "", 200, `"incoming":[{"kind":"memo","id":"m5","events":1}]`},
		{"GET /v1/openapi.json", "", "", 200, `"/v1/memo:watch"`},
		{"GET /v1/memo?prefix=m&page_token=" + page.Next, "", "", 400, "another list"},
		{"GET /v1/memo?index=txet", "", "", 400, "it has: text"},
		{"GET /v1/memo?value=open", "", "", 400, "name one"},
		{"GET /v1/memo?index=text&from=9&to=10", "", "", 400, "leading zeros"},
		{"GET /v1/memo?prefx=m", "", "", 400, "not a known parameter"},
		{"GET /v1/memo?prefix=%ff", "", "", 400, "UTF-8"},
		{"GET /v1/memo:show", "", "", 400, "id"},
		{"GET /v1/memo:watch?id=", "", "", 400, "empty"},
		{"GET /v1/memo:watch?cursor=" + page.Next, "", "", 400, "another stream"},
		{"GET /v1/mome", "", "", 404, "registered: memo"},
	} {
		eventually(t, func(ctx context.Context) (string, error) {
			return call.tryAsReader(ctx, c.credentials, c.nodes["n1"].Addresses().HTTP)
		}) // leaders still move
	}
}

func TestCatalogFollowsTheProgram(t *testing.T) { virtual.Test(t, testCatalogFollowsTheProgram) }

func testCatalogFollowsTheProgram(t *testing.T) {
	c, ids := newCluster(t, 1, withMemos(nil)), memoIDs(1200)
	cl := c.client()
	deploy := func(conf func(*node.Config)) {
		c.stop()
		c.conf = conf
		c.start()
		cl = c.client()
	}
	counts := func(value string, want uint64) {
		eventually(t, func(ctx context.Context) (any, error) {
			if n, err := client.Count(ctx, cl, memos, client.ListOptions{Index: "text", Value: value}); n.Entities != want {
				return nil, errors.Join(fmt.Errorf("%d have %s", n.Entities, value), err)
			}
			return nil, nil
		})
	}
	writeMemos(t, cl, "a", ids...)

	// Added. While it is built, a query waits or says what it lacks.
	held := make(chan struct{})
	deploy(withMemos(func(s memo) string { <-held; return s.GetText() }))
	if n, err := client.Count(t.Context(), cl, memos, client.ListOptions{Index: "text", Value: "a", Partial: true}); n.Unindexed != 1200 {
		t.Errorf("partial: %+v, %v", n, err)
	}
	expectWeb(t, c.nodes["n1"].Addresses().HTTP, []webCall{{"GET /v1/memo?index=text", "", "", 503, "still lacks 1200"}})
	close(held)
	wantListed(t, cl, client.ListOptions{Index: "text", Value: "a"}, ids...)
	if h, err := cl.Show(t.Context(), "memo", "m1"); h.GetEntity().GetVersion() != 1 || h.GetIndexes()["text"] != "a" {
		t.Errorf("after indexing: %v, %v", h, err)
	}

	deploy(withMemos(nil)) // rolled back for a while
	writeMemos(t, cl, "b", "m1")
	deploy(withMemos(memo.GetText))
	wantListed(t, cl, client.ListOptions{Index: "text", Value: "b"}, "m1")

	deploy(withMemos(func(s memo) string { return strings.ToUpper(s.GetText()[:1]) }, entity.Revision(1)))
	wantListed(t, cl, client.ListOptions{Index: "text", Value: "B"}, "m1")
	writeMemos(t, cl, "", "m2") // the function panics
	if _, err := client.Count(t.Context(), cl, memos, client.ListOptions{Index: "text", Value: "B"}); reasonOf(err) != client.ReasonHandlerPanic {
		t.Errorf("an index that lacks an entity: %v", err)
	}

	deploy(withMemos(func(s memo) string { return "x" + s.GetText() }, entity.Revision(1))) // the revision is forgotten
	counts("x", 1)
	counts("xa", 1198)
	c.audit()
}

func TestChangedIndexFunctionRebuildsItsIndex(t *testing.T) {
	virtual.Test(t, testChangedIndexFunctionRebuildsItsIndex)
}

// The two functions differ for so few entities that no sample finds one.
func testChangedIndexFunctionRebuildsItsIndex(t *testing.T) {
	var calls atomic.Int64
	binary := func(build, rare string) func(*node.Config) {
		return func(cfg *node.Config) {
			cfg.Shards = 1
			node.SetBuild(cfg, build)
			withMemos(func(s memo) string {
				calls.Add(1)
				return strings.Replace(s.GetText(), "rare", rare, 1)
			})(cfg)
		}
	}
	const entities = 500
	c, rare := newCluster(t, 3, binary("first", "old")), []string{"z-near-the-end", "z-the-very-last"}
	restart := func(conf func(*node.Config), names ...string) {
		c.conf = conf
		for _, name := range names {
			noError(t, c.nodes[name].Stop(t.Context()))
			delete(c.nodes, name)
			c.restart(name)
		}
	}
	// readsAll reports whether the nodes read all entities while f runs, or soon afterwards.
	readsAll := func(f func()) bool {
		calls.Store(0)
		f()
		<-time.After(70 * time.Second)
		return calls.Load() >= entities
	}
	wantRare := func(value string) {
		t.Helper()
		wantListed(t, c.client(), client.ListOptions{Index: "text", Value: value}, rare...)
	}
	writeMemos(t, c.client(), "usual", memoIDs(entities)...)
	writeMemos(t, c.client(), "rare", rare...)

	// Until the others have heard of n1's new binary, a new leader among them may still compare for the first one.
	readsAll(func() { restart(binary("second", "new"), "n1") })
	if readsAll(func() { restart(c.conf, "n2") }) {
		t.Error("the index was compared in the middle of an upgrade")
	}
	wantRare("old")
	readsAll(func() { restart(c.conf, "n3") })
	wantRare("new")

	// Each node compares the shard when it first leads it, and never again.
	var comparisons int
	for _, name := range slices.Repeat([]string{"n1", "n2", "n3"}, 3) {
		if readsAll(func() { restart(c.conf, name) }) {
			comparisons++
		}
	}
	if comparisons > 2 {
		t.Errorf("nine restarts with the same binary have read all entities %d times", comparisons)
	}

	// A node that comes back with the first binary may lead the shard, and store its own values.
	restart(binary("first", "old"), "n1")
	if !readsAll(func() { restart(binary("second", "new"), "n1") }) {
		t.Error("the index was not compared after another binary had run")
	}

	readsAll(func() { restart(binary("first", "old"), "n1", "n2", "n3") })
	wantRare("old")
}

func TestCatalogStreamResumes(t *testing.T) { virtual.Test(t, testCatalogStreamResumes) }

func testCatalogStreamResumes(t *testing.T) {
	c, ids := newSecuredCluster(t, 3, withMemos(nil)), memoIDs(40)
	cl := c.client()
	writeMemos(t, cl, "0", ids...)
	seen, versions, cursor := map[string]string{}, map[string]uint64{}, ""
	var awaited sync.WaitGroup
	for _, id := range ids[:8] {
		awaited.Go(func() {
			if _, err := client.Await(t.Context(), cl, memos, id, func(s memo) bool { return s.GetText() == "2" }); err != nil {
				t.Error(err)
			}
		})
	}
	// A new client begins at its first address, so the node that stops is the stream's.
	round := 0
	for batch, err := range client.Watch(t.Context(), c.client(), memos, client.WatchOptions{Existing: true}) {
		noError(t, err)
		for _, e := range batch.Entities {
			if e.Version < versions[e.ID] {
				t.Errorf("%+v after version %d", e, versions[e.ID])
			}
			seen[e.ID], versions[e.ID] = e.State.GetText(), e.Version
		}
		cursor = batch.Cursor
		if !batch.CaughtUp || slices.ContainsFunc(ids, func(id string) bool { return seen[id] != fmt.Sprint(round) }) {
			continue
		}
		round++
		if round == 3 {
			break
		}
		if round == 2 {
			noError(t, c.nodes["n1"].Stop(t.Context()))
		}
		writeMemos(t, cl, fmt.Sprint(round), ids...)
	}
	awaited.Wait()

	writeMemos(t, cl, "delete", "m1")
	writeMemos(t, cl, "new", "m2")
	writeMemos(t, cl, "reject", "m3")
	c.stop()
	c.start()
	deleted := map[string]bool{}
	for batch, err := range client.Watch(t.Context(), c.client(), entity.Name[proto.Message]("memo"), client.WatchOptions{Cursor: cursor}) {
		noError(t, err)
		for _, e := range batch.Entities {
			deleted[e.ID] = e.Deleted
		}
		if batch.CaughtUp {
			break
		}
	}
	if !maps.Equal(deleted, map[string]bool{"m1": true, "m2": false}) {
		t.Errorf("after a restart of all nodes came %v", deleted)
	}

	req, _ := http.NewRequestWithContext(t.Context(), http.MethodGet, c.url("n2", "/v1/memo:watch"), nil)
	req.Header.Set("Last-Event-ID", cursor)
	res, err := c.credentials.HTTP(secured.Read).Do(req)
	noError(t, err)
	defer res.Body.Close()
	lines := bufio.NewScanner(res.Body)
	comes := func(text string) {
		for !strings.Contains(lines.Text(), text) {
			if !lines.Scan() {
				t.Fatalf("the events have ended without %s: %v", text, lines.Err())
			}
		}
	}
	comes(`{"id":"m2","version":4,"state":{"text":"new"}}`)
	c.stop()
	comes("event: end")

	for _, err := range client.Watch(t.Context(), newClusterWith(t, c.credentials, 1, withMemos(nil)).client(), memos, client.WatchOptions{Cursor: cursor}) {
		if reasonOf(err) != client.ReasonExpired {
			t.Fatalf("the cursor of another cluster: %v", err)
		}
	}
}

// Who waits must leave room on the connection for the calls that it waits for.
func TestStreamsLeaveRoomForCalls(t *testing.T) { virtual.Test(t, testStreamsLeaveRoomForCalls) }

func testStreamsLeaveRoomForCalls(t *testing.T) {
	const calls = 8
	cl := newCluster(t, 1, func(cfg *node.Config) {
		withMemos(nil)(cfg)
		cfg.Limits = node.DefaultLimits()
		cfg.Limits.Gateway.ConnectionStreams = calls
	}).client()
	writeMemos(t, cl, "open", "m")
	ctx, end := context.WithCancel(t.Context())
	var streams sync.WaitGroup
	defer streams.Wait()
	defer end()
	heard := make(chan bool, 2*calls)
	for range 2 * calls {
		streams.Go(func() {
			hear := sync.OnceFunc(func() { heard <- true })
			defer hear()
			if _, err := client.Await(ctx, cl, memos, "m", func(s memo) bool { hear(); return s.GetText() == "done" }); err != nil {
				t.Error(err)
			}
		})
	}
	for range calls * 3 / 4 {
		<-heard
	}
	wantListed(t, cl, client.ListOptions{}, "m")
	writeMemos(t, cl, "done", "m")
	streams.Wait()
}

// A node with a small memory budget serves as many streams as the manual says, and all of them get a backlog.
func TestManyStreamsOfAKind(t *testing.T) { virtual.Test(t, testManyStreamsOfAKind) }

func testManyStreamsOfAKind(t *testing.T) {
	const inFlightBytes = 16 << 20                 // as with a budget of 256 MiB
	const streams = inFlightBytes / (4 * 10 << 10) // 10 KiB for each shard
	c := newCluster(t, 1, func(cfg *node.Config) {
		withMemos(nil)(cfg)
		cfg.Shards, cfg.Limits = 4, node.DefaultLimits()
		cfg.Limits.Gateway.InFlightBytes = inFlightBytes
	})
	ids := memoIDs(100)
	writeMemos(t, c.client(), "0", ids...)
	conn, err := virtual.DialGRPC(c.nodes["n1"].Addresses().GRPC)
	noError(t, err)
	defer func() { _ = conn.Close() }()
	for i := range streams + 1 {
		stream, err := writv1.NewCatalogServiceClient(conn).Watch(t.Context(), &writv1.WatchRequest{Kind: "memo", Existing: true})
		for got := 0; err == nil && got < len(ids); {
			var batch *writv1.WatchResponse
			batch, err = stream.Recv()
			got += len(batch.GetEntities())
		}
		if refused := strings.Contains(fmt.Sprint(err), "gateway.InFlightBytes"); refused != (i == streams) || (err != nil && !refused) {
			t.Fatalf("stream %d: %v", i, err)
		}
	}
	for range 5 {
		stream, err := writv1.NewCatalogServiceClient(conn).Watch(t.Context(), &writv1.WatchRequest{Kind: "memo"})
		noError(t, err)
		_, _ = stream.Recv() // it is refused
		<-time.After(time.Second)
	}
	status, err := writv1.NewGuaranteeServiceClient(conn).Get(t.Context(), &writv1.GetGuaranteeRequest{})
	if !strings.Contains(fmt.Sprint(status.GetProblems()), "streams of changes") {
		t.Errorf("the refusals are not listed: %v, %v", status.GetProblems(), err)
	}
}
