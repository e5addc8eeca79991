package node_test

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"writ/actors/account"
	"writ/actors/client"
	"writ/actors/entity"
	"writ/cmd/node/node"
	"writ/test/helpers/hashed"
	"writ/test/helpers/secured"
	"writ/test/helpers/virtual"
	testingv1 "writ/test/proto/writ/testing/v1"
)

// webCall is a request, and what its answer must have.
type webCall struct {
	request string // method and path
	headers string // lines
	body    string
	status  int
	has     string // in headers or body
}

func (c webCall) try(ctx context.Context, addr string) (body string, err error) {
	return c.tryAsReader(ctx, nil, addr)
}

// tryAsReader is try for a cluster with these credentials.
func (c webCall) tryAsReader(ctx context.Context, credentials *secured.Credentials, addr string) (body string, err error) {
	method, path, _ := strings.Cut(c.request, " ")
	req, err := http.NewRequestWithContext(ctx, method, credentials.URL(addr+path), strings.NewReader(c.body))
	if err != nil {
		return "", err
	}
	for line := range strings.Lines(c.headers) {
		name, value, _ := strings.Cut(strings.TrimSpace(line), ": ")
		req.Header.Add(name, value)
	}
	req.Host = req.Header.Get("Host")
	res, err := credentials.HTTP(secured.Read).Do(req)
	if err != nil {
		return "", err
	}
	defer res.Body.Close()
	text, err := io.ReadAll(res.Body)
	if all := fmt.Sprint(res.Header) + string(text); res.StatusCode != c.status || !strings.Contains(all, c.has) {
		err = fmt.Errorf("%s %q %.100q: %d %s; want %d with %s", c.request, c.headers, c.body, res.StatusCode, all, c.status, c.has)
	}
	return string(text), err
}

func expectWeb(t *testing.T, addr string, calls []webCall) {
	t.Helper()
	for _, c := range calls {
		if _, err := c.try(t.Context(), addr); err != nil {
			t.Error(err)
		}
	}
}

const (
	webDeposit = "POST /v1/account/alice/Deposit"
	webKey     = "Idempotency-Key: "
	fiveEuros  = `{"amount_minor": 500, "currency": "EUR"}`
)

// tillKind has what accounts lack: a query, a command without a key, and one that waits or panics.
func tillKind(act func()) entity.Definer {
	k := entity.NewKind[*testingv1.Sum]("till")
	entity.Handle(k, func(_ *entity.Context, s *testingv1.Sum, _ *testingv1.Touch) (*testingv1.Sum, error) {
		s.Orders++
		return s, nil
	}, entity.AtLeastOnce())
	entity.Handle(k, func(_ *entity.Context, s *testingv1.Sum, _ *testingv1.Act) (*testingv1.Sum, error) {
		act()
		return s, nil
	})
	entity.Read(k, func(_ *testingv1.Sum, q *testingv1.Order) (*testingv1.Address, error) { return q.GetTo(), nil })
	return k
}

func TestWebCommands(t *testing.T) { virtual.Test(t, testWebCommands) }

