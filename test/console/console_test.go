package console

import (
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/go-rod/rod/lib/input"
)

const markup = `<img src=x onerror=alert(1)><b>&amp;"'#?%2F/..`

// One cluster goes through a bad day: each step needs what the ones before have left.
func TestABadDay(t *testing.T) {
	t.Parallel()
	nodes := start(t, 3, "--tokens", tokenFile(t))
	n, b := nodes[0], newTab(t, nodes[0])
	b.look("sign-in", "This cluster requires a token")
	b.enter("Token", "wrong")
	b.see("the token is not recognized")
	b.enter("Token", "viewer-token")
	b.look("overview-healthy", "Nothing needs attention", "3 of 3", "4 of 4", "read-only")

	locked, lost := failure{423, "account is locked"}, failure{504, "upstream timed out"}
	bank := newBank(t, map[int]failure{11: locked, 12: locked, 13: locked, 14: {422, markup}, 21: lost, 22: lost, 23: lost})
	n.writ(t, "sinks", "set", "-f", file(t, `{"bank": {"subscribe": {"account": ["writ.account.v1.Posted"]}, "http": {"url": "`+bank.URL+`", "unknown": "park"}}}`))
	n.deposit(t, "alice", "opening")
	n.deposit(t, "of-acme", "opening", "--token", "client-token")
	pay := func(to, key string, amount int) {
		n.writ(t, "submit", "--kind", "account", "--id", "alice", "--key", key, "--command", "writ.account.v1.Transfer",
			"--json", string(must(json.Marshal(map[string]any{"to": to, "amount_minor": amount, "currency": "EUR", "reference": key}))))
	}

	t.Log("a viewer follows a payment, and cannot fix it")
	pay("bob", "invoice-7", 11)
	b.see("1 lane to bank parked")
	bank.accept(11)
	b.page.Keyboard.MustType(input.Slash)
	b.page.MustInsertText("ali").Keyboard.MustType(input.Enter)
	b.press("account/alice")
	b.look("entity", `"amount_minor": "489"`, "invoice-7", "opening")
	b.press("Show trace")
	b.look("explain-key", "Command with the key", "bank/bob", "parked", "account is locked", "1 event waits downstream")
	b.press("Open lane")
	b.look("lane", "account is locked", `"amount_minor": "11"`)
	b.press("Replay…")
	b.look("read-only", `lacks the permission "lanes"`, "writ lanes replay --tenant default --entity account/bob --destination bank/bob --yes")
	b.holds("it cannot be confirmed", `document.querySelector("dialog .primary").disabled`)
	b.page.MustEval(`() => { document.querySelector("dialog .primary").disabled = false }`)
	b.press("Replay now")
	b.see("The operation was refused")
	b.page.Keyboard.MustType(input.Escape)
	bank.wantCalls(t, 11, 0)

	t.Log("an operator gets the link, and replays")
	b.press("Sign out")
	b.page.MustReload().MustWaitLoad()
	b.enter("Token", "operator-token")
	b.press("Show trace")
	b.look("explain-event", "Causal trace", "of account/bob, writ.account.v1.Posted", "parked")
	b.press("Open lane")
	b.press("Replay…")
	b.look("replay", "Nothing has been changed")
	bank.wantCalls(t, 11, 0)
	b.press("Replay now")
	b.look("replayed", "Replayed.", "No events are waiting in this lane", "taken")
	bank.wantCalls(t, 11, 1)

	t.Log("a preview binds: a lane that parks after it is left alone")
	for amount, to := range map[int]string{12: "carol", 13: "dave", 21: "erin", 22: "frank", 23: "grace"} {
		pay(to, "to-"+to, amount)
	}
	b.press("Overview")
	b.look("overview", "3 calls to bank of unknown outcome", "2 lanes to bank parked", "account/erin, tenant default", "account/grace, tenant default")
	b.holds("the advice is given once", `document.body.innerText.match(/ask the receiver/gi).length === 1`)
	b.press("Effects")
	b.look("effects", "Unknown 3", "Parked 2")
	b.press("Replay all parked…")
	b.see("account/carol", "account/dave", "Left out 3 of 5: a call that may have taken effect must be settled")
	hostile := markup + strings.Repeat("W", 60)
	n.writ(t, "submit", "--kind", "account", "--id", hostile, "--key", markup, "--command", "writ.account.v1.Deposit",
		"--json", fmt.Sprintf(`{"amount_minor": 14, "currency": "EUR", "reference": %q}`, markup))
	b.await(`() => document.querySelector("main").textContent.includes("Parked 3")`)
	bank.accept(12, 13, 14, 21, 22, 23)
	b.press("Replay now")
	b.look("hostile-effects", "Replayed 2 lanes", "All 4", "In transit", "Parked 1", hostile)

	t.Log("hostile text stays text, and its event is skipped")
	b.press("account/" + hostile)
	b.look("hostile-lane", "A lane of", markup, `"reference": "<img`)
	b.press("account/" + hostile)
	b.look("hostile-entity", "State at version", hostile)
	b.press("Explain this entity")
	b.enter("Idempotency key", markup)
	b.look("hostile-explain", "was executed once", "bank/"+hostile)
	b.open("effects?state=parked")
	b.press("Skip…")
	b.look("skip", "cannot be undone", hostile)
	b.press("Skip permanently")
	b.see("Skipped.", "All 3")
	bank.wantCalls(t, 14, 0)

	t.Log("unknown calls are settled")
	for to, verdict := range map[string]string{"erin": "It happened", "frank": "It did not happen: call again", "grace": "It did not happen: give it up"} {
		b.open("lane?from=account/" + to + "&to=bank/" + to)
		b.press("Settle…")
		b.focus(verdict)
		b.page.Keyboard.MustType(input.Space)
		b.look("settle", "ID at the receiver", "upstream timed out")
		b.press("Settle now")
		b.see("Settled.", "No events are waiting in this lane")
	}
	for amount, want := range map[int]int{12: 1, 13: 1, 21: 1, 22: 2, 23: 1} {
		bank.wantCalls(t, amount, want)
	}
	b.open("explain?entity=bank/grace")
	b.see("0 taken, 1 declined")

	t.Log("what is paused is resumed")
	for i, pause := range [][]string{
		{"sinks", "pause", "bank"},
		{"lanes", "pause", "--destination", "bank/bob", "--because", "one \u202eowt", "--yes"},
		{"lanes", "pause", "--entity", "account/bob", "--destination", "bank", "--yes"},
	} {
		n.writ(t, pause...)
		pay("bob", fmt.Sprint("paused-", i), 31+i)
		b.open("explain?entity=account/bob")
		b.see("paused")
		b.open("lane?from=account/bob&to=bank/bob")
		b.press("Resume…")
		b.look(fmt.Sprint("resume-", i), "Nothing has been changed")
		b.press("Resume now")
		b.see("Resumed.", "No events are waiting in this lane")
		bank.wantCalls(t, 31+i, 1)
	}
	b.press("Audit log")
	b.look("orders", "on-call", "support", "DENIED", "ChangeLane", "SettleCall", "PauseDestination", "from 127.0.0.1")
	n.writ(t, "audit")

	t.Log("a client sees its own entities, and no more")
	b.press("Entities")
	b.look("entities", "account/alice", "statement/all", "More of account")
	b.open("entities?tenant=acme")
	b.see("account/of-acme")
	b.press("Sign out")
	b.enter("Token", "client-token")
	b.see("account/of-acme", "read-only")
	for _, link := range []string{"entity?tenant=default&entity=account/alice", "entities?tenant=default", "overview", "effects", "orders"} {
		b.open(link)
		b.see("Sign out")
		b.holds("it is refused", `!!document.querySelector("main [role=alert]") && !document.querySelector("main table")`)
	}

	t.Log("nodes die")
	b.press("Sign out")
	b.enter("Token", "viewer-token")
	nodes[2].Kill()
	b.press("Shards")
	b.look("shards", "degraded", "Node n3, which has a replica, does not answer")
	nodes[1].Kill()
	b.press("Overview")
	b.look("overview-down", "4 shards down", "Node n2 does not answer", "Critical: node_down")
	b.press("What to do")
	b.look("runbook", "Meaning", "Fix.")
	b.press("Overview")
	n.Kill()
	b.see("This node does not respond")
}

