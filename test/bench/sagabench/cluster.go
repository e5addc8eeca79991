package main

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"log"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"writ/actors/client"
	"writ/cmd/node/cli"
	"writ/internal/tools/process"
)

// cluster consists of the nodes, their worker, the vendor behind their sinks, and the callers.
type cluster struct {
	*process.Cluster
	size, callers int
	latencies     []time.Duration // of the latest orders
	client        *client.Client
	calls         atomic.Int64
	cleanups      []func()
}

func (n *cluster) close() {
	for _, cleanup := range slices.Backward(n.cleanups) {
		cleanup()
	}
}

func (n *cluster) start(ctx context.Context, withWorker bool, flags []string) (err error) {
	const self = "/proc/self/exe"
	role := map[bool]string{false: "compiled", true: "bare"}[withWorker]
	if n.Cluster, err = process.StartCluster(ctx, "sagabench", n.size, process.Node{
		Binary: self, Env: []string{roleVariable + "=" + role}, Flags: append([]string{"--retry-horizon", "10s", "--http-api", "on"}, flags...),
	}); err != nil {
		return err
	}
	n.cleanups = append(n.cleanups, func() {
		if err := n.Close(); err != nil {
			log.Print(err)
		}
	})
	if n.size > 1 {
		<-time.After(8 * time.Second) // the leaders move to their preferred nodes
	}
	vendor := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Method == http.MethodPost {
			n.calls.Add(1)
		}
		_, _ = io.WriteString(w, `{"text": "receipt-0123456789"}`)
	}))
	n.cleanups = append(n.cleanups, vendor.Close)
	if withWorker {
		manifest, err := app().Manifest()
		_, startErr := n.StartClient("worker", []string{roleVariable + "=worker", "WRIT_URL=http://" + n.Nodes[0].HTTP}, self)
		if err := cmp.Or(err, startErr, n.withFile(ctx, manifest, "deploy", "--file")); err != nil {
			return err
		}
	}
	sink := fmt.Sprintf(`{"concurrency": %d, "http": {"url": %q, "key_window": "24h"}}`, 128*n.size, vendor.URL)
	if err := n.withFile(ctx, fmt.Appendf(nil, `{"payments": %s, "carrier": %[1]s}`, sink), "sinks", "set", "-f"); err != nil {
		return err
	}
	var config client.Config
	for _, node := range n.Nodes {
		config.Addresses = append(config.Addresses, node.GRPC)
	}
	if n.client, err = client.New(config); err == nil {
		n.cleanups = append(n.cleanups, func() { _ = n.client.Close() })
	}
	return err
}

func (n *cluster) writ(ctx context.Context, args ...string) ([]byte, error) {
	var stdout, stderr strings.Builder
	if cli.Run(ctx, append(args, "--addr", n.Nodes[0].GRPC), &stdout, &stderr) != 0 {
		return nil, fmt.Errorf("writ %s: %s%s", strings.Join(args, " "), &stdout, &stderr)
	}
	return []byte(stdout.String()), nil
}

// withFile runs a subcommand whose last argument is a file with the given content.
func (n *cluster) withFile(ctx context.Context, content []byte, args ...string) error {
	file := filepath.Join(n.Dir, "input.json")
	err := os.WriteFile(file, content, 0o600)
	if err == nil {
		_, err = n.writ(ctx, append(args, file)...)
	}
	return err
}

// cpu returns the CPU time of the nodes and their worker.
func (n *cluster) cpu() (total time.Duration) {
	for _, p := range n.Processes() {
		used, _ := process.CPUTime(p.PID()) // Close reports a process that has exited
		total += used
	}
	return total
}

// memory returns the first node's peak resident memory, which includes mapped files, and its current anonymous memory.
func (n *cluster) memory() string {
	peak, _ := process.Stat(n.Nodes[0].PID(), "status", "VmHWM") // as in cpu
	anonymous, _ := process.Stat(n.Nodes[0].PID(), "status", "RssAnon")
	return fmt.Sprintf("VmHWM: %.0f kB, RssAnon: %.0f kB", peak, anonymous)
}
