package node_test

import (
	"context"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/anypb"

	"writ/actors/account"
	"writ/base/socket"
	"writ/cmd/node/node"
	accountv1 "writ/proto/writ/account/v1"
	nodev1 "writ/proto/writ/node/v1"
	writv1 "writ/proto/writ/v1"
	"writ/test/helpers/hashed"
	"writ/test/helpers/virtual"
	testingv1 "writ/test/proto/writ/testing/v1"
)

const tenantTokens = `{
	"acme": "acme", "beta": "beta", "admin": {"name": "root", "tenant": "shop", "admin": true},
	"statements": {"tenant": "beta", "kinds": ["statement"]}, "pauser": {"tenant": "shop", "may": ["pause"]},
	"slow": {"tenant": "slow", "limits": {"rate": 1}}}`

// tenantCluster has two nodes with small limits, and a kind whose command Act waits for release.
type tenantCluster struct {
	guarded
	release func()
}

func TestTenantsShareACluster(t *testing.T) {
	t.Parallel()
	if testing.Short() {
		t.Skip("slow")
	}
	free := make(chan struct{})
	g := tenantCluster{guarded{tokens: filepath.Join(t.TempDir(), "tokens.json")}, sync.OnceFunc(func() { close(free) })}
	defer g.release()
	noError(t, os.WriteFile(g.tokens, hashed.Tokens(tenantTokens), 0o600))
	g.testCluster = newCluster(t, 2, func(cfg *node.Config) {
		cfg.Tokens, cfg.GossipKey, cfg.Shards = g.tokens, strings.Repeat("A", 32), 2
		cfg.Kinds, cfg.Limits = append(account.Kinds(), tillKind(func() { <-free })), node.DefaultLimits()
		cfg.Limits.Gateway.InFlight, cfg.Limits.Gateway.Connections = 32, 20
	})
	g.settle("authorization", "Bearer admin")
	t.Run("overload", g.overload)
	t.Run("use by tenant", g.use)
	t.Run("limited tokens", g.limitedTokens)
	t.Run("definitions", g.definitions)
	t.Run("operators' commands", g.operatorsCommands)
	t.Run("idle connections", g.idleConnections)
}

func (g tenantCluster) submit(ctx context.Context, cl writv1.EntityServiceClient, token, kind, id string, command proto.Message) error {
	packed, err := anypb.New(command)
	if err == nil {
		_, err = cl.Submit(g.as(ctx, token), &writv1.SubmitRequest{Entity: &writv1.EntityRef{Kind: kind, Id: id}, IdempotencyKey: "k", Command: packed})
	}
	return err
}

// overload: while acme holds all that it can get and keeps sending, no command of beta is refused.
func (g tenantCluster) overload(t *testing.T) {
	flood, stop := context.WithCancel(t.Context())
	var senders sync.WaitGroup
	defer senders.Wait()
	defer g.release()
	defer stop()
	for _, name := range g.names {
		cl, refused := writv1.NewEntityServiceClient(g.conn(t, name)), make(chan struct{}, 1)
		for i := range 34 {
			senders.Go(func() {
				for flood.Err() == nil {
					if status.Code(g.submit(flood, cl, "acme", "till", fmt.Sprint(name, i), &testingv1.Act{})) == codes.ResourceExhausted {
						select {
						case refused <- struct{}{}:
						case <-flood.Done():
						}
					}
				}
			})
		}
		for range 50 {
			<-refused
		}
		beta := writv1.NewEntityServiceClient(g.conn(t, name))
		for i := range 20 {
			<-refused // acme goes on trying
			err := g.submit(t.Context(), beta, "beta", "account", fmt.Sprint(name, "-", i), &accountv1.Deposit{AmountMinor: 1, Currency: "EUR"})
			if err != nil {
				t.Fatalf("beta's command %d at %s: %v", i, name, err)
			}
		}
	}
}

func (g tenantCluster) use(t *testing.T) {
	addr := g.nodes["n1"].Addresses().HTTP
	eventually(t, func(ctx context.Context) (string, error) {
		return webCall{"GET /v1/account/a", "Authorization: Bearer slow", "", 429, `"limit":"tenant.rate"`}.try(ctx, addr)
	})
	expectWeb(t, addr, []webCall{
		{"GET /metrics", "Authorization: Bearer admin", "", 200, `writ_tenant_refused_total{tenant="slow"} 1`},
		{"GET /metrics", "", "", 200, `writ_tenant_refused_total{tenant=""} `},
		{"GET /metrics", "Authorization: Bearer acme", "", 200, `writ_tenant_refused_total{tenant=""} `},
		{"GET /metrics", "Authorization: Bearer unknown", "", 200, `writ_tenant_refused_total{tenant=""} `},
		{"GET /metrics", "Authorization: Basic YTpi", "", 200, `writ_tenant_refused_total{tenant=""} `},
	})
	if _, err := (webCall{"GET /metrics", "", "", 200, `tenant="slow"`}).try(t.Context(), addr); err == nil {
		t.Error("the metrics name a tenant without a token")
	}
	tenants := nodev1.NewTenantServiceClient(g.conn(t, "n2"))
	eventually(t, func(ctx context.Context) (any, error) {
		res, err := tenants.ListTenants(g.as(ctx, "admin"), &nodev1.ListTenantsRequest{})
		by := map[string]*nodev1.TenantUse{}
		for _, use := range res.GetTenants() {
			by[use.GetTenant()] = use
		}
		beta := by["beta"] // 40 accounts and their statement
		if err == nil && (beta.GetStored().GetEntities() != 41 || beta.GetStored().GetStateBytes() == 0 || beta.GetLoad().GetCalls() < 40 || beta.GetLoad().GetRefused() != 0 ||
			by["acme"].GetLoad().GetRefused() < 100 || by["slow"].GetLimits().GetRate() != 1 || len(res.GetSilent()) > 0) {
			err = fmt.Errorf("got %v", res)
		}
		return nil, err
	})
}