func TestWithoutTokens(t *testing.T) {
	t.Parallel()
	foreign := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { _, _ = io.WriteString(w, "<!doctype html>") }))
	defer foreign.Close()
	n := start(t, 1, "--http-api", "on", "--http-origins", foreign.URL)[0]
	var lines string
	for i := range 51 {
		lines += fmt.Sprintf(`{"kind": "account", "id": "a%02d", "key": "k%[1]d", "command": {"@type": "writ.account.v1.Deposit", "amount_minor": 1, "currency": "EUR"}}`+"\n", i)
	}
	n.writ(t, "submit", "--issued-at", time.Now().Format(time.RFC3339Nano), "--file", file(t, lines))
	n.writ(t, "lanes", "pause", "--destination", "account/nobody", "--yes")
	b := newTab(t, n)
	b.see("4 of 4", "read-only")
	b.press("Resume…")
	b.see("this node has no tokens", "writ lanes resume --destination account/nobody --yes")
	b.open("entities?kind=account")
	b.press("Next page")
	b.see("account/a50")
	for link, want := range map[string]string{
		"constructor": "no such page", "entity?entity=alice": "give KIND/ID", "entity?entity=account/nobody": "not received a command or an event", "lane": "give KIND/ID",
		"effects?to=bnak": "not registered", "entities?kind=account&index=colour": "no index", "explain?entity=account/a01&event=x": "numbered from 1",
		"explain?entity=account/a01&key=other": "Nothing is stored",
	} {
		b.open(link)
		b.see(want)
	}
	b.holds("markup cannot be made of text", `{ try { document.body.innerHTML = "<b>" } catch { return true } }`)

	// Not even a page that may send commands.
	b.page.MustNavigate(foreign.URL).MustWaitLoad()
	b.holds("the page may use the HTTP API", `(await fetch("`+b.base+`/v1/account/a01")).ok`)
	b.holds("it cannot use the console", `fetch("`+b.base+`/console/api/overview", {headers: {"Writ-Console": "1"}}).then(() => false, () => true)`)
}
