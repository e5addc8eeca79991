package cli

import (
	"fmt"
	"net/http"
	"strings"
	"testing"

	"writ/actors/account"
	"writ/cmd/node/node"
	"writ/cmd/node/nodetest"
	"writ/test/helpers/virtual"
)

// teamApp returns the manifest of the app KIND.v1. Its messages, and those named State and Do, are in the package "c".
func teamApp(kind, messages, members, emitsTo string) string {
	if !strings.Contains(members, "commands") {
		members += `, "commands": [{"message": "google.protobuf.Empty"}]`
	}
	source := `syntax = "proto3"; package c; message State { int64 n = 1; } message Do { int64 n = 1; } ` + messages
	return fmt.Sprintf(`{"app": "%s.v1", "protos": {"c.proto": %q}, "emits_to": [%s], "kinds": [{"name": %[1]q, "state": "c.State" %[4]s}]}`, kind, source, emitsTo, members)
}

func sinkApp(kind, settings string) string {
	return teamApp(kind, "", fmt.Sprintf(`, "sinks": [{"name": "bank", "request": "c.Do", "settings": %q}]`, settings), "")
}

func routeApp(kind, settings, route string) string {
	const members = `, "window": "345600s", "commands": [{"message": "c.Do", "routes": [{"source": "hooks", "type": %q, "settings": %q, "route": %q}]}]`
	return teamApp(kind, "", fmt.Sprintf(members, kind, settings, route), "")
}

// acceptingBank returns the definition of a sink whose receiver takes every call.
func acceptingBank(t *testing.T) string {
	t.Helper()
	server := virtual.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {}))
	t.Cleanup(server.Close)
	return `{"bank": {"http": {"url": "` + server.URL + `"}}}`
}

// teams is a node that several teams use.
type teams struct {
	t     *testing.T
	at    node.Addresses
	token string
}

func startTeams(t *testing.T) teams {
	t.Helper()
	tokens := withTokens(t, `{"the-token-of-the-admin": {"tenant": "default", "admin": true, "tenants": ["*"]},
		"the-token-of-team-ads": {"tenant": "default", "may": ["deploy"], "kinds": ["ads", "bank"]}}`)
	c := nodetest.Start(t, 1, account.Kinds, tokens)
	return teams{t, c.Addresses("n1"), "the-token-of-the-admin"}
}

// want runs a subcommand, with a file as its last argument unless that is empty.
func (c teams) want(line, file string, status int, texts ...string) {
	c.t.Helper()
	args := strings.Fields(line)
	if file != "" {
		args = append(args, writeFile(c.t, c.t.TempDir(), "file.json", file))
	}
	r := towards("--addr", c.at.GRPC, "--token", c.token)(c.t, args...)
	for _, text := range append(texts, "") {
		expectOutput(c.t, r, status, text)
	}
}

func (c teams) awaitStatus(text string) {
	c.t.Helper()
	awaitText(c.t, func() string { return call(c.t, "cluster", "status", "--addr", c.at.GRPC, "--token", c.token).out }, text)
}

const (
	deployNow     = "deploy --min-workers 0 --file"
	previewDeploy = "deploy --dry-run --file"
	noFindings    = "0 breaking changes, 0 warnings"
)

func TestDeployChecksSinks(t *testing.T) { virtual.Test(t, testDeployChecksSinks) }

func testDeployChecksSinks(t *testing.T) {
	const day, week = `{"http": {"key_window": "24h"}}`, `{"http": {"key_window": "168h"}}`
	c := startTeams(t)
	ads := teams{t, c.at, "the-token-of-team-ads"}
	ads.want(deployNow, sinkApp("ads", day), 0, noFindings)
	c.want(deployNow, sinkApp("payroll", ""), 0, noFindings)
	c.want("sinks set --yes -f", acceptingBank(t), 0)

	ads.want(deployNow, sinkApp("ads", ""), 1, "BREAKS  sink bank", "app payroll.v1", "http.key_window", "writ sinks set")
	ads.want("apps remove ads.v1 --yes", "", 1, "BREAKS  sink bank: it is used by app payroll.v1")
	ads.want(previewDeploy, sinkApp("payroll", day), 0, "other apps were not checked")
	ads.want(deployNow, sinkApp("ads", week), 0, "warning sink bank: its declaration changes http.key_window, and it is also used by app payroll.v1")
	c.want(deployNow, sinkApp("payroll", day), 1, "app ads.v1", "app payroll.v1", "writ sinks set")

	// The settings can move to another app, and go with their last user.
	c.want(deployNow, sinkApp("payroll", week), 0, noFindings)
	ads.want("apps remove ads.v1 --yes", "", 0)
	c.want("apps remove payroll.v1 --yes", "", 0, "warning sink bank: no kind uses it")
	c.want(deployNow, teamApp("other", "", "", ""), 0, noFindings)

	c.want(deployNow, sinkApp("ads", day), 0)
	c.want(deployNow, sinkApp("payroll", ""), 0)
	c.want("apps remove ads.v1 --yes --force", "", 0, "BREAKS", "is removed")
}