func (g tenantCluster) limitedTokens(t *testing.T) {
	conn := g.conn(t, "n1")
	for token, sees := range map[string]bool{"admin": true, "beta": false} {
		res, err := writv1.NewGuaranteeServiceClient(conn).Get(g.as(t.Context(), token), &writv1.GetGuaranteeRequest{})
		noError(t, err)
		if strings.Contains(res.String(), "n2") != sees || len(res.GetClauses()) != 5 {
			t.Errorf("the guarantee for %s: %v", token, res)
		}
	}
	for token, sees := range map[string]bool{"beta": true, "statements": false} {
		res, err := writv1.NewCatalogServiceClient(conn).Show(g.as(t.Context(), token), &writv1.ShowRequest{Entity: &writv1.EntityRef{Kind: "statement", Id: "all"}})
		if err != nil || len(res.GetIncoming()) > 0 != sees {
			t.Errorf("the statement for %s: %v, %v", token, res, err)
		}
	}
	var calls []webCall
	for _, path := range []string{"/v1/writ.problems?states=true", "/v1/writ.problems/a", "/v1/writ.intake:count", "/v1/writ.intake:show?id=a", "/debug/pprof/", "/debug/pprof/heap"} {
		calls = append(calls, webCall{"GET " + path, "", "", 401, ""},
			webCall{"GET " + path, "Authorization: Bearer beta", "", 403, "view"}, webCall{"GET " + path, "Authorization: Bearer admin", "", 200, ""})
	}
	expectWeb(t, g.nodes["n1"].Addresses().HTTP, append(calls,
		webCall{"GET /v1/writ.problems:watch", "Authorization: Bearer beta\nAccept: text/event-stream", "", 403, ""},
		webCall{"GET /metrics", "", "", 200, `writ_auth_refusals_total{reason="UNAUTHENTICATED"} 6`}))
}

func (g tenantCluster) definitions(t *testing.T) {
	admin := nodev1.NewAdminServiceClient(g.conn(t, "n2"))
	change := func(token string, req *nodev1.ChangeDefinitionsRequest) error {
		return second(admin.ChangeDefinitions(g.as(t.Context(), token), req))
	}
	const sink = `"subscribe": {"account": ["writ.account.v1.Posted"]}, "discard": true, "http": {"url": "http://127.0.0.1:1/", "unknown": "park"}}`
	const source = `"webhook": {"secret": "secret:s", "retry_horizon": "1h"}, "routes": {"*": {"kind": "account", "command": "Deposit", "id": "/id"}}}`
	for text, class := range map[string]nodev1.Definition_Class{
		"{" + sink: nodev1.Definition_SINK, "{" + source: nodev1.Definition_SOURCE, `{"tenant": null, ` + source: nodev1.Definition_SOURCE,
	} {
		if err := change("admin", &nodev1.ChangeDefinitionsRequest{Class: class, Set: map[string]string{"out": text}}); !strings.Contains(fmt.Sprint(err), "names no tenant") {
			t.Errorf("a %v without a tenant: %v", class, err)
		}
	}
	huge := map[string]string{"out": "{" + strings.Repeat(`"a": 1, `, 1<<16) + sink}
	if err := change("admin", &nodev1.ChangeDefinitionsRequest{Class: nodev1.Definition_SINK, Set: huge}); !strings.Contains(fmt.Sprint(err), "the limit is") {
		t.Errorf("a huge definition was decoded before its size was checked: %v", err)
	}
	set := &nodev1.ChangeDefinitionsRequest{Class: nodev1.Definition_SINK, Set: map[string]string{"out": `{"tenants": ["shop"], ` + sink}, Confirmed: true}
	noError(t, change("admin", set))
	noError(t, change("pauser", &nodev1.ChangeDefinitionsRequest{Class: nodev1.Definition_SINK, Pause: []string{"out"}}))
	set.Resume = []string{"out"}
	for _, req := range []*nodev1.ChangeDefinitionsRequest{set, {Class: nodev1.Definition_SINK, Remove: []string{"out"}}} {
		if err := change("pauser", req); status.Code(err) != codes.PermissionDenied {
			t.Errorf("%v with the permission to pause: %v", req, err)
		}
	}
}

