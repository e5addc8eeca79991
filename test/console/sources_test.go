package console

import (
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
