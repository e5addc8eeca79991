package console

import (
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/go-rod/rod/lib/input"

	"writ/internal/tools/process"
	"writ/internal/tools/process/processtest"
)

func TestTheApplication(t *testing.T) {
	t.Parallel()
	n := start(t, 1, "--tokens", tokenFile(t))[0]
	hostile := markup + strings.Repeat("W", 60)
	line := func(kind, id, key string, amount int, reference string) string {
		return fmt.Sprintf(`{"kind": %q, "id": %q, "key": %q, "command": {"@type": "writ.account.v1.Deposit", "amount_minor": %d, "currency": "EUR", "reference": %q}}`+"\n", kind, id, key, amount, reference)
	}
	var lines string
	for i := range 110 {
		lines += line("diary", "ann", fmt.Sprint("page-", i), 1, "")
	}
	n.writ(t, "submit", "--issued-at", time.Now().Format(time.RFC3339Nano), "--file", file(t, lines+line("diary", hostile, markup, 1, markup)))
	n.mayFail(t, "submit", "--issued-at", time.Now().Format(time.RFC3339Nano), "--file", file(t, line("diary", "late", "slow", 13, "")+line("account", "nobody", "negative", -1, "")))
	n.deposit(t, "of-acme", "opening", "--token", "client-token")
	n.deposit(t, "of-hostile", "opening", "--token", "hostile-token")

	b := newTab(t, n)
	b.enter("Token", "viewer-token")
	b.see("Last backup", "None")
	b.holds("the header is one line, and the menu is beside the view", `document.querySelector("header").offsetHeight < 70 &&
		[...document.querySelectorAll("#menu a")].every((a) => a.getBoundingClientRect().right <= document.querySelector("main").offsetLeft && a.getBoundingClientRect().bottom < 800 && a.offsetHeight < 40)`)

	t.Log("commands")
	b.open("commands?kind=diary&since=1h")
	b.see("page-", "The search has reached diary/ann")
	b.press("Continue the search")
	b.look("commands", hostile, "REPLY_TIMEOUT: it may have taken effect", "The search has ended")
	b.holds("no command is missing or repeated", `document.querySelectorAll("tbody tr").length === 12`)
	b.open("commands?kind=diary")
	b.enter("Key", markup)
	b.see(hostile, "The search has ended")
	b.holds("one command has that key", `document.querySelectorAll("tbody tr").length === 1`)
	b.open("commands?kind=account&outcome=rejected")
	b.see("account/nobody", "negative")
	b.open("commands?kind=diary&until=2020-01-01")
	b.see("No remembered command matches")
	b.open("commands?kind=diary&since=yesterday")
	b.see("is not a time")
	if out := n.writ(t, "entities", "commands", "--kind", "diary", "--outcome", "unknown", "--since", "1h"); !strings.Contains(out, "unknown REPLY_TIMEOUT") || strings.Contains(out, "page-") {
		t.Errorf("the subcommand found:\n%s", out)
	}

	t.Log("timers and journals")
	b.press("Timers")
	b.look("timers", hostile, "24h0m0s")
	b.press("diary/" + hostile)
	b.press("pages")
	b.look("journal", "Entries 1 to 1 of 1", `"reference": "<img`)
	b.open("timers?problems=on")
	b.see("No timer matches")
	b.press("Journals")
	b.enter("Entity", "diary/ann")
	b.see("Entries 61 to 110 of 110")
	b.press("Older")
	b.see("Entries 11 to 60 of 110")

	t.Log("batch jobs")
	n.mayFail(t, "entities", "send", "--kind", "diary", "--prefix", "<img", "--name", "bonus", "--command", "Deposit",
		"--data", fmt.Sprintf(`{"amount_minor": 13, "reference": %q}`, markup))
	b.press("Batch jobs")
	b.look("jobs", "bonus", "done", "1 of 1", "IDs that begin with <img")
	b.press("bonus")
	b.look("job", hostile, "May have taken effect", `"reference": "<img`)

	t.Log("apps and workers")
	manifest := processtest.Run(t, process.Command{Args: []string{n.Binary, "worker"}, Env: []string{"WRIT_PRINT_MANIFEST=1"}})
	n.writ(t, "deploy", "--min-workers", "0", "--file", file(t, manifest))
	b.press("Apps and workers")
	b.see("jars", "no worker")
	processtest.Start(t, process.Command{Args: []string{n.Binary, "worker"}, Env: []string{"WRIT_URL=http://" + n.HTTP, "WRIT_TOKEN=worker-token"}})
	b.look("apps", "jar", "ready")

	t.Log("tenants")
	b.press("Tenants")
	b.look("tenants", "acme", "<b>bold")
	b.press("<b>bold")
	b.see("account/of-hostile")
	b.focus("Tenant")
	b.await(`() => [...document.querySelectorAll("datalist option")].some((o) => o.value === "acme")`)
	b.page.MustInsertText("acme").Keyboard.MustType(input.Enter)
	b.look("switched", "account/of-acme")
	b.press("Commands")
	b.see("Choose a kind")
	b.holds("the tenant stays chosen", `document.querySelector(".switcher input").placeholder === "acme"`)

	t.Log("an operator without access to data sees disks, backups and tenants")
	b.press("Sign out")
	b.enter("Token", "operate-token")
	b.press("Disks and backups")
	b.see("no record of a backup")
	n.writ(t, "backup", "create", "--unencrypted", "--to", t.TempDir())
	b.look("storage", " ago", "GiB", "%")
	b.press("Tenants")
	b.see("acme")
	b.holds("no data is offered", `!document.querySelector("main a") && !/Entities|Commands|Timers|Sources|Journals/.test(document.querySelector("#menu").innerText)`)
	for _, link := range []string{"commands?kind=diary", "journal?entity=diary/ann", "timers", "sources", "source?source=shop", "jobs", "job?tenant=default&name=bonus", "apps"} {
		b.open(link)
		b.see("Sign out")
		b.holds("it is refused", `!/diary\/|page-/.test(document.querySelector("main > div:last-child").innerText) && !!document.querySelector("main [role=alert]")`)
	}
}