func testWebCommands(t *testing.T) {
	c := newCluster(t, 1, func(cfg *node.Config) {
		cfg.Web = node.WebConfig{API: "on", Origins: []string{"HTTPS://Shop.example:443/"}, Hosts: []string{"writ.example"}}
		cfg.Kinds = append(account.Kinds(), tillKind(func() { panic("on purpose") }))
		cfg.Limits = node.DefaultLimits()
		cfg.Limits.Gateway.Command = 1000
	})
	addr := c.nodes["n1"].Addresses().HTTP
	expectWeb(t, addr, []webCall{
		{webDeposit, webKey + "1", fiveEuros, 200, `"executed":"yes","replayed":false,"reply":{"amount_minor":"500"`},
		{"POST /v1/account/alice/deposit", webKey + `"1"`, "\ufeff{\"currency\":\"EUR\",\r\n\"amountMinor\":\"500\"}", 200, "Idempotency-Replayed:[true]"},
		{"POST /v1/account/alice/writ.account.v1.Deposit?issued_at=2026-01-05T11:00:00+01:00&no_wait=True", webKey + "1", fiveEuros, 200, `"replayed":true`},
		{webDeposit, webKey + "1", `{"amount_minor": 1}`, 422, `"executed":"no","replayed":false,"reason":"KEY_REUSED"`},
		{webDeposit, "", fiveEuros, 400, "application/problem+json"},
		{webDeposit, webKey + "2\n" + webKey + "3", fiveEuros, 400, "two different"},
		{webDeposit, webKey + "caf\xe9", fiveEuros, 400, "ASCII"},
		{webDeposit, webKey + "1, 1", fiveEuros, 400, "quotation marks"},
		{webDeposit, webKey + "1,1\n" + webKey + "1,1", fiveEuros, 400, "quotation marks"},
		{webDeposit, webKey + "2\nWrit-Tenant: a, a", fiveEuros, 400, "send one writ-tenant"},
		{"POST /v1/account/commas/Deposit", webKey + `"1, 1"`, fiveEuros, 200, `"replayed":false`},
		{"POST /v1/account/commas/Deposit", webKey + "1, 2", fiveEuros, 200, `"replayed":false`},
		{webDeposit, webKey + "undefined", fiveEuros, 400, "JavaScript"},
		{webDeposit, webKey + "2", "", 400, "it is empty"},
		{webDeposit, webKey + "2", `{"amount_minor": "1.000"}`, 400, "digits alone"},
		{webDeposit, webKey + "2", `{"amount": 1}`, 400, "its fields: amount_minor"},
		{webDeposit, webKey + "2", `{"reference": "` + strings.Repeat("x", 1000) + `"}`, 413, `"limit":"gateway.Command"`},
		{webDeposit, webKey + "2", strings.Repeat("[1,", 1<<20), 413, `"limit":"gateway.InFlightBytes"`},
		{webDeposit + "?ifversion=7", webKey + "2", fiveEuros, 400, "if_version"},
		{webDeposit, webKey + "2\nIf-Match: 7", fiveEuros, 400, "if_version"},
		{webDeposit, webKey + "2\nIf-None-Match: *", fiveEuros, 400, "if_version=0"},
		{"GET /v1/account/alice", "If-None-Match: *", "", 200, ""},
		{webDeposit + "?if_version=0", webKey + "2", fiveEuros, 412, "VERSION_MISMATCH"},
		{"POST /v1/account//Deposit", webKey + "2", fiveEuros, 400, "id must be"},
		{"POST /v1/acount/alice/Deposit", webKey + "2", fiveEuros, 404, "account, statement, till"},
		{"POST /v1/account/alice/Pay", webKey + "2", fiveEuros, 404, "v1.Withdraw"},
		{"GET /v1/account/alice/Deposit", webKey + "2", "", 405, "Allow:[POST]"},

		{"POST /v1/account/bob/Withdraw", webKey + "1", fiveEuros, 402, `"replayed":false,"rejected":true`},
		{"POST /v1/account/bob/Withdraw", webKey + "1", fiveEuros, 402, `"replayed":true,"rejected":true`},
		{"GET /v1/account/bob/Withdraw/outcome", webKey + "1", "", 200, `"state":"REJECTED","executed":"no"`},
		{"GET /v1/account/alice/Deposit/outcome", webKey + "2", "", 200, `"state":"NEVER_SEEN","executed":"unknown"`},
		{webDeposit + "/cancel", webKey + "1", "", 200, `"state":"EXECUTED","executed":"yes"`},
		{webDeposit + "/cancel", webKey + "2", "", 200, `"state":"CANCELLED","executed":"no"`},
		{webDeposit, webKey + "2", fiveEuros, 410, "CANCELLED"},

		{"POST /v1/account/a%2Fb%20%C3%BC+%25/Deposit", webKey + "why?", fiveEuros, 200, ""},
		{"POST /v1/till/1/Touch", "", "", 200, `"orders":"1"`},
		{"POST /v1/till/1/Act", webKey + "1", "{}", 500, "HANDLER_PANIC"},
		{"POST /v1/till/1/Order/query", "", `{"to": {"street": "High"}}`, 200, `{"reply":{"street":"High"},"version":1,"exists":true}`},
		{"GET /v1/account/alice?stale=true", "", "", 200, "age_seconds"},

		{webDeposit, webKey + "3\nOrigin: https://other.example", fiveEuros, 403, "--http-origins"},
		{"POST /v1/till/1/Touch", "Origin: null", "", 403, "--http-origins"},
		{"GET /v1/account/alice", "Host: other.example:80", "", 403, "--http-hosts"},
		{"GET /v1/account/alice", "Host: Writ.example:80", "", 200, ""},
		{"OPTIONS /v1/account/alice/Deposit", "Origin: https://shop.example", "", 204, "Allow-Origin:[https://shop.example]"},
		{"GET /v1/account/alice?min_version=2", "", "", 200, `{"state":{"amount_minor":"500"`},
	})
	if out, err := c.client().Submit(t.Context(), "account", "a/b ü+%", "why?", eur(500), client.SubmitOptions{}); err != nil || !out.Replayed {
		t.Errorf("the same command by gRPC: %v, %v; want a replay", out, err)
	}

	text, err := webCall{"GET /v1/openapi.json", "", "", 200, `"/v1/till/{id}/Order/query"`}.try(t.Context(), addr)
	var doc struct {
		Paths      map[string]map[string]any
		Components struct{ Schemas map[string]any }
	}
	if err != nil || json.Unmarshal([]byte(text), &doc) != nil {
		t.Fatalf("the description: %v: %s", err, text)
	}
	for _, ref := range regexp.MustCompile(`#/components/schemas/([^"]+)`).FindAllStringSubmatch(text, -1) {
		if doc.Components.Schemas[ref[1]] == nil {
			t.Errorf("the description lacks %s", ref[0])
		}
	}
	for path, methods := range doc.Paths { // each is a route, which gets as far as its parameters
		for method := range methods {
			expectWeb(t, addr, []webCall{{strings.ToUpper(method) + " " + path + "?x=1", "", "", 400, "this call takes"}})
		}
	}
}

