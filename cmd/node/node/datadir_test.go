package node_test

import (
	"context"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"writ/actors/client"
	"writ/cmd/node/node"
	"writ/test/helpers/virtual"
)

// awaitFailure waits until the node says that it cannot go on.
func awaitFailure(t *testing.T, n *node.Node, want string) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second)
	defer cancel()
	select {
	case err := <-n.Failed():
		if !strings.Contains(err.Error(), want) {
			t.Errorf("it fails with %q, want %q", err, want)
		}
	case <-ctx.Done():
		t.Fatalf("it goes on: %+v", n.Readiness())
	}
}

// A directory that holds the identity and nothing else must not be served from as if
// the node had never acknowledged anything.
func TestIdentityWithoutItsDataIsRefused(t *testing.T) {
	virtual.Test(t, testIdentityWithoutItsDataIsRefused)
}

func testIdentityWithoutItsDataIsRefused(t *testing.T) {
	c := newCluster(t, 1, nil)
	c.stop()
	dir := filepath.Join(c.dir, "n1")
	entries, err := os.ReadDir(dir)
	noError(t, err)
	for _, e := range entries {
		if e.Name() == "node.json" {
			continue
		}
		noError(t, os.RemoveAll(filepath.Join(dir, e.Name())))
	}
	n, err := node.Start(t.Context(), c.config("n1"))
	noError(t, err)
	c.nodes["n1"] = n
	awaitFailure(t, n, "clear the whole data directory")
}

// A node whose directory is gone would acknowledge what no later start can find.
func TestNodeExitsWhenItsDirectoryIsDeleted(t *testing.T) {
	virtual.Test(t, testNodeExitsWhenItsDirectoryIsDeleted)
}

func testNodeExitsWhenItsDirectoryIsDeleted(t *testing.T) {
	c := newSecuredCluster(t, 3, nil)
	noError(t, os.Rename(filepath.Join(c.dir, "n2"), filepath.Join(c.dir, "away")))
	awaitFailure(t, c.nodes["n2"], "was deleted or moved")
	ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second)
	defer cancel()
	if err := c.nodes["n2"].Stop(ctx); err != nil {
		t.Errorf("stop: %v", err)
	}
	delete(c.nodes, "n2")
	select {
	case err := <-c.nodes["n1"].Failed():
		t.Errorf("n1 fails too: %v", err)
	default:
	}
	c.names = []string{"n1", "n3"}
	if _, err := c.client().Submit(t.Context(), "account", "a", "k", eur(1), client.SubmitOptions{}); err != nil {
		t.Errorf("without n2: %v", err)
	}
}
