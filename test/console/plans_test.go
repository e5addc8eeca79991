package console

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/go-rod/rod/lib/input"

	"writ/base/testutil"
	"writ/internal/tools/process"
	"writ/internal/tools/process/processtest"
)

// The vendor books the charge of the order example, but its answer is lost.
func TestAChargeThatHappened(t *testing.T) {
	t.Parallel()
	var mu sync.Mutex
	booked, keys := map[string]int{}, make(chan string, 10)
	vendor := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		mu.Lock()
		defer mu.Unlock()
		booked[r.URL.Path]++
		keys <- r.Header.Get("Idempotency-Key")
		if r.URL.Path == "/charges" {
			w.WriteHeader(http.StatusInternalServerError)
		}
		_, _ = io.WriteString(w, `{"id": "parcel-7"}`)
	}))
	t.Cleanup(vendor.Close)
	n := start(t, 1, "--tokens", tokenFile(t))[0]
	worker := []string{n.Binary, "orders"}
	n.writ(t, "deploy", "--min-workers", "0", "--file", file(t, processtest.Run(t, process.Command{Args: worker, Env: []string{"WRIT_PRINT_MANIFEST=1"}})))
	n.writ(t, "sinks", "set", "--yes", "-f", file(t, `{"payments": {"worker": {"key_window": null, "unknown": "park"}}, "carrier": {}}`))
	processtest.Start(t, process.Command{Args: worker, Env: []string{"WRIT_URL=http://" + n.HTTP, "WRIT_TOKEN=worker-token", "VENDOR_URL=" + vendor.URL}})
	n.writ(t, "submit", "--entity", "stock/tea", "--key", "k", "--command", "Stock", "--data", `{"count": 5, "price": 450}`)
	place := processtest.Start(t, n.subcommand("submit", "--entity", "order/o1", "--key", "k", "--command", "Place",
		"--data", `{"sku": "tea", "quantity": 2, "card": "visa", "address": "1 Main St"}`))
	defer place.Kill()

	b := newTab(t, n)
	b.enter("Token", "operator-token")
	b.press("Show lanes")
	b.see("order/o1", "Settle…")
	b.holds("a skip, which would be refused, is not offered", `!document.body.innerText.includes("Skip")`)
	b.open("sagas")
	b.press("Show steps")
	b.press("Settle…")
	b.focus("It happened")
	b.page.Keyboard.MustType(input.Space)
	b.press("Settle now")
	b.look("settle-reply", "A saga needs the reply")
	b.enter("If it happened", `{"receipt": "<b>"}`)
	b.see("The reply is not a orders.v1.Receipt")
	b.page.MustEval(`() => document.querySelector("dialog [name=reply]").select()`)
	b.enter("If it happened", `{"id": "ch_1"}`)
	b.see("Settled.", "completed", `{"id":"ch_1"}`)
	b.see("External ID", <-keys)
	b.open("entity?entity=order/o1")
	b.see(`"status": "shipped"`, "parcel-7")
	mu.Lock()
	defer mu.Unlock()
	if len(booked) != 2 || booked["/charges"] != 1 || booked["/parcels"] != 1 {
		t.Errorf("the vendor has booked %v, want one charge and one parcel", booked)
	}
}

// preview is what the console's dialog shows.
type preview struct {
	Notes    []string
	Lanes    []struct{ Tenant, From, To string }
	Problems []struct{ Number int }
	Choices  []struct {
		Label, Command, Refusal string
		Warnings                []string
		Items                   []struct{ Revision string }
	}
}

func (n node) preview(t *testing.T, params string) (p preview) {
	t.Helper()
	request := must(http.NewRequestWithContext(t.Context(), http.MethodGet, "http://"+n.HTTP+"/console/api/preview?"+params, nil))
	request.Header = http.Header{"Authorization": {"Bearer operator-token"}, "Writ-Console": {"1"}}
	response := must(http.DefaultClient.Do(request))
	defer response.Body.Close()
	if body := must(io.ReadAll(response.Body)); response.StatusCode != http.StatusOK || json.Unmarshal(body, &p) != nil {
		t.Fatalf("%s: %s: %s", params, response.Status, body)
	}
	return p
}

