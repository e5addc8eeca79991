package evolution

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os/exec"
	"strings"
	"testing"

	"writ/base/testutil"
)

// TestSinkSendsAnotherAppsNewField passes a reply on to a sink while the two apps' copies of it change.
func TestSinkSendsAnotherAppsNewField(t *testing.T) {
	if _, err := exec.LookPath("python3"); err != nil || testing.Short() {
		t.Skip("it starts python3")
	}
	c, bodies := startCluster(t), make(chan string, 100)
	archive := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		if body, err := io.ReadAll(r.Body); err == nil {
			bodies <- string(body)
		}
	}))
	t.Cleanup(archive.Close)
	release := func(version ...string) {
		t.Helper()
		worker := append([]string{"env", "PYTHONDONTWRITEBYTECODE=1", "PYTHONPATH=../../sdk/python", "python3", "testdata/receipts.py"}, version...)
		c.start(worker)
		c.expect(0)(c.deploy("--wait 60s", worker))
	}
	arrives := func(path, fields, want string) {
		t.Helper()
		c.expect(http.StatusOK)(c.call(path, fields))
		got := testutil.WaitFor(t, func(ctx context.Context) (string, error) {
			select {
			case body := <-bodies:
				return body, nil
			case <-ctx.Done():
				return "", fmt.Errorf("the archive has no call of %s", path)
			}
		})
		if got != want {
			t.Errorf("%s: the archive got %s, want %s", path, got, want)
		}
	}
	release("billing", "fee")
	release("store")
	c.expect(0)(c.writ("sinks set --yes", "-f", write(t, t.TempDir(), "sinks.json", `{"archive": {"http": {"url": "`+archive.URL+`"}}}`)))

	const receipt = `{"cents":"5","fee":"30"}`
	arrives("basket/a/Pay", `{"cents": 5}`, receipt)
	arrives("basket/a/Send", `{}`, `{"all":[{"cents":"0"},`+receipt+`],"by_name":{"<a>":`+receipt+`},"last":`+receipt+`}`)

	c.expect(http.StatusOK)(c.call("basket/undeclared/Pay", `{"cents": -1}`))
	testutil.WaitFor(t, func(context.Context) (string, error) {
		if _, lanes := c.writ("lanes list"); !strings.Contains(lanes, "does not know event billing.v1.Receipt") {
			return "", fmt.Errorf("a field that no app declares does not stop its lane: %s", lanes)
		}
		return "", nil
	})

	release("store", "fee")
	release("store")
	arrives("basket/removed/Pay", `{"cents": 6}`, `{"cents":"6"}`)
}
