package node_test

import (
	"context"
	"io"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"google.golang.org/grpc/metadata"

	"writ/cmd/node/node"
	nodev1 "writ/proto/writ/node/v1"
	"writ/test/helpers/hashed"
	"writ/test/helpers/virtual"
)

// The views are tested in a browser, in test/console. These are the routes.
func TestWhoGetsToTheConsole(t *testing.T) { virtual.Test(t, testWhoGetsToTheConsole) }

func testWhoGetsToTheConsole(t *testing.T) {
	tokens := filepath.Join(t.TempDir(), "tokens")
	noError(t, os.WriteFile(tokens, hashed.Tokens(`{"operator": {"tenant": "default", "admin": true}, "viewer": {"tenant": "default", "may": ["view"]}, "client": "default"}`), 0o600))
	open := newCluster(t, 1, func(cfg *node.Config) { cfg.Web.API = "127.0.0.1:0" }).nodes["n1"]
	c := newCluster(t, 1, func(cfg *node.Config) { cfg.Tokens, cfg.GossipKey = tokens, "MDEyMzQ1Njc4OWFiY2RlZg==" })
	conn, err := virtual.DialGRPC(c.nodes["n1"].Addresses().GRPC)
	noError(t, err)
	t.Cleanup(func() { _ = conn.Close() })
	guarded, admin := c.nodes["n1"].Addresses().HTTP, nodev1.NewAdminServiceClient(conn)
	resume := url.Values{"action": {"resume"}, "to": {"account"}, "revision": {"[All events to account resume. They were paused with this reason: a move]"}}
	api, _ := open.WebAddresses()
	for name, tt := range map[string]struct {
		addr, call, token, header string
		status                    int
		text                      string
	}{
		"the page":              {guarded, "GET ", "", "", 200, "main.js"},
		"no API on the port":    {open.Addresses().HTTP, "GET api/overview", "", "", 404, "--http-api"},
		"the API's own port":    {api, "GET api/overview", "", "", 200, `"name":"n1"`},
		"an unknown name":       {api, "GET api/overview", "", "Host: rebound.example", 403, "--http-hosts"},
		"not from the page":     {api, "GET api/overview", "", "Writ-Console: ", 403, "own page"},
		"a node without tokens": {api, "POST api/repair", "operator", "", 403, "read-only"},
		"no token":              {guarded, "GET api/caller", "", "", 401, "token"},
		"a client looks":        {guarded, "GET api/lanes", "client", "", 403, "detail"},
		"a viewer looks":        {guarded, "GET api/lanes", "viewer", "", 200, "lanes"},
		"another tenant":        {guarded, "GET api/entities?tenant=%C3%A4%25", "viewer", "", 200, "account"},
		"a foreign tenant":      {guarded, "GET api/entities?tenant=other", "client", "", 403, "tenant"},
		"a viewer orders":       {guarded, "POST api/repair", "viewer", "", 403, "lanes"},
		"an operator orders":    {guarded, "POST api/repair", "operator", "", 200, "done"},
		"another site orders":   {guarded, "POST api/repair", "operator", "Origin: http://other.example", 403, "origin"},
		"an order by a link":    {guarded, "GET api/repair", "operator", "", 404, ""},
	} {
		eventually(t, func(ctx context.Context) (*nodev1.PauseDestinationResponse, error) {
			ctx = metadata.AppendToOutgoingContext(ctx, "authorization", "Bearer operator")
			return admin.PauseDestination(ctx, &nodev1.PauseDestinationRequest{Destination: &nodev1.PausedDestination{Kind: "account", Reason: "a move"}})
		})
		method, path, _ := strings.Cut(tt.call, " ")
		req, err := http.NewRequestWithContext(t.Context(), method, "http://"+tt.addr+"/console/"+path, strings.NewReader(resume.Encode()))
		noError(t, err)
		req.Header.Set("Content-Type", "application/x-www-form-urlencoded")
		req.Header.Set("Writ-Console", "1")
		if tt.token != "" {
			req.Header.Set("Authorization", "Bearer "+tt.token)
		}
		if key, value, ok := strings.Cut(tt.header, ": "); ok {
			req.Header.Set(key, value)
		}
		req.Host = req.Header.Get("Host")
		res, err := http.DefaultClient.Do(req)
		noError(t, err)
		body, _ := io.ReadAll(res.Body)
		res.Body.Close()
		if res.StatusCode != tt.status || !strings.Contains(string(body), tt.text) {
			t.Errorf("%s: %s, %s", name, res.Status, body)
		}
	}
}
