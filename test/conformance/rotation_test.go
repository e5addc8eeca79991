package conformance

import (
	"cmp"
	"context"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"writ/actors/client"
	"writ/actors/entity"
	"writ/actors/worker"
	"writ/cmd/node/node"
	"writ/cmd/node/nodetest"
	"writ/internal/tools/adminclient"
	"writ/test/helpers/certs"
	v1 "writ/test/proto/writ/conformance/v1"
)

func TestWorkersAndClientsFollowANewCA(t *testing.T) {
	if testing.Short() {
		t.Skip("starts a cluster")
	}
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	dir := t.TempDir()
	files := node.TLSConfig{Cert: filepath.Join(dir, "cert"), Key: filepath.Join(dir, "key"), CA: filepath.Join(dir, "ca")}
	rotate := func() {
		authority := certs.NewAuthority()
		own := authority.Issue("writ-node", time.Hour)
		for path, content := range map[string]string{files.Cert: own.Cert, files.Key: own.Key, files.CA: authority.Cert} {
			must(os.WriteFile(path, []byte(content), 0o600))
		}
	}
	rotate()
	var at node.Addresses
	cluster := nodetest.Start(t, 1, func() []entity.Definer { return nil }, func(c *node.Config) {
		c.GRPC = cmp.Or(at.GRPC, c.GRPC)
		c.HTTP = cmp.Or(at.HTTP, c.HTTP)
		c.TLS = files
		c.Web.API = "on"
		c.GossipKey = strings.Repeat("A", 32)
	})
	at = cluster.Addresses("n1")
	getTLS, err := client.TLSFromFiles(files.CA, "", "")
	must(err)
	line, err := App().Manifest()
	must(err)
	deploy(t, adminclient.Config{Addresses: []string{at.GRPC}, GetTLS: getTLS}, line)

	var workers sync.WaitGroup
	defer workers.Wait()
	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	workers.Go(func() {
		if err := worker.Run(ctx, worker.Config{URLs: []string{"https://" + at.HTTP}, GetTLS: getTLS}, App()); err != nil {
			t.Error(err)
		}
	})
	c, err := client.New(client.Config{Addresses: []string{at.GRPC}, GetTLS: getTLS})
	must(err)
	defer func() { _ = c.Close() }()
	_, _, err = client.Call(ctx, c, add, "a", "before", &v1.Add{N: 1})
	must(err)

	cluster.Kill("n1")
	rotate()
	cluster.Restart("n1")
	_, _, err = client.Call(ctx, c, add, "a", "after", &v1.Add{N: 1})
	must(err)
}
