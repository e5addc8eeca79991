package conformance

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"writ/actors/client"
	"writ/actors/entity"
	"writ/actors/worker"
	"writ/base/testutil"
	"writ/base/workerproto"
	"writ/cmd/node/node"
	"writ/cmd/node/nodetest"
	"writ/internal/tools/adminclient"
	"writ/test/helpers/certs"
	"writ/test/helpers/hashed"
	v1 "writ/test/proto/writ/conformance/v1"
)

func TestAWorkerNeedsATokenForItsKinds(t *testing.T) {
	if testing.Short() {
		t.Skip("starts a cluster")
	}
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	dir, authority := t.TempDir(), certs.NewAuthority()
	write := func(name, content string) string {
		must(os.WriteFile(filepath.Join(dir, name), []byte(content), 0o600))
		return filepath.Join(dir, name)
	}
	const others = `"admin": {"tenant": "shop", "admin": true}, "shop": "shop", "stranger": {"tenant": "x", "may": ["work"], "kinds": ["other"]}`
	own, trust := authority.Issue("writ-node", time.Hour), certs.Trusting(authority)
	cluster := nodetest.Start(t, 1, func() []entity.Definer { return nil }, func(c *node.Config) {
		c.TLS = node.TLSConfig{Cert: write("cert", own.Cert), Key: write("key", own.Key), CA: write("ca", authority.Cert)}
		c.GossipKey, c.Tokens = strings.Repeat("A", 32), write("tokens", string(hashed.Tokens(`{`+others+`, "boxes": {"tenant": "x", "may": ["work"], "kinds": ["box"]}}`)))
	})
	at := cluster.Addresses("n1")
	line, err := App().Manifest()
	must(err)
	deploy(t, adminclient.Config{Addresses: []string{at.GRPC}, Token: "admin", TLS: trust}, line)

	web := &http.Client{Transport: &http.Transport{TLSClientConfig: trust, DisableKeepAlives: true}}
	get := func(path, token string) (int, string) {
		req, err := http.NewRequestWithContext(t.Context(), http.MethodGet, "https://"+at.HTTP+path, nil)
		must(err)
		req.Header.Set("Authorization", "Bearer "+token)
		res, err := web.Do(req)
		must(err)
		defer res.Body.Close()
		body, err := io.ReadAll(res.Body)
		must(err)
		return res.StatusCode, string(body)
	}
	for token, want := range map[string]int{"wrong": http.StatusUnauthorized, "shop": http.StatusForbidden, "boxes": http.StatusBadRequest} {
		if status, body := get(workerproto.Path, token); status != want {
			t.Errorf("token %s without an upgrade: status %d, want %d: %s", token, status, want, body)
		}
	}

	var workers sync.WaitGroup
	defer workers.Wait()
	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	start := func(token string) {
		workers.Go(func() {
			if err := worker.Run(ctx, worker.Config{URLs: []string{"https://" + at.HTTP}, Token: token, TLS: trust}, App()); err != nil {
				t.Error(err)
			}
		})
	}
	awaitWorkers := func(n int) {
		testutil.WaitUntil(t, fmt.Sprint(n, " workers"), func() bool {
			_, metrics := get("/metrics", "admin")
			return strings.Contains(metrics, fmt.Sprintf("writ_workers{app=%q,current=\"true\"} %d\n", App().Name, n))
		})
	}
	shop := client.Config{Addresses: []string{at.GRPC}, Token: "shop", TLS: trust}
	c, err := client.New(shop)
	must(err)
	defer func() { _ = c.Close() }()

	start("stranger")
	awaitWorkers(1)
	call := func(ctx context.Context, c *client.Client) error {
		_, _, err := client.Call(ctx, c, add, "a", "key", &v1.Add{N: 1})
		return err
	}
	awaitNotYet(t, shop, "WORKER", call) // the only worker is for other kinds
	start("boxes")
	must(call(ctx, c))

	write("tokens", string(hashed.Tokens(`{`+others+`}`)))
	must(cluster.Node("n1").ReloadTokens())
	awaitWorkers(1)
}
