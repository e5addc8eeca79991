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

	"writ/internal/tools/process"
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
	// cgroup, if set, limits the node's CPU time.
	cgroup *cpuGroup
	// seat, if set, is the node's network namespace.
	seat *chaos.Seat
	lan  *chaos.LAN // closed after the experiment, if set

	process *process.Process // nil after stop
	pid     int              // of the node itself, as the host sees it
}

// withNode runs an experiment on a new data directory, and cleans up after it.
func withNode(ctx context.Context, o options, experiment func(*node) ([]result, error)) (_ []result, err error) {
	n := &node{options: o, id: "n1"}
	n.cluster = []*node{n}
	if n.writ, err = filepath.Abs(o.writ); err != nil {
		return nil, err
	}
	if _, err := exec.LookPath(n.writ); err != nil { // Docker would create a directory of that name
		return nil, fmt.Errorf("%w: run \"make bench STAGES=soak\", or name the binary with -writ or -release", err)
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
		err = fmt.Errorf("%w\n%s", errors.Join(err, n.alive()), process.Tail(n.logPath(), 20))
	}
	n.stop(ctx, syscall.SIGKILL)
	if n.lan != nil {
		err = errors.Join(err, n.lan.Close())
	}
	return results, err
}

func docker(ctx context.Context, in io.Reader, args ...string) (string, error) {
	out, err := process.Run(ctx, process.Command{Args: append([]string{"docker"}, args...), Input: in})
	return strings.TrimSpace(out), err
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
	var all []string
	for _, n := range nodes {
		all = append(all, n.address(port))
	}
	return strings.Join(all, ",")
}

// wrapper returns the command that puts the node into its cgroup, namespace and container.
func (n *node) wrapper() (args []string) {
	if n.cgroup != nil {
		args = n.cgroup.enter()
	}
	if n.seat != nil {
		args = append(args, n.seat.Enter()...)
	}
	if !n.contained() {
		return args
	}
	limit := strconv.Itoa(n.memoryMB) + "m"
	args = append(args, "docker", "run", "--name", n.name(), "--memory", limit, "--memory-swap", limit, "--network", "host",
		"--user", fmt.Sprint(os.Getuid(), ":", os.Getgid()), "-v", n.root+":"+n.root, "-v", n.writ+":"+n.writ+":ro")
	for _, variable := range append(process.Throwaway(), n.env...) { // a container inherits nothing
		args = append(args, "--env", variable)
	}
	return append(args, n.name())
}

// start returns when the node is ready, and says how long that took.
func (n *node) start(ctx context.Context) (time.Duration, error) {
	// If another node had the port, it would answer in place of this one, and would get the load.
	free, err := net.Listen("tcp", fmt.Sprint("127.0.0.1:", n.port+httpPort))
	if err != nil {
		return 0, fmt.Errorf("%w: choose other ports with -port", err)
	}
	_ = free.Close()
	p := process.Node{Binary: n.writ, Flags: n.flags, Env: n.env, Log: n.logPath(), Wrapper: n.wrapper()}
	p.ID, p.Dir, p.Cluster = n.id, n.dataDir(), "soak"
	p.Addrs = process.Addrs{GRPC: n.address(grpcPort), HTTP: n.address(httpPort), Gossip: n.address(gossipPort), Raft: n.address(raftPort)}
	for _, member := range n.cluster {
		p.InitialNodes = append(p.InitialNodes, member.id)
	}
	began := time.Now()
	if err := p.Start(); err != nil {
		return 0, err
	}
	n.process, n.pid = p.Process, p.PID()
	if err := n.await(ctx, 50*time.Millisecond, func() bool { return p.Ready(ctx) == nil }); err != nil {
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
	return n.process.Await(ctx, every, func(context.Context) error {
		if !done() {
			return errors.New("the condition does not hold")
		}
		return nil
	})
}

// alive is an error if the node has exited by itself.
func (n *node) alive() error {
	if n.process == nil || n.process.Running() {
		return nil
	}
	return fmt.Errorf("the node has exited: %v (status 137 is a kill for lack of memory)", n.process.Wait())
}

// stop sends a signal and waits for the node to exit. The node may have exited already.
func (n *node) stop(ctx context.Context, signal syscall.Signal) {
	if n.process == nil {
		return
	}
	if ctx := context.WithoutCancel(ctx); n.contained() {
		_, _ = docker(ctx, nil, "kill", "--signal", strconv.Itoa(int(signal)), n.name())
		n.process.Wait()
		_, _ = docker(ctx, nil, "rm", "--force", n.name())
	} else {
		_ = n.process.Signal(signal)
		n.process.Wait()
	}
	n.process = nil
}

// audit fails unless "writ audit" finds the node's data consistent.
func (n *node) audit(ctx context.Context) error {
	_, err := n.command(ctx, "audit", "--addr", n.address(grpcPort), "--wait", cmp.Or(n.auditWait, 2*time.Minute).String())
	return err
}

func (n *node) get(ctx context.Context, path string) (string, error) {
	return process.Get(ctx, http.DefaultClient, "http://"+n.address(httpPort)+path)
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
