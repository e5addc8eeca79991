package node_test

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"regexp"
	"strings"
	"testing"
	"time"

	"writ/actors/account"
	"writ/cmd/node/node"
)

// The script of docs/guides/http.md works on an allowed page. Another page gets nothing executed,
// not even by a request for which a browser does not ask first.
func TestBrowser(t *testing.T) {
	t.Parallel()
	if os.Getenv("WRIT_LONG") == "" {
		t.Skip("only with WRIT_LONG=1")
	}
	if _, err := exec.LookPath("chromium"); err != nil {
		t.Skip("chromium is not installed")
	}
	manual, err := os.ReadFile("../../../docs/guides/http.md")
	noError(t, err)
	script := regexp.MustCompile("(?s)```js\n(.*?)```").FindSubmatch(manual)[1]
	told := make(chan string, 2)
	site := http.NewServeMux()
	allowed, other := httptest.NewServer(site), httptest.NewServer(site)
	defer allowed.Close()
	defer other.Close()
	addr := newCluster(t, 1, func(cfg *node.Config) {
		cfg.Web, cfg.Kinds = node.WebConfig{API: "on", Origins: []string{allowed.URL}}, append(account.Kinds(), tillKind(nil))
	}).nodes["n1"].Addresses().HTTP
	site.HandleFunc("POST /tell", func(_ http.ResponseWriter, r *http.Request) {
		text, _ := io.ReadAll(r.Body)
		told <- string(text)
	})
	site.HandleFunc("GET /{$}", func(w http.ResponseWriter, _ *http.Request) {
		fmt.Fprintf(w, `<!doctype html><script type="module">
			let body;
			try { %s; body = answer.executed + " " + answer.replayed } catch (e) { body = e.name }
			await fetch("http://%s/v1/till/1/Touch", {method: "POST", mode: "no-cors"}).catch(() => {});
			await fetch("/tell", {method: "POST", body});
			if (location.origin != %[3]q) location = %[3]q;
			</script>`, strings.ReplaceAll(string(script), "localhost:7401", addr), addr, allowed.URL)
	})

	ctx, cancel := context.WithTimeout(t.Context(), 3*time.Minute)
	defer cancel()
	// Without a sandbox, since tests may run as root. It can reach nothing but these servers.
	browser := exec.CommandContext(ctx, "chromium", "--headless", "--no-sandbox", "--disable-gpu", "--no-first-run", "--no-proxy-server",
		"--disable-background-networking", "--disable-component-update", "--disable-features=MediaRouter",
		"--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1", "--user-data-dir="+t.TempDir(), other.URL)
	browser.Cancel = func() error { return browser.Process.Signal(os.Interrupt) }
	browser.Stderr, browser.WaitDelay = t.Output(), 30*time.Second
	noError(t, browser.Start())
	defer func() { cancel(); _ = browser.Wait() }()
	for _, want := range []string{"TypeError", "yes false"} {
		select {
		case got := <-told:
			if got != want {
				t.Errorf("the page says %q, want %q", got, want)
			}
		case <-ctx.Done():
			t.Fatal("the page says nothing")
		}
	}
	expectWeb(t, addr, []webCall{{"GET /v1/till/1", "", "", 200, `"orders":"1"`}})
}
