package console

import (
	"fmt"
	"net/http"
	"net/url"
	"strings"
	"testing"

	"github.com/go-rod/rod/lib/input"
)

func (b *tab) find(text string) {
	b.t.Helper()
	b.open("runbook")
	b.see("Sign out")
	b.page.Keyboard.MustType(input.Slash)
	b.page.MustInsertText(text).Keyboard.MustType(input.Enter)
}

func TestFindAnyID(t *testing.T) {
	t.Parallel()
	n := start(t, 1, "--tokens", tokenFile(t))[0]
	for _, id := range []string{"eu/42", "diary/77", "inv#12", "inv", "a  b", "a b", "a b "} {
		for _, token := range []string{"operator-token", "client-token"} { // "writ submit" refuses a space at an end
			address := fmt.Sprintf("http://%s/v1/account/%s/Deposit", n.HTTP, url.PathEscape(id))
			request := must(http.NewRequestWithContext(t.Context(), http.MethodPost, address, strings.NewReader(`{"amount_minor": 1, "currency": "EUR"}`)))
			request.Header = http.Header{"Authorization": {"Bearer " + token}, "Idempotency-Key": {"k"}, "Content-Type": {"application/json"}}
			response := must(http.DefaultClient.Do(request))
			_ = response.Body.Close()
			if response.StatusCode != http.StatusOK {
				t.Fatalf("%q: %s", id, response.Status)
			}
		}
	}

	b := newTab(t, n)
	for _, token := range []string{"client-token", "operator-token"} {
		b.enter("Token", token)
		b.see("Sign out")
		for text, want := range map[string][]string{
			"eu/42":          {"account/eu/42"},
			"eu/43":          {"No entity of tenant"},
			"diary/77":       {"account/diary/77", "As a kind and an ID"},
			"account/inv":    {"account/inv", "State at version"},
			"account/inv#12": {"account/inv#12", "State at version"},
			"a ":             {`account/a\u0020\u0020b`, `account/a b\u0020`},
		} {
			b.find(text)
			b.see(want...)
		}
		b.find("a b ")
		b.see(`account/a b\u0020`)
		b.holds("the id without the space is not listed", `document.querySelectorAll("tbody tr").length === 1`)
		if token == "operator-token" {
			b.find("account/inv#1")
			b.see("Causal trace")
		}
		b.press("Sign out")
	}
}
