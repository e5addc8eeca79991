package console

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"
)

// An operator who knows nothing finds the slow step and the declined cards.
func TestKinds(t *testing.T) {
	t.Parallel()
	n := startNamed(t, "shop", 1, "--tokens", tokenFile(t))[0]
	vendor := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch key := r.Header.Get("Idempotency-Key"); {
		case key == "charge/4" || key == "charge/9":
			http.Error(w, markup, http.StatusPaymentRequired)
			return
		case strings.HasPrefix(key, "ship/"):
			<-time.After(3 * time.Second)
		}
		_, _ = w.Write([]byte("{}"))
	}))
	t.Cleanup(vendor.Close)
	n.writ(t, "sinks", "set", "-f", file(t, fmt.Sprintf(`{"vendor": {"http": {"url": %q, "key_window": "24h"}}}`, vendor.URL)))
	for i := range 10 {
		n.writ(t, "submit", "--entity", fmt.Sprint("order/", i), "--key", "place", "--command", "Act", "--data", `{"to_id": "tea"}`)
	}
	for i := range 3 {
		n.writ(t, "submit", "--entity", fmt.Sprint("order/", i), "--key", "approve", "--command", "Touch", "--data", "{}")
	}

	b := newTab(t, n)
	b.enter("Token", "viewer-token")
	b.press("Kinds")
	b.await(`() => document.querySelector("main tbody tr [data-column=Step]")?.innerText === "ship"`, "the slowest step first")
	b.look("kinds", "Slowest steps", "REQUEST_DECLINED", "20%", "Sinks")
	b.press("order")
	b.press("5 minutes")
	b.await(`() => document.querySelectorAll(".plot .series0[d^=M]").length === 4`, "a line in each plot")
	b.look("kind", "Saga Act", "3 completed", "2 undone", "20% REQUEST_DECLINED", "Waits for a signal", "5 waiting", "Calls to sinks")
	b.holds("the steps are in order", `[...document.querySelectorAll(".flow [data-column=Step] strong")].map((e) => e.innerText).join() === "start,pay,review,ship,done"`)
	b.holds("the undos are counted", `document.querySelector(".flow [data-column=Undos]").innerText === "2"`)
	b.press("5 waiting")
	b.see("order/7", "Waits for a signal to step ship")

	for _, token := range []string{"operate-token", "client-token"} {
		b.press("Sign out")
		b.enter("Token", token)
		b.see("Sign out")
		b.open("kind?kind=order")
		b.await(`() => !!document.querySelector("main [role=alert]")`, "a refusal of "+token)
		b.holds("no figures are offered", `!document.querySelector(".plot, .flow") && !document.querySelector("#menu").innerText.includes("Kinds")`)
	}
}