func TestProblemsOfASource(t *testing.T) {
	t.Parallel()
	n, send := startWithSource(t)
	n.defineSource(t, "/currency")
	send("evt_slow", `{"currency": "slow", "amount_minor": 13}`)
	send(markup, fmt.Sprintf(`{"reference": %q, "amount_minor": 1}`, markup))
	send("evt_3", `{"reference": "ann", "amount_minor": 2}`)
	wantSlow := func(amount string) {
		t.Helper()
		if out := n.writ(t, "read", "--kind", "diary", "--id", "slow"); !strings.Contains(out, `"`+amount+`"`) {
			t.Errorf("want the amount %s: %s", amount, out)
		}
	}

	b := newTab(t, n)
	b.enter("Token", "operator-token")
	b.press("Sources")
	b.look("sources", "shop", "webhook", "ready")
	b.press("shop")
	b.look("source", "3 open", "May have taken effect", "No effect", "<img")
	b.press("Retry all on this page")
	b.look("retry", "Left out 1 of 3: a record that may have taken effect", "evt_3")
	b.press("Retry now")
	b.see("Resolved 0 of 2 records", "is still open")
	b.press("Close")
	n.defineSource(t, "/reference")
	b.press("Retry all on this page")
	b.press("Retry now")
	b.see("Retried 2 records", "1 open")
	wantSlow("13")

	t.Log("a record that may have taken effect is repeated only by itself, and once for each preview")
	n.defineSource(t, "/currency")
	seen := n.preview(t, "action=retry&source=shop&problems=1").Choices[0]
	post := func(what, problems, want string) {
		t.Helper()
		b.holds(what, fmt.Sprintf(`import(location.origin + "/console/api.js").then((api) => api.post("repair", {action: "retry", source: "shop", problems: %q, choice: %q}, [%q]))
			.then(() => false, (e) => e.message.includes(%q))`, problems, seen.Label, seen.Items[0].Revision, want))
	}
	post("several are refused", "1,2", "nothing was done")
	b.press("Retry…")
	b.look("retry-unknown", "can make it take effect twice")
	b.press("Retry now") // nothing is selected yet
	wantSlow("13")
	b.focus("It did not take effect")
	b.page.Keyboard.MustType(input.Space)
	b.press("Retry now")
	b.await(`() => /Retried\.|Resolved 0 of 1/.test(document.body.innerText)`)
	wantSlow("26")
	post("the same preview is refused", "1", "after the preview")
}

func TestANodeThatRefusesAKind(t *testing.T) {
	t.Parallel()
	n := start(t, 1, "--http-api", "on")[0]
	n.writ(t, "submit", "--kind", "diary", "--id", "ann", "--key", "k", "--command", "Deposit", "--data", `{"amount_minor": 1}`)
	b := newTab(t, n)
	b.see("4 of 4")
	n.Stop(os.Interrupt, waitLimit)
	n.Env = []string{"CONSOLENODE_MISREAD=1"}
	if err := n.Start(); err != nil {
		t.Fatal(err)
	}
	b.look("refused-kind", "refuses to serve", "kind diary", "writ.account.v1.Balance")
}

// mayFail runs a subcommand whose exit status says that a command was not executed.
func (n node) mayFail(t *testing.T, args ...string) {
	t.Helper()
	t.Log(process.Run(t.Context(), n.subcommand(args...)))
}
