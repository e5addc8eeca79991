package console

import (
	"fmt"
	"strings"
	"testing"
)

func TestAFailingHandlerDoesNotStopTheRetry(t *testing.T) {
	t.Parallel()
	n, send := startWithSource(t)
	n.defineSource(t, "/currency")
	send("evt_1", `{"reference": "ann", "amount_minor": 1}`)
	send("evt_2", `{"reference": "ann", "amount_minor": 666}`)
	send("evt_3", `{"reference": "ann", "amount_minor": 4}`)
	n.defineSource(t, "/reference")

	b := newTab(t, n)
	b.enter("Token", "operator-token")
	b.see("Sign out")
	b.open("source?source=shop")
	b.press("Retry all on this page")
	b.press("Retry now")
	b.see("Resolved 2 of 3 records", "Problem 2: it is still open", "nothing was stored")
	b.press("Close")
	b.see("1 open", "No effect", "nothing was stored")
	if out := n.writ(t, "read", "--kind", "diary", "--id", "ann"); !strings.Contains(out, `"5"`) {
		t.Errorf("want the two other deposits: %s", out)
	}
}

func TestOpenProblemsBehindResolvedOnes(t *testing.T) {
	t.Parallel()
	n, send := startWithSource(t)
	n.defineSource(t, "/currency")
	for i := range 23 {
		send(fmt.Sprint("evt_", i), `{"reference": "ann", "amount_minor": 1}`)
	}
	n.defineSource(t, "/reference")

	b := newTab(t, n)
	b.enter("Token", "operator-token")
	b.see("Sign out")
	b.open("source?source=shop")
	b.press("Retry all on this page")
	b.press("Retry now")
	b.look("source-open", "Retried 20 records", "3 open", "Open problems")
	b.holds("only the open ones are listed", `document.querySelectorAll("tbody tr").length === 3`)
	b.press("Latest")
	b.see("executed")
	b.press("Only the open ones")
	b.see("Open problems")
	b.press("Retry all on this page")
	b.press("Retry now")
	b.see("Retried 3 records", "0 open")
}
