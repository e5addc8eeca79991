package console

import (
	"fmt"
	"net/http"
	"os"
	"strings"
	"testing"
)

// A developer finds the line at which a handler has failed, starting from the overview.
func TestFailures(t *testing.T) {
	t.Parallel()
	n := start(t, 1, "--tokens", tokenFile(t))[0]
	before, _, _ := strings.Cut(string(must(os.ReadFile("../helpers/consolenode/main.go"))), "panic(")
	line := fmt.Sprint("consolenode/main.go:", strings.Count(before, "\n")+1)
	for range 2 {
		body := strings.NewReader(fmt.Sprintf(`{"amount_minor": 666, "reference": %q}`, markup))
		request := must(http.NewRequestWithContext(t.Context(), http.MethodPost, "http://"+n.HTTP+"/v1/diary/ann/Deposit", body))
		request.Header = http.Header{"Authorization": {"Bearer operator-token"}, "Idempotency-Key": {"k"}, "Content-Type": {"application/json"}}
		response := must(http.DefaultClient.Do(request))
		_ = response.Body.Close()
		if response.StatusCode != http.StatusInternalServerError {
			t.Fatal(response.Status)
		}
	}

	b := newTab(t, n)
	b.enter("Token", "viewer-token")
	b.look("overview-failures", "Handlers or sink functions of diary have failed")
	b.press("Show failures")
	b.look("failures", "The handler of Deposit", "2 failures", markup, line)
	b.press("diary/ann")
	b.look("explain-failures", "Recent failures", markup, line)
	b.press("Audit log")
	b.await(`() => [...document.querySelectorAll("main tr")].some((row) => /support[^]*Failures/.test(row.innerText))`, "the reading in the audit log")

	for _, token := range []string{"operate-token", "client-token"} {
		b.press("Sign out")
		b.enter("Token", token)
		b.see("Sign out")
		for _, view := range []string{"failures", "explain?tenant=default&entity=diary/ann"} {
			b.open(view)
			b.await(`() => !!document.querySelector("main [role=alert]")`, "a refusal of "+token)
			b.holds("nothing of the failure is shown", `!/onerror|main\.go/.test(document.body.textContent) && !document.querySelector("#menu").innerText.includes("Failures")`)
		}
	}
}