func TestDeployChecksSources(t *testing.T) { virtual.Test(t, testDeployChecksSources) }

func testDeployChecksSources(t *testing.T) {
	const days, route = `{"webhook": {"retry_horizon": "3d"}}`, `{"id": "/id"}`
	c := startTeams(t)
	c.want(deployNow, routeApp("wallet", days, route), 0, noFindings)
	c.want(deployNow, routeApp("refund", "", route), 0, noFindings)
	c.want("sources set -f", `{"hooks": {"webhook": {"secret": "secret:hooks"}}}`, 0)
	c.want(previewDeploy, routeApp("wallet", days, `{"id": "/id", "idempotency_key": "/payment"}`), 1, "BREAKS  source hooks", "executed again")
	c.want(deployNow, routeApp("wallet", `{"webhook": {"retry_horizon": "9d"}}`, route), 1, "BREAKS  source hooks", "writ contract set")
	c.want("apps remove wallet.v1 --yes", "", 1, "BREAKS  source hooks: it is used by app refund.v1", "webhook.retry_horizon")

	// Any other way to invalidate a definition only warns.
	c.want("sources set --yes -f", `{"hooks": {"webhook": {"secret": "secret:hooks"}, "routes": {"more": {"kind": "refund", "command": "Do", "id": "/id"}}}}`, 0)
	c.want("apps remove refund.v1 --yes", "", 0, "warning source hooks: it is used by app wallet.v1, and its definition becomes invalid")
}

func TestDeployChecksOtherApps(t *testing.T) { virtual.Test(t, testDeployChecksOtherApps) }

func testDeployChecksOtherApps(t *testing.T) {
	const messages = `enum Size { SMALL = 0; } message Line { int64 cents = 1; Size size = 2; } message Placed { repeated Line lines = 1; } message Done { int64 total = 1; }`
	stock := teamApp("stock", messages, `, "events": ["c.Placed"], "commands": [{"message": "c.Do", "reply": "c.Done"}]`, "")
	orders := teamApp("order", messages, "", `"stock"`)
	edit := func(manifest, old, next string) string { return strings.Replace(manifest, old, next, 1) }
	withGift := func(manifest string) string { return edit(manifest, "size = 2;", "size = 2; bool gift = 3;") }
	c := startTeams(t)
	c.want(previewDeploy, orders, 0, "deploy or define the receiver first")
	c.want(deployNow, stock, 0, noFindings)
	c.want(previewDeploy, edit(orders, "cents = 1", "fee = 1"), 1, "field 1 (fee) of c.Line, which app stock.v1 defines differently")
	c.want(deployNow, orders, 0, noFindings)
	c.want("check", "", 0, noFindings)
	for manifest, text := range map[string]string{
		withGift(orders): "deploy app stock.v1 with it first",
		edit(orders, "SMALL = 0;", "SMALL = 0; LARGE = 1;"):          "the value LARGE in field 2 (size) of c.Line, which app stock.v1 does not know",
		edit(orders, "message Done", "message Lost {} message Done"): "c.Lost: it is new, and is not handled by kind stock of app stock.v1",
		edit(orders, "int64 cents = 1;", "reserved 1;"):              "app stock.v1 reads field 1 (cents)",
		edit(stock, `"c.Placed"`, ""):                                "deploy app order.v1 without it first",
		edit(stock, `{"message": "c.Do", "reply": "c.Done"}`, ""):    "app order.v1 may send it c.Do",
		edit(stock, `"c.Done"`, `"c.Done", "private": true`):         "app order.v1 may request c.Do, which is private",
		edit(stock, `"c.Done"`, `"c.State"`):                         "no longer a c.Done, which app order.v1 expects",
		edit(stock, "int64 total = 1;", "reserved 1;"):               "app order.v1 reads field 1 (total)",
		edit(stock, "total = 1;", "total = 1; int64 tax = 2;"):       noFindings,
	} {
		c.want(previewDeploy, manifest, 0, text)
	}
	c.want(deployNow, withGift(stock), 0, noFindings)
	c.want(deployNow, withGift(orders), 0, noFindings)
	c.want("deploy --dry-run --back stock.v1", "", 0, "deploy app order.v1 without it first")

	c.want(deployNow, teamApp("ads", "message Done { int64 fee = 1; }", "", ""), 0, noFindings)
	c.want("check", "", 0, "warning c.Done: the copy of app stock.v1 differs from that of app ads.v1 in field 1 (fee)")
	c.want("apps remove stock.v1 --yes", "", 0, "warning kind stock: it is removed, but app order.v1 sends to it")
}