func (g tenantCluster) operatorsCommands(t *testing.T) {
	const admin = "Authorization: Bearer admin\n"
	addr := g.nodes["n1"].Addresses().HTTP
	expectWeb(t, addr, slices.Repeat([]webCall{{webDeposit, admin + webKey + "1", fiveEuros, 200, ""}}, 12))
	expectWeb(t, addr, []webCall{{"GET /v1/account/bob", admin + "Writ-Tenant: beta", "", 200, ""}})
	expectWeb(t, addr, []webCall{{"GET /v1/account/own", admin, "", 200, ""}})
	res, err := nodev1.NewSecurityServiceClient(g.conn(t, "n1")).ListOrders(g.as(t.Context(), "admin"), &nodev1.ListOrdersRequest{})
	noError(t, err)
	var got []string
	for _, o := range res.GetOrders() {
		if o.GetOutcome() == "ALLOWED" {
			got = append(got, fmt.Sprintf("%s %s %s %s %d", o.GetWho(), o.GetFrom(), o.GetMethod(), o.GetRequests()[0], o.GetCount()))
		}
	}
	if want := []string{
		`root 127.0.0.1 Read entity="beta/account/bob" 1`,
		`root 127.0.0.1 Submit entity="shop/account/alice" command="writ.account.v1.Deposit" 12`,
	}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}

// idleConnections: more of them than the limit, without a token, keep out neither a restarted
// node nor a caller.
func (g tenantCluster) idleConnections(t *testing.T) {
	at := g.nodes["n1"].Addresses()
	for range 25 {
		for _, addr := range []string{at.GRPC, at.HTTP} {
			conn, err := socket.Dial(t.Context(), addr)
			noError(t, err)
			defer func() { _ = conn.Close() }()
		}
	}
	expectWeb(t, at.HTTP, []webCall{{"GET /v1/account/a", "Authorization: Bearer beta\nConnection: close", "", 200, ""}})
	g.stopNodes("n2")
	g.restart("n2")
	for _, name := range g.names {
		security := nodev1.NewSecurityServiceClient(g.conn(t, name))
		eventually(t, func(ctx context.Context) (any, error) {
			res, err := security.Keys(g.as(ctx, "admin"), &nodev1.KeysRequest{}) // it calls the other node
			if err == nil && len(res.GetProblems()) > 0 {
				err = fmt.Errorf("got %v", res)
			}
			return nil, err
		})
	}
}

func TestProfilesCanBeClosed(t *testing.T) { virtual.Test(t, testProfilesCanBeClosed) }

func testProfilesCanBeClosed(t *testing.T) {
	c := newCluster(t, 1, func(cfg *node.Config) { cfg.Shards, cfg.Web.Profiles = 1, "off" })
	expectWeb(t, c.nodes["n1"].Addresses().HTTP, []webCall{
		{"GET /debug/pprof/", "", "", 404, ""}, {"GET /debug/pprof/heap", "", "", 404, ""}, {"GET /debug/pprof/trace", "", "", 404, ""}, {"GET /metrics", "", "", 200, "writ_security_exposed 0"},
	})
}

// An EventSource reconnects only after status 200, so a node that is still starting must say that.
func TestEventStreamOfAStartingNode(t *testing.T) { virtual.Test(t, testEventStreamOfAStartingNode) }

func testEventStreamOfAStartingNode(t *testing.T) {
	c := &testCluster{t: t, dir: t.TempDir(), names: []string{"n1", "n2", "n3"}, conf: func(cfg *node.Config) {
		cfg.Web = node.WebConfig{API: "on", Origins: []string{"https://shop.example"}}
	}}
	n, err := node.Start(t.Context(), c.config("n1")) // alone, it never gets further
	noError(t, err)
	defer func() { _ = n.Stop(t.Context()) }()
	const browser = "Accept: text/event-stream\nOrigin: https://shop.example\nLast-Event-ID: abc"
	expectWeb(t, n.Addresses().HTTP, []webCall{
		{"GET /v1/account:watch", browser, "", http.StatusOK, "event: end\nretry: 1000\nid: abc\ndata: {"},
		{"GET /v1/account:watch?id=a", browser, "", http.StatusOK, "Access-Control-Allow-Origin:[https://shop.example]"},
		{"GET /v1/account:watch", "", "", http.StatusServiceUnavailable, "NOT_EXECUTED"},
		{"GET /v1/deployed:watch", browser, "", http.StatusOK, "NOT_EXECUTED"}, // the node cannot know yet which kinds are deployed
		{"GET /v1/account:count", browser, "", http.StatusServiceUnavailable, ""},
	})
}
