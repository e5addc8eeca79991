package sdk

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"writ/actors/account"
	"writ/actors/entity"
	"writ/base/testutil"
	"writ/cmd/node/node"
	"writ/internal/tools/adminclient"
	"writ/test/helpers/certs"
	"writ/test/helpers/secured"
	testingv1 "writ/test/proto/writ/testing/v1"
)

// kinds adds a waiter to the accounts. Its command Act defers the reply for the duration in what. Touch
// completes the pending replies, and Told is a query that echoes the state.
func kinds() []entity.Definer {
	waiters := entity.Name[*testingv1.Told]("waiter")
	act := entity.NewCommand[*testingv1.Act, *testingv1.Told](waiters)
	k := waiters.Kind()
	act.Handle(k, func(c *entity.Context, s *testingv1.Told, cmd *testingv1.Act) (*testingv1.Told, error) {
		within, err := time.ParseDuration(cmd.GetWhat())
		if err != nil {
			return nil, err
		}
		s.Text = cmd.GetText()
		return nil, c.ReplyLater(within)
	})
	entity.Handle(k, func(c *entity.Context, s *testingv1.Told, _ *testingv1.Touch) (*testingv1.Told, error) {
		for _, p := range act.AllPending(c) {
			p.Reply(s)
		}
		return s, nil
	})
	entity.NewQuery[*testingv1.Told, *testingv1.Told](waiters).Read(k, func(_ *entity.Context, s, q *testingv1.Told) (*testingv1.Told, error) {
		return &testingv1.Told{Text: q.GetText() + s.GetText()}, nil
	})
	entity.Index(k, "text", (*testingv1.Told).GetText)
	return append(account.Kinds(), k)
}

func TestClients(t *testing.T) {
	if testing.Short() {
		t.Skip("SKIP: slow, and needs Python and Node.js")
	}
	dir := install(t)
	cluster := secured.Start(t, 3, kinds, func(c *node.Config) { c.Web.API = "on" })
	var nodes []string
	for _, name := range []string{"n1", "n2", "n3"} {
		nodes = append(nodes, cluster.Credentials.URL(cluster.Addresses(name).HTTP))
	}
	secure := startSecureNode(t)
	each := func(name string, test func(driver)) {
		t.Run(name, func(t *testing.T) {
			for _, d := range drivers(dir) {
				t.Run(d.name, func(t *testing.T) {
					t.Parallel()
					d.T, d.nodes, d.credentials = t, nodes, cluster.Credentials
					test(d)
				})
			}
		})
	}
	each("commands", commands)
	each("keys", keys)
	each("lost responses", lostResponses)
	each("deferred replies", deferredReplies)
	each("batches", batches)
	each("existence", existence)
	each("lists", lists)
	each("watch", watch)
	each("tokens and TLS", secure.test)
	t.Run("values", func(t *testing.T) {
		for program, script := range map[string]string{"python3": "values_test.py", "node": "values_test.mjs"} {
			cmd := exec.CommandContext(t.Context(), program, filepath.Join(dir, script))
			cmd.Env = append(os.Environ(), "WRIT_URL="+nodes[0])
			cmd.Env = append(cmd.Env, cluster.Credentials.Env(secured.Application)...)
			if output, err := cmd.CombinedOutput(); err != nil {
				t.Errorf("%s: %v\n%s", script, err, output)
			}
		}
	})
	cluster.Kill("n1")
	each("failover", func(d driver) {
		for id := range strings.FieldsSeq("a b c d") {
			d.equal("balance", d.ok(deposit(d.name+"-failover-"+id, "", 5)).Value.Amount, "5")
		}
	})
	cluster.Restart("n1")
	cluster.Audit()
}

