package console

import (
	"path/filepath"
	"testing"
)

func TestTablesAndQueries(t *testing.T) {
	t.Parallel()
	secrets := filepath.Dir(file(t, "MDEyMzQ1Njc4OWFiY2RlZg=="))
	n := start(t, 1, "--http-api", "on", "--secrets", secrets)[0]
	n.deposit(t, "alice", "k")
	// Of the built-in kinds, only a source's intake has tables. This webhook is rejected, and so is stored in them.
	n.writ(t, "sources", "set", "-f", file(t, `{"shop": {"webhook": {"secret": "secret:file", "retry_horizon": "1h"},
		"routes": {"*": {"kind": "account", "command": "Deposit", "id": "/reference"}}}}`))
	n.writ(t, "sources", "send", "shop", "--secrets", secrets, "--http", n.HTTP, "--id", "evt_7", "--data", `{"reference": "alice", "amount_minor": 1, "currency": "USD"}`)

	b := newTab(t, n)
	b.open("entity?entity=writ.intake/shop")
	b.press("problems")
	b.look("table", "Table problems", "evt_7")

	b.open("entity?entity=statement/all")
	b.focus("Query")
	b.page.MustEval(`() => document.activeElement.selectedIndex = 1`)
	b.enter("Its fields", `{"dya": 1}`)
	b.see("the fields of writ.account.v1.DayQuery", "dya", "State at version")
	b.open(`entity?entity=statement/all&query=writ.account.v1.DayQuery&data=%7B%22day%22:%222020-01-01%22%7D`)
	b.look("query", "Answer at version 1")
}
