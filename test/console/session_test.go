package console

import (
	"os"
	"strings"
	"testing"

	"writ/test/helpers/hashed"
)

func TestWhenATokenOrItsNodeEnds(t *testing.T) {
	t.Parallel()
	table := tokenFile(t)
	n := start(t, 1, "--tokens", table)[0]
	n.deposit(t, "of-acme", "opening", "--token", "client-token")
	n.deposit(t, "of-hostile", "opening", "--token", "hostile-token")

	t.Log("the reader of another tenant gets their own")
	b := newTab(t, n)
	b.enter("Token", "client-token")
	b.press("account/of-acme")
	b.see("State at version")
	b.press("Sign out")
	b.enter("Token", "hostile-token")
	b.see("account/of-hostile")
	b.holds("nothing is left of the other tenant", `!(location.hash + document.body.innerHTML).includes("acme")`)

	t.Log("a list that is not refreshed goes with its token")
	if err := os.WriteFile(table, hashed.Tokens(strings.Replace(tokens, "hostile-token", "replaced-token", 1)), 0o600); err != nil {
		t.Fatal(err)
	}
	b.page.Timeout(waitLimit).MustElement("form.sign-in") // unlike see, this does not refresh the view
	b.holds("the entities are gone", `!document.body.textContent.includes("of-hostile")`)

	t.Log("the footer keeps the time of the last answer")
	b.enter("Token", "viewer-token")
	b.see("Nothing needs attention", "saw it at")
	n.Kill()
	b.see("This node does not respond")
	const footer = `() => document.querySelector("footer time").textContent`
	last := b.page.MustEval(footer).Str()
	b.await(`(last) => Date.now() > Date.parse(last) + 2000`, last)
	b.page.MustEval(`() => dispatchEvent(new Event("refresh"))`)
	b.see("This node does not respond")
	if now := b.page.MustEval(footer).Str(); now != last {
		t.Errorf("the footer has moved from %s to %s without an answer", last, now)
	}
}