func commands(d driver) {
	const large = 1<<62 + 1 // a float64 would round it
	id := d.name + " a/b?c#d%2F é"
	first := d.ok(deposit(id, "k", large))
	d.equal("reply", first.Value.Amount, "4611686018427387905")
	d.equal("first call replayed", first.Replayed && first.Attempts == 1, false) // a second attempt may find what the first one has done
	d.equal("second call replayed", d.ok(deposit(id, "k", large)).Replayed, true)
	d.want(deposit(id, "k", 1), "NotExecutedError", "KEY_REUSED")

	overdraft := call{Op: "submit", Kind: "account", ID: d.name + "-empty", Name: "Withdraw", Key: "w", Fields: deposit("", "", 1).Fields}
	d.want(overdraft, "RejectedError", "OVERDRAFT")
	d.equal("rejection replayed", d.want(overdraft, "RejectedError", "OVERDRAFT").Replayed, true)

	conditional := deposit(id, "", 1)
	conditional.IfVersion = new(0)
	d.want(conditional, "NotExecutedError", "VERSION_MISMATCH")
	d.want(call{Op: "submit", Kind: "account", ID: id, Name: "Deposit", Fields: fields{"amuont": 1}}, "NotExecutedError", "INVALID")
	d.want(call{Op: "read", Kind: "acount", ID: id}, "WritError", "INVALID")
	d.want(call{Op: "read", Kind: "account", ID: id, Nodes: []string{"localhost:7401"}}, "BadInput", "")
	d.equal("balance", d.balance(id), "4611686018427387905")
}

func keys(d driver) {
	id := d.name + "-keys"
	if a, b := d.ok(deposit(id, "", 1)), d.ok(deposit(id, "", 1)); a.Key == b.Key || len(a.Key) < 32 {
		d.Errorf("generated keys %q and %q", a.Key, b.Key)
	}
	for _, key := range []string{"null", "k, k", ` "quoted" \ `} {
		d.ok(deposit(id, key, 1))
		found := d.ok(call{Op: "outcome", Kind: "account", ID: id, Name: "Deposit", Key: key})
		d.equal("outcome of "+key, found.State+" "+found.Executed, "EXECUTED yes")
	}
	d.want(deposit(id, "a\r\nX: y", 1), "BadInput", "")
	d.equal("unused key", d.ok(call{Op: "outcome", Kind: "account", ID: id, Name: "Deposit", Key: "late"}).Executed, "unknown")
	d.equal("cancelled key", d.ok(call{Op: "cancel", Kind: "account", ID: id, Name: "Deposit", Key: "late"}).Executed, "no")
	d.want(deposit(id, "late", 1), "NotExecutedError", "CANCELLED")
	d.equal("balance", d.balance(id), "5")
}

// proxy passes each request to serve, with its number from 1 and a handler that forwards it to a node.
func (d driver) proxy(serve func(n int, w http.ResponseWriter, r *http.Request, forward http.Handler)) []string {
	target, _ := url.Parse(d.nodes[0])
	forward := httputil.NewSingleHostReverseProxy(target)
	forward.Transport = d.credentials.Transport()
	forward.ErrorLog = slog.NewLogLogger(slog.DiscardHandler, 0)
	var mu sync.Mutex
	requests := 0
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/v1/" { // a client looks up its tenant
			forward.ServeHTTP(w, r)
			return
		}
		mu.Lock()
		requests++
		n := requests
		mu.Unlock()
		serve(n, w, r, forward)
	}))
	d.Cleanup(server.Close)
	return []string{server.URL}
}

// loseResponse forwards a command until it is executed, and then breaks the client's connection. One attempt
// is not enough, because a node refuses commands while their shard has no leader.
func (d driver) loseResponse(r *http.Request, forward http.Handler) {
	body, err := io.ReadAll(r.Body)
	if err == nil {
		err = testutil.Poll(r.Context(), "executing the command", func(ctx context.Context) error {
			attempt, res := r.Clone(ctx), httptest.NewRecorder()
			attempt.Body = io.NopCloser(bytes.NewReader(body))
			forward.ServeHTTP(res, attempt)
			if res.Code != http.StatusOK {
				return fmt.Errorf("status %d: %s", res.Code, res.Body)
			}
			return nil
		})
	}
	if err != nil {
		d.Log(err) // the client has given up, and the test checks what it reports
	}
	panic(http.ErrAbortHandler)
}

// closedPort returns the URL of a port that refuses connections. An accepted connection keeps the port in use,
// so that the system does not give it to another server.
func (d driver) closedPort() string {
	d.Helper()
	must := func(c net.Conn, err error) {
		if err != nil {
			d.Fatal(err)
		}
		d.Cleanup(func() { _ = c.Close() })
	}
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		d.Fatal(err)
	}
	defer func() { _ = listener.Close() }()
	must(net.Dial("tcp", listener.Addr().String()))
	must(listener.Accept())
	return "http://" + listener.Addr().String()
}