// Whoever may read metrics may not send commands, unless the operator says so or there are tokens.
func TestWebPorts(t *testing.T) {
	t.Parallel()
	tokens := filepath.Join(t.TempDir(), "tokens.json")
	noError(t, os.WriteFile(tokens, hashed.Tokens(`{"a": "first", "b": "second"}`), 0o600))
	off := []webCall{{webDeposit, webKey + "1", fiveEuros, 404, "--http-api on"}}
	for name, tc := range map[string]struct {
		conf        func(*node.Config)
		shared, api []webCall
	}{
		"unasked": {shared: off},
		"own port": {func(cfg *node.Config) { cfg.Web.API = "127.0.0.1:0" }, off, []webCall{
			{webDeposit, webKey + "1", fiveEuros, 200, ""}, {"GET /debug/pprof/", "", "", 404, ""},
		}},
		"tokens": {func(cfg *node.Config) { cfg.Tokens, cfg.GossipKey = tokens, strings.Repeat("A", 32) }, []webCall{
			{webDeposit, webKey + "1", fiveEuros, 401, "Www-Authenticate:[Bearer]"},
			{"GET /v1/openapi.json", "Authorization: Bearer c", "", 401, ""},
			{"GET /v1/:routes", "", "", 401, ""},
			{"POST /v1/:routes", "Authorization: Bearer b", "", 405, ""},
			{"GET /v1/:routes", "Authorization: Bearer b", "", 200, `],"node":"n1","tenant":"second"}`},
			{webDeposit, webKey + "1\nAuthorization: Bearer a\nHost: any.example", fiveEuros, 200, ""},
			{"GET /v1/account/alice", "Authorization: Bearer a", "", 200, `"amount_minor":"500"`},
			{"GET /v1/account/alice", "Authorization: Bearer b", "", 200, `"amount_minor":"0"`},
		}, nil},
	} {
		virtual.Run(t, name, func(t *testing.T) {
			n := newCluster(t, 1, tc.conf).nodes["n1"]
			api, _ := n.WebAddresses()
			expectWeb(t, n.Addresses().HTTP, tc.shared)
			expectWeb(t, api, tc.api)
		})
	}
	for want, web := range map[string]node.WebConfig{
		"every website": {Origins: []string{"*"}}, "give a scheme": {Origins: []string{"localhost:3000"}}, "give on, off": {API: "8080"},
	} {
		if err := (node.Config{Web: web}).Validate(); !strings.Contains(err.Error(), want) {
			t.Errorf("%+v: %v; want %q", web, err, want)
		}
	}
}

// Calls over HTTP count among those in progress, and a stop waits for them.
func TestWebAdmissionAndStop(t *testing.T) { virtual.Test(t, testWebAdmissionAndStop) }

func testWebAdmissionAndStop(t *testing.T) {
	entered := make(chan struct{})
	held, release := context.WithCancel(t.Context())
	defer release()
	c := newCluster(t, 1, func(cfg *node.Config) {
		cfg.Web.API, cfg.Limits = "on", node.DefaultLimits()
		cfg.Limits.Gateway.InFlight = 1
		cfg.Kinds = []entity.Definer{tillKind(func() { close(entered); <-held.Done() })}
	})
	n := c.nodes["n1"]
	addr, done := n.Addresses().HTTP, make(chan error, 2)
	go func() {
		_, err := webCall{"POST /v1/till/1/Act", webKey + "1", "{}", 200, ""}.try(t.Context(), addr)
		done <- err
	}()
	select {
	case <-entered:
	case err := <-done:
		t.Fatal(err)
	}
	expectWeb(t, addr, []webCall{{"POST /v1/till/2/Touch", "", "", 429, "Retry-After:[1]"}})
	go func() { done <- n.Stop(t.Context()) }()
	eventually(t, func(ctx context.Context) (string, error) {
		return webCall{"POST /v1/till/2/Touch", "", "", 503, "stopping"}.try(ctx, addr)
	})
	release()
	for range 2 {
		if err := <-done; err != nil {
			t.Error(err)
		}
	}
}
