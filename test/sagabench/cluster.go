package main

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"log"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"writ/actors/client"
	"writ/cmd/node/cli"
)

// addresses are those of one node.
type addresses struct{ grpc, http, gossip string }

// cluster consists of the nodes, their worker, the vendor behind their sinks, and the callers.
type cluster struct {
	size, callers int
	latencies     []time.Duration // of the latest orders
	dir           string
	nodes         []addresses
	pids          []int
	client        *client.Client
	calls         atomic.Int64
	cleanups      []func()
}

func (n *cluster) close() {
	for _, cleanup := range slices.Backward(n.cleanups) {
		cleanup()
	}
}

// retry calls try until it succeeds, for up to two minutes.
func retry(try func() error) error {
	for began := time.Now(); ; <-time.After(250 * time.Millisecond) {
		if err := try(); err == nil || time.Since(began) > 2*time.Minute {
			return err
		}
	}
}

func (n *cluster) spawn(ctx context.Context, role string, args ...string) error {
	child := exec.CommandContext(ctx, "/proc/self/exe", args...)
	child.Env = append(os.Environ(), roleVariable+"="+role, "WRIT_URL=http://"+n.nodes[0].http)
	var output strings.Builder
	child.Stderr = &output
	if err := child.Start(); err != nil {
		return err
	}
	n.pids = append(n.pids, child.Process.Pid)
	n.cleanups = append(n.cleanups, func() {
		_, _ = child.Process.Kill(), child.Wait()
		if child.ProcessState.Exited() {
			log.Printf("the %s process has exited:\n%s", role, &output)
		}
	})
	return nil
}

func (n *cluster) start(ctx context.Context, withWorker bool, flags []string) (err error) {
	if n.dir, err = os.MkdirTemp("", "sagabench"); err != nil {
		return err
	}
	vendor := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Method == http.MethodPost {
			n.calls.Add(1)
		}
		_, _ = io.WriteString(w, `{"text": "receipt-0123456789"}`)
	}))
	n.cleanups = append(n.cleanups, vendor.Close, func() { _ = os.RemoveAll(n.dir) })
	if err := n.serve(ctx, map[bool]string{false: "compiled", true: "bare"}[withWorker], flags); err != nil {
		return err
	}
	if withWorker {
		manifest, err := app().Manifest()
		if err := cmp.Or(err, n.spawn(ctx, "worker"), n.withFile(ctx, manifest, "deploy", "--file")); err != nil {
			return err
		}
	}
	sink := fmt.Sprintf(`{"concurrency": %d, "http": {"url": %q, "key_window": "24h"}}`, 128*n.size, vendor.URL)
	if err := n.withFile(ctx, fmt.Appendf(nil, `{"payments": %s, "carrier": %[1]s}`, sink), "sinks", "set", "-f"); err != nil {
		return err
	}
	var config client.Config
	for _, node := range n.nodes {
		config.Addresses = append(config.Addresses, node.grpc)
	}
	if n.client, err = client.New(config); err == nil {
		n.cleanups = append(n.cleanups, func() { _ = n.client.Close() })
	}
	return err
}

func (n *cluster) serve(ctx context.Context, role string, flags []string) error {
	var ids []string
	n.nodes = make([]addresses, n.size)
	for i := range n.nodes {
		ids = append(ids, fmt.Sprint("n", i+1))
		for _, address := range []*string{&n.nodes[i].grpc, &n.nodes[i].http, &n.nodes[i].gossip} {
			free, err := net.Listen("tcp", "127.0.0.1:0")
			if err != nil {
				return err
			}
			*address, _ = free.Addr().String(), free.Close()
		}
	}
	for i, node := range n.nodes {
		err := n.spawn(ctx, role, append([]string{
			"serve", "--id", ids[i], "--cluster", "sagabench", "--initial-nodes", strings.Join(ids, ","), "--join", n.nodes[0].gossip,
			"--dir", filepath.Join(n.dir, ids[i]), "--retry-horizon", "10s",
			"--grpc", node.grpc, "--http", node.http, "--http-api", "on", "--gossip", node.gossip, "--raft", "127.0.0.1:0",
		}, flags...)...)
		if err != nil {
			return err
		}
	}
	if n.size > 1 {
		<-time.After(8 * time.Second) // the leaders move to their preferred nodes
	}
	return retry(func() error {
		_, err := n.writ(ctx, "timers", "list")
		return err
	})
}

func (n *cluster) writ(ctx context.Context, args ...string) ([]byte, error) {
	var stdout, stderr strings.Builder
	if cli.Run(ctx, append(args, "--addr", n.nodes[0].grpc), &stdout, &stderr) != 0 {
		return nil, fmt.Errorf("writ %s: %s%s", strings.Join(args, " "), &stdout, &stderr)
	}
	return []byte(stdout.String()), nil
}

// withFile runs a subcommand whose last argument is a file with the given content.
func (n *cluster) withFile(ctx context.Context, content []byte, args ...string) error {
	file := filepath.Join(n.dir, "input.json")
	err := os.WriteFile(file, content, 0o600)
	if err == nil {
		_, err = n.writ(ctx, append(args, file)...)
	}
	return err
}

// cpu returns the CPU time of the nodes and their worker.
func (n *cluster) cpu() (total time.Duration) {
	for _, pid := range n.pids {
		stat, _ := os.ReadFile(fmt.Sprintf("/proc/%d/stat", pid)) // a child has this file until it is waited for
		for _, field := range strings.Fields(string(stat))[13:15] {
			ticks, _ := strconv.Atoi(field)
			total += time.Duration(ticks) * 10 * time.Millisecond
		}
	}
	return total
}

// memory returns the first node's peak resident memory, which includes mapped files, and its current anonymous memory.
func (n *cluster) memory() string {
	status, _ := os.ReadFile(fmt.Sprintf("/proc/%d/status", n.pids[0])) // as in cpu
	return strings.Join(strings.Fields(strings.Join(regexp.MustCompile(`(VmHWM|RssAnon):.*`).FindAllString(string(status), -1), ", ")), " ")
}