// shortTimeout is the timeout, in seconds, of a call that is meant to run out of time. It lets a driver on a busy
// machine connect first, and is below the five seconds after which the clients begin another attempt.
const shortTimeout = 4

func lostResponses(d driver) {
	id := d.name + "-lost"
	seen := make(chan string, 100)
	retried := deposit(id, "", 1)
	retried.Nodes = d.proxy(func(n int, w http.ResponseWriter, r *http.Request, forward http.Handler) {
		seen <- r.Header.Get("Idempotency-Key") + r.URL.Query().Get("issued_at")
		switch n {
		case 1:
			d.loseResponse(r, forward)
		case 2:
			http.Error(w, "<h1>Bad Gateway</h1>", http.StatusBadGateway)
		default:
			forward.ServeHTTP(w, r)
		}
	})
	r := d.ok(retried)
	d.equal("replayed after a lost response", r.Replayed && r.Attempts >= 3, true)
	for first := <-seen; len(seen) > 0; {
		d.equal("key and issued_at of a retry", <-seen, first)
	}

	// The command is executed, its response is lost, and the retry is refused.
	doubtful := deposit(id, "doubtful", 1)
	doubtful.Nodes = d.proxy(func(n int, w http.ResponseWriter, r *http.Request, forward http.Handler) {
		if n == 1 {
			d.loseResponse(r, forward)
		}
		r.URL.RawQuery += "&unknown=1"
		forward.ServeHTTP(w, r)
	})
	d.equal("key in the error", d.want(doubtful, "OutcomeUnknownError", "INVALID").Key, "doubtful")

	foreign := deposit(id, "", 1)
	foreign.Nodes = d.proxy(func(_ int, w http.ResponseWriter, _ *http.Request, _ http.Handler) { _, _ = io.WriteString(w, "{}") })
	d.want(foreign, "OutcomeUnknownError", "")

	unreachable := deposit(id, "", 1)
	unreachable.Nodes, unreachable.Timeout = []string{d.closedPort()}, shortTimeout
	d.want(unreachable, "NotExecutedError", "")
	d.equal("balance", d.balance(id), "2")
}

func deferredReplies(d driver) {
	act := func(id, within string) call {
		return call{Op: "submit", Kind: "waiter", ID: d.name + id, Name: "Act", Key: "k", Fields: fields{"what": within, "text": "done"}}
	}
	waiting := make(chan result, 1)
	go func() { waiting <- d.ok(act("-completed", "1m")) }()
	for batch := range d.stream(call{Op: "watch", Kind: "waiter", ID: d.name + "-completed"}) {
		if len(batch.Entities) > 0 || batch.Error != "" {
			break
		}
	}
	d.ok(call{Op: "submit", Kind: "waiter", ID: d.name + "-completed", Name: "Touch"})
	d.equal("deferred reply", (<-waiting).Value.Text, "done")

	d.want(act("-timed-out", "1s"), "OutcomeUnknownError", "REPLY_TIMEOUT")
	d.equal("outcome", d.want(call{Op: "outcome", Kind: "waiter", ID: d.name + "-timed-out", Name: "Act", Key: "k"},
		"OutcomeUnknownError", "REPLY_TIMEOUT").Executed, "unknown")

	impatient := act("-impatient", "1m")
	impatient.Timeout = shortTimeout
	d.want(impatient, "OutcomeUnknownError", "")
	d.equal("query", d.ok(call{Op: "query", Kind: "waiter", ID: d.name + "-completed", Name: "Told", Fields: fields{"text": "it is "}}).Value.Text, "it is done")
	d.equal("count by index", d.ok(call{Op: "count", Kind: "waiter", Index: "text", Value: "other"}).Count, 0)
}

