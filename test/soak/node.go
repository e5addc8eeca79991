package main

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"time"

	"writ/test/chaos"
)

// node is a node with default flags, in a container if there is a memory limit.
type node struct {
	options
	root    string   // holds the data directory and the log
	env     []string // added to the node's environment
	flags   []string
	id      string
	cluster []*node // all of its nodes
	// auditWait, if set, shortens the time for which an audit waits for events in flight.
	auditWait time.Duration
	// started, if set, is called with each new process.
	started func(pid int) error
	// seat, if set, is the node's network namespace.
	seat *chaos.Seat
	lan  *chaos.LAN // closed after the experiment, if set

	cmd    *exec.Cmd
	exited chan struct{}
	pid    int // of the node itself, as the host sees it
}

// withNode runs an experiment on a new data directory, and cleans up after it.
func withNode(ctx context.Context, o options, experiment func(*node) ([]result, error)) (_ []result, err error) {
	n := &node{options: o, id: "n1"}
	n.cluster = []*node{n}
	if n.writ, err = filepath.Abs(o.writ); err != nil {
		return nil, err
	}
	if _, err := exec.LookPath(n.writ); err != nil { // Docker would create a directory of that name
		return nil, fmt.Errorf("%w: run \"make soak\", or name the binary with -writ or -release", err)
	}
	if n.root, err = os.MkdirTemp(o.dir, "writ-soak-"); err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(n.root)) }()
	if n.contained() { // an empty image: the binary is mounted, so nothing is built or pulled
		const emptyTar = 1024
		if _, err := docker(ctx, bytes.NewReader(make([]byte, emptyTar)), "import", "-", n.name()); err != nil {
			return nil, fmt.Errorf("%w (-memory-mb 0 runs without Docker)", err)
		}
		defer func() {
			_, rmErr := docker(context.WithoutCancel(ctx), nil, "image", "rm", n.name())
			err = errors.Join(err, rmErr)
		}()
	}
	results, err := experiment(n)
	if err != nil {
		said, _ := os.ReadFile(n.logPath())
		err = fmt.Errorf("%w\n%s", errors.Join(err, n.alive()), said[max(0, len(said)-3000):])
	}
	n.stop(ctx, syscall.SIGKILL)
	if n.lan != nil {
		err = errors.Join(err, n.lan.Close())
	}
	return results, err
}

func docker(ctx context.Context, in io.Reader, args ...string) (string, error) {
	cmd := exec.CommandContext(ctx, "docker", args...)
	cmd.Stdin = in
	out, err := cmd.CombinedOutput()
	if err != nil {
		return "", fmt.Errorf("docker %s: %w: %s", args[0], err, out)
	}
	return strings.TrimSpace(string(out)), nil
}

func (n *node) contained() bool { return n.memoryMB > 0 }
func (n *node) name() string    { return filepath.Base(n.root) }
func (n *node) dataDir() string { return filepath.Join(n.root, "data") }
func (n *node) logPath() string { return filepath.Join(n.root, "log") }

// Offsets of the node's ports.
const (
	grpcPort = iota
	httpPort
	gossipPort
	raftPort
	nodePorts
)

func (n *node) address(port int) string {
	host := "127.0.0.1"
	if n.seat != nil {
		host = n.seat.IP
	}
	return host + ":" + strconv.Itoa(n.port+port)
}

func addresses(nodes []*node, port int) string {
	return list(nodes, func(n *node) string { return n.address(port) })
}

func list(nodes []*node, of func(*node) string) string {
	var all []string
	for _, n := range nodes {
		all = append(all, of(n))
	}
	return strings.Join(all, ",")
}

