package cli

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"writ/actors/entity"
	"writ/actors/entitytest"
	"writ/cmd/node/node"
	"writ/internal/tools/exitcode"
	"writ/test/helpers/secured"
	"writ/test/helpers/virtual"
	testingv1 "writ/test/proto/writ/testing/v1"
)

const customers entity.Name[*testingv1.Told] = "customer"

const (
	bankSettings = `{"http": {"key_window": "24h", "declined": [402]}}`
	refundRoute  = `{"id": "/customer", "fields": "/data"}`
	refundHook   = `{"type": "refunded", "customer": "ann", "data": {"amount_minor": 3}}`
	signingKey   = "MDEyMzQ1Njc4OWFiY2RlZg=="
)

var customerPays = entity.NewCommand[*testingv1.Order, *testingv1.Told](customers)

// customerKinds is one version of a program. A customer's state is the story of its calls and refunds.
func customerKinds(settings, route string) []entity.Definer {
	k := customers.Kind()
	charges := entity.NewSink[*testingv1.Order, *testingv1.Told](customers, "bank", settings)
	customerPays.Handle(k, func(c *entity.Context, s *testingv1.Told, o *testingv1.Order) (*testingv1.Told, error) {
		charges.Emit(c, c.ID(), o)
		return s, nil
	})
	charges.OnAnswer(k, func(_ *entity.Context, s *testingv1.Told, a entity.Answer[*testingv1.Order, *testingv1.Told]) error {
		s.Text += fmt.Sprintf("[%d %s %t]", a.Request.GetAmountMinor(), a.Reply.GetText(), a.Declined == nil)
		return nil
	})
	if route != "" {
		entity.Handle(k, func(c *entity.Context, s *testingv1.Told, r *testingv1.Sum) (*testingv1.Told, error) {
			if r.GetAmountMinor() == 0 {
				return nil, c.Reject(entity.OutOfRange, "NOTHING", "nothing to refund")
			}
			s.Text += fmt.Sprintf("[-%d]", r.GetAmountMinor())
			return s, nil
		}, entity.Private(), entity.NewSource("hooks", `{"webhook": {"retry_horizon": "1h"}}`).Route("refunded", route))
	}
	return []entity.Definer{k}
}

// fakeBank answers each charge with its amount as the status. It counts the calls, and their distinct
// idempotency keys.
func fakeBank(t *testing.T) (definition string, calls, keys *atomic.Int64) {
	t.Helper()
	calls, keys = new(atomic.Int64), new(atomic.Int64)
	var seen sync.Map
	server := virtual.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		status, _ := strconv.Atoi(strings.Split(string(body), `"`)[3])
		calls.Add(1)
		_, again := seen.LoadOrStore(r.Header.Get("Idempotency-Key"), true)
		if !again {
			keys.Add(1)
		}
		w.WriteHeader(status)
		fmt.Fprint(w, `{"text": "ok", "fee": 1}`)
	}))
	t.Cleanup(server.Close)
	return `{"bank": {"http": {"url": "` + server.URL + `"}}}`, calls, keys
}

func writeFile(t *testing.T, dir, name, text string) string {
	t.Helper()
	noError(t, os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600))
	return filepath.Join(dir, name)
}

func fetch(t *testing.T, method, url string) (status int, text string) {
	t.Helper()
	req, err := http.NewRequestWithContext(t.Context(), method, url, nil)
	noError(t, err)
	req.Header.Set("Writ-Console", "1")
	res, err := credentialsOf(t).HTTP(secured.View).Do(req)
	noError(t, err)
	defer res.Body.Close()
	body, err := io.ReadAll(res.Body)
	noError(t, err)
	return res.StatusCode, string(body)
}

// awaitText waits until read returns a text with all of these parts.
func awaitText(t *testing.T, read func() string, parts ...string) {
	t.Helper()
	awaitSuccess(t, func() error {
		text := read()
		for _, part := range parts {
			if !strings.Contains(text, part) {
				return fmt.Errorf("no %q in: %s", part, text)
			}
		}
		return nil
	})
}