func lists(d driver) {
	prefix := d.name + "-list&"
	var want, got []string
	for suffix := range strings.FieldsSeq("a b c d e") {
		d.ok(deposit(prefix+suffix, "k", 7))
		want = append(want, prefix+suffix+"=7")
	}
	for e := range d.stream(call{Op: "list", Kind: "account", Prefix: prefix}) {
		got = append(got, e.ID+"="+e.Value.Amount)
	}
	if !slices.Equal(got, want) {
		d.Errorf("listed %q, want %q", got, want)
	}
	d.equal("count", d.ok(call{Op: "count", Kind: "account", Prefix: prefix}).Count, len(want))
}

// hangUp breaks a stream after its first event that has an entity.
type hangUp struct{ http.ResponseWriter }

func (h hangUp) Write(p []byte) (int, error) {
	n, err := h.ResponseWriter.Write(p)
	_ = http.NewResponseController(h.ResponseWriter).Flush()
	if strings.Contains(string(p), "amount_minor") {
		panic(http.ErrAbortHandler)
	}
	return n, err
}

func watch(d driver) {
	id := d.name + "-watched"
	d.ok(deposit(id, "", 1))
	flaky := d.proxy(func(_ int, w http.ResponseWriter, r *http.Request, forward http.Handler) {
		forward.ServeHTTP(hangUp{w}, r)
	})
	var balances []string
	for batch := range d.stream(call{Op: "watch", Kind: "account", ID: id, Nodes: flaky}) {
		for _, e := range batch.Entities {
			balances = append(balances, e.Value.Amount)
			d.ok(deposit(id, "", 1))
		}
		if len(balances) >= 3 {
			break
		}
	}
	d.equal("balances across reconnections", strings.Join(balances, " "), "1 2 3")
	d.want(call{Op: "watch", Kind: "account", Cursor: "nonsense"}, "WritError", "INVALID")
}

type secureNode struct {
	url, ca string
	admin   adminclient.Config
}

func startSecureNode(t *testing.T) secureNode {
	t.Helper()
	dir := t.TempDir()
	write := func(name, content string) string {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(content), 0o600); err != nil {
			t.Fatal(err)
		}
		return filepath.Join(dir, name)
	}
	authority := certs.NewAuthority()
	own := authority.Issue("writ-node", time.Hour)
	const anyPort = "127.0.0.1:0"
	config := node.Config{
		ID: "n1", Dir: filepath.Join(dir, "data"), Cluster: "secure", InitialNodes: []string{"n1"}, Init: true, Shards: 1, Kinds: kinds(),
		GRPC: anyPort, HTTP: anyPort, Gossip: anyPort, Raft: anyPort, Logger: slog.New(slog.DiscardHandler),
		TLS:       node.TLSConfig{Cert: write("cert", own.Cert), Key: write("key", own.Key), CA: write("ca", authority.Cert)},
		GossipKey: "MDEyMzQ1Njc4OWFiY2RlZg==",
		Tokens: write("tokens", `{"token-of-the-shop": "shop é", "token-of-an-operator": {"tenant": "ops", "admin": true},
			"token-of-a-worker": {"tenant": "ops", "may": ["work"], "kinds": ["meter"]}}`),
	}
	n, err := node.Start(t.Context(), config)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = n.Kill() })
	if err := n.AwaitReady(t.Context()); err != nil {
		t.Fatal(err)
	}
	admin := adminclient.Config{Addresses: []string{n.Addresses().GRPC}, Token: "token-of-an-operator", TLS: certs.Trusting(authority)}
	return secureNode{"https://" + n.Addresses().HTTP, config.TLS.CA, admin}
}

func (s secureNode) test(d driver) {
	d.nodes = []string{s.url}
	c := deposit(d.name, "k", 3)
	c.Token = "token-of-the-shop"
	d.equal("attempts at an untrusted node", d.want(c, "NotExecutedError", "").Attempts, 1)
	c.CA = s.ca
	d.ok(c)
	c.Token = "a-token-that-nobody-has"
	d.want(c, "NotExecutedError", "UNAUTHENTICATED")

	read := call{Op: "read", Kind: "account", ID: d.name, CA: s.ca, Token: "token-of-an-operator", Tenant: "shop é"}
	d.equal("balance in the named tenant", d.ok(read).Value.Amount, "3")
	read.Token, read.Tenant = "token-of-the-shop", "ops"
	d.want(read, "WritError", "DENIED")
}