func TestDeployChecksAnAppThatEmitsToAll(t *testing.T) {
	virtual.Test(t, func(t *testing.T) {
		const placed, withGift = "message Placed { int64 cents = 1; }", "message Placed { int64 cents = 1; bool gift = 2; }"
		c := startTeams(t)
		c.want(deployNow, teamApp("stock", placed, `, "events": ["c.Placed"]`, ""), 0, noFindings)
		c.want(deployNow, teamApp("ads", "", "", ""), 0, noFindings)
		c.want(deployNow, teamApp("order", placed, "", `"*"`), 0, noFindings)
		c.want(previewDeploy, teamApp("order", withGift, "", `"*"`), 0, "deploy app stock.v1 with it first")
		c.want(previewDeploy, teamApp("order", placed+" message Lost {}", "", `"*"`), 0, "c.Lost: it is new, and is not handled by any kind")
		c.want("apps remove stock.v1 --yes", "", 0, "it is removed, but app order.v1 sends to it")
		if r := towards("--addr", c.at.GRPC, "--token", c.token)(t, "apps", "remove", "ads.v1", "--yes"); strings.Contains(r.out, "warning") {
			t.Errorf("an app that gets no messages is removed with: %s", r.out)
		}
	})
}

func TestLimitsOfSinks(t *testing.T) { virtual.Test(t, testLimitsOfSinks) }

func testLimitsOfSinks(t *testing.T) {
	c := startTeams(t)
	sinks := func(count, padding int) string {
		var all []string
		for i := range count {
			all = append(all, fmt.Sprintf(`"sink%d": {"worker": {"key_window": "1h"}, "tenants": ["default"%s]}`, i, strings.Repeat(`, "default"`, padding)))
		}
		return "{" + strings.Join(all, ",") + "}"
	}
	c.want("sinks set --yes -f", sinks(140, 1600), 1, "bytes, and the limit is 2097152")
	c.want("sinks set --yes -f", sinks(2001, 0), 1, "the limit is 2000")
	c.awaitStatus("2001 sinks")
	c.want("sinks set --yes -f", sinks(100, 1600), 0)
	eventually(t, func() bool {
		return !strings.Contains(getPage(t, c.at.HTTP+"/metrics"), `code="limit_reached",subject=`)
	})
}

func TestMetricsWithoutWorkers(t *testing.T) { virtual.Test(t, testMetricsWithoutWorkers) }

func testMetricsWithoutWorkers(t *testing.T) {
	c := startTeams(t)
	metrics := func() string { return getPage(t, c.at.HTTP+"/metrics") }
	c.want(deployNow, sinkApp("ads", `{"http": {"key_window": "24h"}, "subscribe": {"account": ["*"]}}`), 0)
	c.want("sinks set --yes -f", acceptingBank(t), 0)
	c.want("sinks pause bank", "", 0)
	for i := range 5 {
		c.want(fmt.Sprintf(`submit --entity account/a%d --key k%d --command Deposit --data {"amount_minor":5,"currency":"EUR"}`, i%3, i), "", 0)
	}
	awaitText(t, metrics, `writ_workers{app="ads.v1",current="true"} 0`, `writ_sink_waiting_calls{sink="bank"} 5`)
	c.want("sinks resume bank", "", 0)
	awaitText(t, metrics, `writ_sink_waiting_calls{sink="bank"} 0`)
}