// It runs in real time, because "writ sources send" opens a real socket.
func TestDeclaredSinksAndSources(t *testing.T) {
	t.Parallel()
	dir, settings := t.TempDir(), bankSettings
	log, err := os.Create(filepath.Join(dir, "log"))
	noError(t, err)
	t.Cleanup(func() { _ = log.Close() })
	c := operate(t, 1, func() []entity.Definer { return customerKinds(settings, refundRoute) }, func(cfg *node.Config) {
		cfg.Secrets, cfg.Web.API, cfg.Logger = dir, "on", slog.New(slog.NewTextHandler(log, nil))
	})
	writ := func(args ...string) result { return call(t, append(args, "--addr", c.Addresses("n1").GRPC)...) }
	page := func(path string) func() string {
		return func() string { _, text := fetch(t, http.MethodGet, "http://"+c.Addresses("n1").HTTP+path); return text }
	}
	check := func(settings, route string) result {
		var out bytes.Buffer
		err := run(t.Context(), []string{"check", "--addr", c.Addresses("n1").GRPC}, customerKinds(settings, route), streams{&out, &out})
		return result{out.String(), fmt.Sprint(err), exitcode.Of(err)}
	}
	pay := func(status int64) {
		entitytest.Call(t, c.Client(), customerPays, "ann", &testingv1.Order{AmountMinor: status})
	}
	parked := func() string { return writ("lanes", "list", "--parked").out }

	// Nothing is defined yet.
	awaitText(t, func() string { text, _ := os.ReadFile(log.Name()); return string(text) }, `"a declared sink is missing" name=bank`, "a declared source is missing")
	writ("sinks", "list").says(t, 0, "missing", `"url" is missing`)
	writ("sinks", "show", "bank").says(t, 0, "it is not defined")
	writ("sources", "check").says(t, 1, "missing", `"secret" is missing`)
	check(bankSettings, refundRoute).says(t, 0, "sink bank: the binary declares it", "source hooks: the binary declares it", "2 warnings")
	awaitText(t, page("/console/api/overview"), "sink bank is declared, but not defined", "source hooks is declared, but not defined")
	awaitText(t, page("/metrics"), `writ_sink_ready{sink="bank"} 0`, `writ_source_failing{source="hooks"} 1`)
	if status, text := fetch(t, http.MethodPost, "http://"+c.Addresses("n1").HTTP+"/in/hooks"); status != http.StatusServiceUnavailable {
		t.Errorf("a webhook before its definition: %d %s", status, text)
	}
	pay(200)
	pay(402)
	awaitText(t, parked, "UNKNOWN_KIND")

	// The operator gives an address and a secret.
	definition, calls, _ := fakeBank(t)
	c.DefineSinks(definition)
	c.SetSecret("hooks", signingKey)
	c.DefineSources(`{"hooks": {"webhook": {"secret": "secret:hooks"}}}`)
	c.Quiesce()
	noError(t, c.Webhook("hooks", "1", refundHook))
	writ("sources", "send", "hooks", "--secrets", dir, "--http", c.Addresses("n1").HTTP, "--id", "1", "--data", refundHook).says(t, 0, `"replayed":true`)
	writ("sources", "send", "hooks", "--secrets", dir, "--http", c.Addresses("n1").HTTP, "--data", `{"type": "x"}`).says(t, 1, "400")
	if r, ok := errors.AsType[*entity.Rejection](c.Webhook("hooks", "2", strings.Replace(refundHook, "3", "0", 1))); !ok || r.Reason != "NOTHING" {
		t.Errorf("an empty refund: %v", r)
	}
	entitytest.Equal(t, entitytest.Get(t, c.Client(), customers, "ann"), &testingv1.Told{Text: "[200 ok true][402 ok false][-3]"})
	writ("sinks", "show", "bank").says(t, 0, `"declined":[402]`, "state: ready")

	// A deploy changes the declarations.
	wider := strings.Replace(bankSettings, "402", "402, 422", 1)
	check(bankSettings, refundRoute).says(t, 0, "0 breaking changes, 0 warnings")
	check(wider, strings.Replace(refundRoute, "/customer", "/user", 1)).says(t, 1, "changes http.declined", "changes routes.refunded", "is executed again")
	check(strings.Replace(bankSettings, `"declined"`, `"key_header": "Key", "declined"`, 1), refundRoute).says(t, 0, "changes http.key_header", "is not repeated")
	check("", "").says(t, 1, `BREAKS  sink bank`, `"key_window" is missing`, "BREAKS  source hooks")
	check(`{"http": {"decline": [402]}}`, refundRoute).says(t, 1, "would not start", `"decline" is not a known field`)
	check(bankSettings, `{"feilds": "/data"}`).says(t, 1, "would not start", `"feilds" is not a known field`)
	pay(422)
	awaitText(t, parked, "add 422")
	settings = wider
	c.Kill("n1")
	c.Restart("n1")
	writ("lanes", "replay", "--destination", "bank", "--yes").says(t, 0)
	c.Audit()
	if got := entitytest.Get(t, c.Client(), customers, "ann").GetText(); !strings.HasSuffix(got, "[-3][422 ok false]") || calls.Load() != 4 {
		t.Errorf("%s, after %d calls", got, calls.Load())
	}

	c.DefineSinks(strings.Replace(definition, `"url"`, `"key_window": "1h", "url"`, 1))
	writ("sinks", "list").says(t, 0, "overrides what the binary declares for http.key_window")
}

