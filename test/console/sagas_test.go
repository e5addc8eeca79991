package console

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"testing"
)

// startShop starts a node with the kinds of test/helpers/sagashop, and returns the function that sends it a command.
func startShop(t *testing.T) (n node, send func(to, key, command, data string)) {
	t.Helper()
	n = startNamed(t, "shop", 1, "--tokens", tokenFile(t))[0]
	vendor := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch r.Header.Get("Idempotency-Key") {
		case "charge/lost":
			http.Error(w, "upstream timed out", http.StatusGatewayTimeout)
		case "charge/locked":
			http.Error(w, "the account is locked", http.StatusLocked)
		case "charge/declined":
			http.Error(w, markup, http.StatusPaymentRequired)
		default:
			_ = json.NewEncoder(w).Encode(map[string]string{"text": "<b>receipt 7"})
		}
	}))
	t.Cleanup(vendor.Close)
	n.writ(t, "sinks", "set", "-f", file(t, fmt.Sprintf(`{"vendor": {"http": {"url": %q, "unknown": "park"}}}`, vendor.URL)))
	return n, func(to, key, command, data string) {
		n.writ(t, "submit", "--entity", to, "--key", key, "--command", command, "--data", data)
	}
}

func TestSagas(t *testing.T) {
	t.Parallel()
	n, send := startShop(t)
	for _, id := range []string{"ann", "bob", "lost", "declined", markup} {
		send("order/"+id, "place", "Act", `{"to_id": "tea"}`)
	}
	send("order/bob", "approve", "Touch", "{}")

	b := newTab(t, n)
	b.enter("Token", "operator-token")
	b.press("Show sagas")
	b.press("Show steps")
	b.look("saga-unknown", "order/lost", "The outcome of a call is unknown", "writ sinks settle vendor", "Open lane")
	b.open("sagas")
	b.look("sagas", "By step", "Waits for a signal to step ship", markup)
	b.open("explain?entity=order/bob&key=place")
	b.look("saga-explained", "completed", "Irreversible", "<b>receipt 7", "everything that it caused has been applied")
	b.open("entity?entity=order/declined")
	b.look("saga-entity", "undone", "REQUEST_DECLINED")

	send("stock/tea", "close", "Act", `{"what": "closed"}`)
	b.open("sagas?entity=order/ann")
	b.press("Show steps")
	b.look("saga-waiting", "Wait for a signal to step ship", "planned")
	b.press("Cancel the saga…")
	b.look("saga-cancel", "Nothing has been changed", "is waiting at step ship")
	b.press("Cancel the saga")
	b.look("saga-stuck", "An undo was rejected", "the warehouse takes no returns", "Skip the undo")
	send("stock/tea", "open", "Act", "{}")
	b.press("Retry…")
	b.press("Retry the saga")
	b.look("saga-undone", "undone", "Ended", "SAGA_CANCELLED")
}

func TestRetryOfASagaFromItsFailure(t *testing.T) {
	t.Parallel()
	n, send := startShop(t)
	send("order/ann", "place", "Act", `{"to_id": "tea", "what": "buggy"}`)
	send("order/ann", "approve", "Touch", "{}")
	n.awaitOutput(t, "step_failed", 1, "sagas", "list")

	b := newTab(t, n)
	b.enter("Token", "operator-token")
	b.press("Failures")
	b.see("a bug")
	b.press("order/ann")
	b.press("Retry…")
	b.see("Nothing has been changed")
	b.press("Retry the saga")
	b.see("A saga of tenant default")
	send("order/ann", "fix", "Renew", "{}")
	b.see("completed")
	b.holds("the old failure is gone", `!document.body.innerText.includes("a bug")`)
}
