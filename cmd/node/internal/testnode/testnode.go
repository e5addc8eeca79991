// Package testnode starts nodes in the process of a test. Most tests use it through nodetest. The
// node's own tests use it directly, because they also stop and replace nodes in unusual ways.
package testnode

import (
	"context"
	"log/slog"
	"os"
	"path/filepath"
	"testing"

	"writ/base/testutil"
	"writ/cmd/node/node"
)

// logShown is how many bytes of a node's log a failed test prints.
const logShown = 8 << 10

// Config returns the configuration of a node in a cluster with four shards. The node uses free loopback ports
// and a subdirectory of dir.
func Config(dir, cluster, name string, initial []string) node.Config {
	const anyPort = "127.0.0.1:0"
	return node.Config{
		ID: name, Dir: filepath.Join(dir, name), Cluster: cluster, InitialNodes: initial, Init: true, Shards: 4,
		GRPC: anyPort, HTTP: anyPort, Gossip: anyPort, Raft: anyPort,
		FreeMin: 1 << 20, // by default, each node would reserve a file of 64 MiB
	}
}

// Logger returns a logger for the named node that writes to a temporary file. If the test fails, the last
// part of that file is printed.
func Logger(tb testing.TB, name string) *slog.Logger {
	tb.Helper()
	file, err := os.Create(filepath.Join(tb.TempDir(), name+".log"))
	if err != nil {
		tb.Fatal(err)
	}
	tb.Cleanup(func() {
		_ = file.Close() // the log is only for diagnosis
		if text, err := os.ReadFile(file.Name()); err == nil && tb.Failed() {
			tb.Logf("the log of %s ends:\n%s", name, text[max(0, len(text)-logShown):])
		}
	})
	return slog.New(slog.NewTextHandler(file, nil)).With(slog.String("node", name))
}

// Start starts a node. The caller must stop it.
func Start(tb testing.TB, config node.Config) *node.Node {
	tb.Helper()
	n, err := node.Start(tb.Context(), config)
	if err != nil {
		tb.Fatalf("start node %s: %v", config.ID, err)
	}
	return n
}

// AwaitReady waits until a node serves.
func AwaitReady(tb testing.TB, n *node.Node) {
	tb.Helper()
	ctx, cancel := context.WithTimeout(tb.Context(), testutil.WaitTimeout)
	defer cancel()
	if err := n.AwaitReady(ctx); err != nil {
		tb.Fatalf("node %s is not ready: %v: %+v", n.Readiness().Node, err, n.Readiness())
	}
}