// The lanes are in all shards, and one node is replaced while they are parked.
func TestParkedLanesResumeOnAllNodes(t *testing.T) { virtual.Test(t, testParkedLanesResumeOnAllNodes) }

func testParkedLanesResumeOnAllNodes(t *testing.T) {
	if testing.Short() {
		t.Skip("slow")
	}
	const lanes = 600 // more than a page for each shard
	secure(t)
	c := startCluster(t, 3, func() []entity.Definer { return customerKinds(bankSettings, "") })
	for i := range lanes {
		entitytest.Call(t, c.Client(), customerPays, fmt.Sprint(i), &testingv1.Order{AmountMinor: 200})
	}
	awaitText(t, func() string {
		return fmt.Sprint("parked: ", strings.Count(call(t, "lanes", "list", "--parked", "--addr", c.Addresses("n1").GRPC).out, "UNKNOWN_KIND"))
	}, fmt.Sprint("parked: ", lanes))
	c.Kill("n2")
	definition, calls, keys := fakeBank(t)
	c.DefineSinks(credentialsOf(t).Sinks(t, definition))
	// If a leadership moves, the new leader repeats the calls that were in flight, with the same keys.
	if counts := c.Audit(); counts.Applied != 2*lanes || keys.Load() != lanes {
		t.Errorf("%+v, after %d calls with %d keys", counts, calls.Load(), keys.Load())
	}
}

func TestDevLoadsDefinitions(t *testing.T) {
	t.Parallel()
	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	dir := t.TempDir()
	definition, _, _ := fakeBank(t)
	args := []string{"dev", "--nodes", "1", "--dir", filepath.Join(dir, "data"), "--base-port", freePorts(t), "--sinks"}
	call(t, append(args, writeFile(t, dir, "bad.json", "{"))...).says(t, exitcode.Usage, "--sinks", "bad.json")
	out, err := os.Create(filepath.Join(dir, "out"))
	noError(t, err)
	defer func() { _ = out.Close() }()
	ended := make(chan error, 1)
	go func() {
		ended <- run(ctx, append(args, writeFile(t, dir, "sinks.json", definition)), customerKinds(bankSettings, refundRoute), streams{out, out})
	}()
	awaitText(t, func() string { text, _ := os.ReadFile(out.Name()); return string(text) }, "sink bank is created", "hooks is not ready on n1: the binary declares it", "Ctrl-C")
	stop()
	noError(t, <-ended)
}