// start returns when the node is ready, and says how long that took.
func (n *node) start(ctx context.Context) (time.Duration, error) {
	// If another node had the port, it would answer in place of this one, and would get the load.
	free, err := net.Listen("tcp", fmt.Sprint("127.0.0.1:", n.port+httpPort))
	if err != nil {
		return 0, fmt.Errorf("%w: choose other ports with -port", err)
	}
	_ = free.Close()
	args := append([]string{
		n.writ, "serve", "--cluster", "soak", "--id", n.id, "--initial-nodes", list(n.cluster, func(n *node) string { return n.id }), "--dir", n.dataDir(),
		"--grpc", n.address(grpcPort), "--http", n.address(httpPort), "--gossip", n.address(gossipPort), "--raft", n.address(raftPort),
	}, n.flags...)
	if n.seat != nil {
		args = append(n.seat.Enter(), args...)
	}
	if n.contained() {
		limit := strconv.Itoa(n.memoryMB) + "m"
		run := []string{
			"docker", "run", "--name", n.name(), "--memory", limit, "--memory-swap", limit, "--network", "host",
			"--user", fmt.Sprint(os.Getuid(), ":", os.Getgid()), "-v", n.root + ":" + n.root, "-v", n.writ + ":" + n.writ + ":ro",
		}
		for _, variable := range n.env {
			run = append(run, "--env", variable)
		}
		args = append(append(run, n.name()), args...)
	}
	output, err := os.OpenFile(n.logPath(), os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	if err != nil {
		return 0, err
	}
	defer func() { _ = output.Close() }()
	cmd, exited, began := exec.CommandContext(context.WithoutCancel(ctx), args[0], args[1:]...), make(chan struct{}), time.Now()
	cmd.Stdout, cmd.Stderr, cmd.Env = output, output, append(os.Environ(), n.env...)
	if err := cmd.Start(); err != nil {
		return 0, err
	}
	n.cmd, n.exited, n.pid = cmd, exited, cmd.Process.Pid
	go func() { // ends with the process, which stop waits for
		_ = cmd.Wait()
		close(exited)
	}()
	if n.started != nil {
		if err := n.started(n.pid); err != nil {
			return 0, err
		}
	}
	if err := n.await(ctx, 50*time.Millisecond, func() bool { _, err := n.get(ctx, "/readyz"); return err == nil }); err != nil {
		return 0, fmt.Errorf("wait until the node is ready: %w", err)
	}
	took := time.Since(began)
	if n.contained() {
		pid, err := docker(ctx, nil, "container", "inspect", "--format", "{{.State.Pid}}", n.name())
		if err != nil {
			return 0, err
		}
		n.pid, _ = strconv.Atoi(pid)
	}
	return took, nil
}

// await polls a condition for as long as the node lives, ten minutes at most.
func (n *node) await(ctx context.Context, every time.Duration, done func() bool) error {
	ctx, cancel := context.WithTimeout(ctx, 10*time.Minute)
	defer cancel()
	for !done() {
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-n.exited:
			return n.alive()
		case <-time.After(every):
		}
	}
	return nil
}

// alive is an error if the node has exited by itself.
func (n *node) alive() error {
	select {
	case <-n.exited:
		return fmt.Errorf("the node has exited: %v (status 137 is a kill for lack of memory)", n.cmd.ProcessState)
	default:
		return nil
	}
}

// stop sends a signal and waits for the node to exit. The node may have exited already.
func (n *node) stop(ctx context.Context, signal syscall.Signal) {
	if n.cmd == nil {
		return
	}
	if ctx := context.WithoutCancel(ctx); n.contained() {
		_, _ = docker(ctx, nil, "kill", "--signal", strconv.Itoa(int(signal)), n.name())
		<-n.exited
		_, _ = docker(ctx, nil, "rm", "--force", n.name())
	} else {
		_ = n.cmd.Process.Signal(signal)
		<-n.exited
	}
	n.cmd, n.exited = nil, nil
}

// audit fails unless "writ audit" finds the node's data consistent.
func (n *node) audit(ctx context.Context) error {
	_, err := n.command(ctx, "audit", "--addr", n.address(grpcPort), "--wait", cmp.Or(n.auditWait, 2*time.Minute).String())
	return err
}

func (n *node) get(ctx context.Context, path string) (string, error) {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+n.address(httpPort)+path, nil)
	if err != nil {
		return "", err
	}
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		return "", err
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	if err == nil && resp.StatusCode != http.StatusOK {
		err = fmt.Errorf("GET %s: %s", path, resp.Status)
	}
	return string(body), err
}

// metrics sums each of the node's metrics over its labels.
func (n *node) metrics(ctx context.Context) (map[string]float64, error) {
	text, err := n.get(ctx, "/metrics")
	sums := map[string]float64{}
	for line := range strings.Lines(text) {
		if end := strings.IndexAny(line, "{ "); end > 0 && line[0] != '#' {
			value, _ := strconv.ParseFloat(strings.TrimSpace(line[strings.LastIndexByte(line, ' '):]), 64)
			sums[line[:end]] += value
		}
	}
	return sums, err
}

// proc reads a number from one of the node's files in /proc.
func (n *node) proc(file, field string) (float64, error) {
	text, err := os.ReadFile(fmt.Sprintf("/proc/%d/%s", n.pid, file))
	if err != nil {
		return 0, err
	}
	var value float64
	_, rest, _ := strings.Cut(string(text), "\n"+field+":")
	_, err = fmt.Sscan(rest, &value)
	return value, err
}

// diskBytes is the space that the data directory takes.
func (n *node) diskBytes() (sum float64) {
	_ = filepath.WalkDir(n.dataDir(), func(path string, _ fs.DirEntry, _ error) error {
		var stat syscall.Stat_t
		if syscall.Stat(path, &stat) == nil { // files of the log come and go
			sum += float64(stat.Blocks) * 512
		}
		return nil
	})
	return sum
}
