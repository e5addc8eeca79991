package console

import (
	"fmt"
	"os"
	"path/filepath"
	"testing"

	"github.com/go-rod/rod/lib/input"
)

func TestRefreshKeepsThePlace(t *testing.T) {
	t.Parallel()
	secrets := t.TempDir()
	if err := os.WriteFile(filepath.Join(secrets, "hub"), []byte("c2VjcmV0LW9mLXRoZS1zZW5kZXI="), 0o600); err != nil {
		t.Fatal(err)
	}
	n := start(t, 1, "--http-api", "on", "--secrets", secrets)[0]
	n.writ(t, "sources", "set", "-f", file(t, `{"hub": {"webhook": {"secret": "secret:hub", "retry_horizon": "1h"},
		"routes": {"*": {"kind": "account", "command": "Withdraw", "id": "/id", "fields": "/data"}}}}`))
	b := newTab(t, n)
	const problems = 12
	for i := range problems {
		n.writ(t, "sources", "send", "hub", "--secrets", secrets, "--http", n.HTTP, "--id", fmt.Sprint(i), "--data", `{"id": "a", "data": {"amount_minor": 1, "currency": "EUR"}}`)
	}
	b.open("source?source=hub")
	b.see(fmt.Sprint(problems, " open"))
	b.page.MustEval(`() => document.querySelectorAll("main summary")[9].focus()`)
	b.page.Keyboard.MustType(input.Enter)
	const place = `() => [document.activeElement, document.querySelector("details[open]")].map((e) => parseInt(e.closest("tr").innerText)) +
		" at " + Math.round(document.activeElement.getBoundingClientRect().top / 10)`
	before := b.page.MustEval(place).Str()
	n.writ(t, "sources", "forget", "hub", fmt.Sprint(problems), "--yes")
	b.see(fmt.Sprint(problems-1, " open"))
	if after := b.page.MustEval(place).Str(); after != before {
		t.Errorf("the focus and the unfolded record have moved from %s to %s", before, after)
	}
}