// dryRun runs commands in a shell with --dry-run, and returns the items that they list and their other output.
func (n node) dryRun(t *testing.T, commands string) (items []string, notes string) {
	t.Helper()
	shell := exec.CommandContext(t.Context(), "bash", "-ec", `writ() { "$WRIT_NODE" "$1" "$2" --dry-run --json "${@:3}"; }`+"\n"+commands)
	var out, errors bytes.Buffer
	shell.Env, shell.Stdout, shell.Stderr = append(os.Environ(), n.subcommand().Env...), &out, &errors
	if err := shell.Run(); err != nil || strings.Contains(errors.String(), "would be refused") {
		t.Fatalf("%s: %v\n%s", commands, err, &errors)
	}
	for lines := json.NewDecoder(&out); lines.More(); {
		var item struct {
			Source, Destination struct{ Tenant, Kind, ID string }
			Entity, Revision    string
			Emitter             string `json:"sourceId"`
			Problems            []struct{ Number json.Number }
			Changes             []struct{ Name, What string }
		}
		if err := lines.Decode(&item); err != nil {
			t.Fatal(err)
		}
		switch from, to := item.Source, item.Destination; {
		case from.ID != "":
			items = append(items, fmt.Sprintf("%s %s/%s %s/%s", from.Tenant, from.Kind, from.ID, to.Kind, to.ID))
		case item.Entity != "":
			items = append(items, item.Entity+" "+item.Revision)
		case item.Emitter != "":
			items = append(items, "call of "+item.Emitter)
		}
		for _, p := range item.Problems {
			items = append(items, "problem "+p.Number.String())
		}
		for _, c := range item.Changes {
			items = append(items, c.Name+" "+c.What)
		}
	}
	slices.Sort(items)
	return items, errors.String()
}

// wantSamePlan checks that a preview and its equivalent command have the same lanes or problems, and how many.
func (n node) wantSamePlan(t *testing.T, params string, count int) (p preview, notes string) {
	t.Helper()
	p = n.preview(t, params)
	var shown []string
	for _, l := range p.Lanes {
		shown = append(shown, l.Tenant+" "+l.From+" "+l.To)
	}
	for _, problem := range p.Problems {
		shown = append(shown, fmt.Sprint("problem ", problem.Number))
	}
	slices.Sort(shown)
	if len(p.Choices) != 1 || len(shown) != count {
		t.Fatalf("%s: want one plan with %d items, got %+v", params, count, p)
	}
	listed, notes := n.dryRun(t, p.Choices[0].Command)
	if !slices.Equal(listed, shown) {
		t.Errorf("%s shows %q, but %s lists %q", params, shown, p.Choices[0].Command, listed)
	}
	return p, notes
}

// awaitOutput repeats a subcommand until it prints a text the given number of times.
func (n node) awaitOutput(t *testing.T, text string, times int, args ...string) {
	t.Helper()
	testutil.WaitFor(t, func(context.Context) (string, error) {
		out := n.writ(t, args...)
		if strings.Count(out, text) != times {
			return "", fmt.Errorf("%q does not print %q %d times:\n%s", args, text, times, out)
		}
		return out, nil
	})
}

func TestEquivalentCommandsForLanes(t *testing.T) {
	t.Parallel()
	n := start(t, 1, "--tokens", tokenFile(t))[0]
	bank := newBank(t, map[int]failure{11: {423, "locked"}, 21: {504, "timed out"}})
	n.writ(t, "sinks", "set", "-f", file(t, `{"bank": {"subscribe": {"account": ["writ.account.v1.Posted"]}, "http": {"url": "`+bank.URL+`", "unknown": "park"}}}`))
	hostile := "-$(false) " + markup
	for id, amount := range map[string]int{"ann": 11, hostile: 11, "lost " + hostile: 21, "bob": 1} {
		n.writ(t, "submit", "--entity", "account/"+id, "--key", "k", "--command", "Deposit", "--data", fmt.Sprintf(`{"amount_minor": %d, "currency": "EUR"}`, amount))
	}
	n.awaitOutput(t, "PARKED", 3, "lanes", "list")
	lane := func(id string) string {
		return "&" + url.Values{"tenant": {"default"}, "from": {"account/" + id}, "to": {"bank/" + id}}.Encode()
	}

	n.wantSamePlan(t, "action=replay", 2) // without the unknown call
	n.wantSamePlan(t, "action=replay&reason=locked", 2)
	n.wantSamePlan(t, "action=replay"+lane("ann"), 1)
	n.wantSamePlan(t, "action=skip"+lane(hostile), 1)

	settle := n.preview(t, "action=settle&reply="+url.QueryEscape(`{"id": "it's"}`)+lane("lost "+hostile))
	if len(settle.Choices) != 3 || !strings.Contains(settle.Choices[0].Command, "--reply") {
		t.Fatalf("%+v", settle)
	}
	for i, verdict := range []string{"happened", "not-happened", "failed"} {
		command := settle.Choices[i].Command
		if listed, notes := n.dryRun(t, command); !slices.Equal(listed, []string{"call of lost " + hostile}) || !strings.Contains(notes, "settled as "+verdict) {
			t.Errorf("%s lists %q: %s", command, listed, notes)
		}
	}

	n.writ(t, "sinks", "pause", "bank")
	if listed, _ := n.dryRun(t, n.preview(t, "action=resume&sink=bank").Choices[0].Command); !slices.Equal(listed, []string{"bank resumed"}) {
		t.Errorf("the command for the sink lists %q", listed)
	}
	n.deposit(t, "bob", "waits")
	n.writ(t, "lanes", "pause", "--destination", "bank/bob", "--because", "a move", "--yes")
	for params, whole := range map[string]bool{"": true, "&to=bank/bob": true, lane("bob"): false} {
		p, notes := n.wantSamePlan(t, "action=resume"+params, 1)
		if shown := strings.Contains(fmt.Sprint(p.Choices[0].Warnings), "a move"); shown != whole || strings.Contains(notes, "also resume future lanes") != whole {
			t.Errorf("%s: want the whole destination %t, got %+v and %s", params, whole, p, notes)
		}
	}
}

