package sdk

import (
	"errors"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"writ/actors/account"
	"writ/base/credential"
	"writ/base/syncutil"
	"writ/test/helpers/secured"
)

// A proxy loses the first answer for each key that names a token, and puts that token into the client's file.
func TestRetriesStayInTheirTenant(t *testing.T) {
	if testing.Short() {
		t.Skip("SKIP: slow, and needs Python and Node.js")
	}
	t.Parallel()
	dir := install(t)
	tokens := map[string]secured.Entry{"the-token-of-shop-a": {Tenant: "süd"}, "the-token-of-shop-a2": {Tenant: "süd"}, "the-token-of-shop-b": {Tenant: "nord"}}
	credentials := secured.New(t, secured.Options{Tokens: tokens})
	credentials.Expect("reason=DENIED")
	node, err := url.Parse(credentials.URL(credentials.Start(t, 1, account.Kinds).Addresses("n1").HTTP))
	if err != nil {
		t.Fatal(err)
	}
	for script, program := range map[string]string{"tenant.py": filepath.Join(dir, "python"), "tenant.mjs": "node"} {
		t.Run(script, func(t *testing.T) {
			t.Parallel()
			file := filepath.Join(t.TempDir(), "token")
			var lost sync.Map
			proxy := httputil.NewSingleHostReverseProxy(node)
			proxy.Transport = credentials.Transport()
			proxy.ErrorHandler = func(w http.ResponseWriter, _ *http.Request, _ error) { w.WriteHeader(http.StatusBadGateway) }
			proxy.ModifyResponse = func(res *http.Response) error {
				key := strings.Trim(res.Request.Header.Get("Idempotency-Key"), `"`)
				if _, again := lost.LoadOrStore(key, true); again || tokens[key].Tenant == "" {
					return nil
				}
				err := os.WriteFile(file, []byte(key), 0o600)
				syncutil.Sleep(t.Context(), credential.TokenInterval) // the client reads its file no sooner
				return errors.Join(err, errors.New("lost"))
			}
			server := httptest.NewServer(proxy)
			defer server.Close()
			if err := os.WriteFile(file, []byte("the-token-of-shop-a"), 0o600); err != nil {
				t.Fatal(err)
			}
			run := exec.CommandContext(t.Context(), program, filepath.Join(dir, script), file, script, "first", "the-token-of-shop-a2", "the-token-of-shop-b", "next")
			run.Env = append(os.Environ(), "WRIT_URL="+server.URL, "no_proxy=*")
			const want = "first executed 1\nthe-token-of-shop-a2 replayed 2\nthe-token-of-shop-b unknown in süd\nnext executed 1\n"
			if got, err := run.CombinedOutput(); err != nil || string(got) != want {
				t.Errorf("got %v with:\n%s\nwant:\n%s", err, got, want)
			}
		})
	}
}