func TestEquivalentCommandsForSources(t *testing.T) {
	t.Parallel()
	n, send := startWithSource(t)
	n.defineSource(t, "/currency")
	send("evt_1", `{"currency": "slow", "amount_minor": 13}`)
	send("evt_2", `{"amount_minor": 1}`)
	send("evt_3", `{"amount_minor": 1}`)
	n.wantSamePlan(t, "action=retry&source=shop&problems=2,3", 2)
	n.wantSamePlan(t, "action=retry&source=shop&problems=1,2,3", 2) // without the unknown one
	for number, repeats := range map[string]bool{"1": true, "2": false} {
		if p, _ := n.wantSamePlan(t, "action=retry&source=shop&problems="+number, 1); strings.Contains(p.Choices[0].Command, "--repeat-unknown") != repeats {
			t.Errorf("problem %s: %s", number, p.Choices[0].Command)
		}
	}
	n.writ(t, "sources", "pause", "shop")
	if p := n.preview(t, "action=retry&source=shop&problems=2"); len(p.Choices) > 0 || !strings.Contains(fmt.Sprint(p.Notes), "paused") {
		t.Errorf("a paused source offers %+v", p)
	}
	if listed, _ := n.dryRun(t, n.preview(t, "action=resume&source=shop").Choices[0].Command); !slices.Equal(listed, []string{"shop resumed"}) {
		t.Errorf("the command for the source lists %q", listed)
	}
}

func TestEquivalentCommandsForSagas(t *testing.T) {
	t.Parallel()
	n, send := startShop(t)
	send("order/"+markup, "place", "Act", `{"to_id": "tea"}`)
	n.awaitOutput(t, "waiting", 1, "sagas", "list")
	var saga struct{ Saga string }
	if err := json.Unmarshal([]byte(n.writ(t, "sagas", "list", "--json")), &saga); err != nil {
		t.Fatal(err)
	}
	want := func(action string, offered bool) {
		t.Helper()
		p := n.preview(t, url.Values{"action": {action}, "entity": {"order/" + markup}, "saga": {saga.Saga}}.Encode())
		if (len(p.Choices) > 0) != offered {
			t.Fatalf("%s: want it offered %t, got %+v", action, offered, p)
		}
		for _, c := range p.Choices {
			words := strings.Fields(c.Items[0].Revision)
			if listed, _ := n.dryRun(t, c.Command); !slices.Equal(listed, []string{"order/" + markup + " " + words[len(words)-1]}) || !strings.HasPrefix(c.Command, "writ sagas "+action) {
				t.Errorf("%s lists %q, but the console has %+v", c.Command, listed, c.Items)
			}
		}
	}
	want("cancel", true)
	want("retry", false)
	want("continue", false)
	send("stock/tea", "close", "Act", `{"what": "closed"}`)
	n.writ(t, "sagas", "cancel", "--all", "--yes")
	n.awaitOutput(t, "undo_rejected", 1, "sagas", "list")
	want("cancel", false)
	want("retry", true)
	want("skip", true)

	t.Log("a saga's call cannot be skipped, unless the saga is abandoned")
	send("stock/tea", "open", "Act", "{}")
	send("order/locked", "place", "Act", `{"to_id": "tea"}`)
	n.awaitOutput(t, "423 Locked", 1, "lanes", "list")
	n.writ(t, "lanes", "pause", "--entity", "order/locked", "--destination", "vendor", "--yes")
	const skip = "action=skip&from=order/locked&to=vendor/locked"
	if p := n.preview(t, skip); len(p.Choices) > 0 || !strings.Contains(fmt.Sprint(p.Notes), "a saga must learn the outcome") {
		t.Errorf("the console offers %+v", p)
	}
	n.writ(t, "sagas", "abandon", "--entity", "order/locked", "--yes")
	n.wantSamePlan(t, skip, 1)
}

// startWithSource starts a node for the source "shop", and returns the function that sends it a webhook.
func startWithSource(t *testing.T) (n node, send func(id, data string)) {
	t.Helper()
	secrets := filepath.Dir(file(t, "MDEyMzQ1Njc4OWFiY2RlZg=="))
	n = start(t, 1, "--tokens", tokenFile(t), "--secrets", secrets)[0]
	return n, func(id, data string) {
		n.mayFail(t, "sources", "send", "shop", "--secrets", secrets, "--http", n.HTTP, "--id", id, "--data", data)
	}
}

// defineSource routes the webhooks of "shop" to the diary that one of their fields names.
func (n node) defineSource(t *testing.T, id string) {
	t.Helper()
	n.writ(t, "sources", "set", "--yes", "-f", file(t, `{"shop": {"webhook": {"secret": "secret:file", "retry_horizon": "1h"},
		"routes": {"*": {"kind": "diary", "command": "Deposit", "id": "`+id+`"}}}}`))
}
