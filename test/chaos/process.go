package chaos

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"writ/internal/tools/process"
)

// Ports reserves free ports against the other tests on this machine.
type Ports struct{ process.Ports }

// ProcessConfig describes a cluster of operating system processes.
type ProcessConfig struct {
	// Binary is the program, as `go build ./cmd/node` makes it.
	Binary string
	// Dir holds a directory of data and a log file per node.
	Dir string
	// Nodes form the cluster; default n1, n2, n3.
	Nodes []string
	// Cluster is the cluster's name; default "chaos".
	Cluster string
	// Args are added to every node's command line.
	Args []string
	// LAN is the network that the nodes have seats in; nil: they are all on loopback.
	LAN *LAN
	// Credentials secure the nodes. If they are nil, the nodes use neither TLS nor tokens.
	Credentials Credentials
}

// Process is a cluster of processes. It implements [Cluster].
type Process struct {
	config ProcessConfig
	ports  process.Ports

	mu    sync.Mutex
	nodes map[string]*child
	order []string
	small string // the node with a small disk
}

// child is one node; its fields are guarded by Process.mu.
type child struct {
	process.Node
	seat *Seat    // nil on loopback
	env  []string // see SetEnv
}

// NewProcess prepares the nodes' addresses and directories; nothing runs yet.
func NewProcess(config ProcessConfig) (*Process, error) {
	if len(config.Nodes) == 0 {
		config.Nodes = []string{"n1", "n2", "n3"}
	}
	if config.Cluster == "" {
		config.Cluster = "chaos"
	}
	p := &Process{config: config, nodes: map[string]*child{}}
	for _, name := range config.Nodes {
		if err := p.add(name); err != nil {
			return nil, errors.Join(err, p.ports.Release())
		}
	}
	for _, name := range config.Nodes {
		p.nodes[name].InitialNodes, p.nodes[name].Join = config.Nodes, p.gossip(config.Nodes)
	}
	return p, nil
}

// Prepare is [NewProcess] for the length of a test. If the test fails, it logs the end of each node's output.
func Prepare(tb testing.TB, config ProcessConfig) *Process {
	tb.Helper()
	p, err := NewProcess(config)
	if err != nil {
		tb.Fatal(err)
	}
	tb.Cleanup(func() { closeAfter(tb, p) })
	return p
}

func closeAfter(tb testing.TB, c Cluster) {
	tb.Helper()
	for _, node := range c.Nodes() {
		if tb.Failed() {
			tb.Logf("the last lines of %s:\n%s", node, c.Logs(node, 40))
		}
	}
	if err := c.Close(); err != nil {
		tb.Errorf("end of the cluster: %v", err)
	}
}

// Add prepares one more node, which knows the others by their gossip addresses
// only. Start it like the others.
func (p *Process) Add(name string, args ...string) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	seeds := p.gossip(p.order)
	if err := p.add(name); err != nil {
		return err
	}
	n := p.nodes[name]
	n.Join, n.Flags = seeds, slices.Concat(n.Flags, args)
	return nil
}

// Remove forgets a node that has ended; its directory and log stay.
func (p *Process) Remove(name string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	delete(p.nodes, name)
	p.order = slices.DeleteFunc(p.order, func(n string) bool { return n == name })
}

// SetArgs replaces the node's arguments other than its addresses.
func (p *Process) SetArgs(name string, args ...string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	n := p.nodes[name]
	n.InitialNodes, n.Join, n.Flags = nil, nil, args
}

// SetBinary gives a node another program, from its next start on.
func (p *Process) SetBinary(name, binary string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.nodes[name].Binary = cmp.Or(binary, p.config.Binary)
}

// SetEnv gives a node other variables than the test's own, from its next start on.
func (p *Process) SetEnv(name string, env ...string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.nodes[name].env = env
}

// SetDir gives a node another data directory.
func (p *Process) SetDir(name, dir string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.nodes[name].Dir = dir
}

func (p *Process) add(name string) error {
	if p.nodes[name] != nil {
		return fmt.Errorf("node %s exists", name)
	}
	n := &child{Binary: p.config.Binary, Flags: p.config.Args, Log: filepath.Join(p.config.Dir, name+".log")}
	n.ID, n.Dir, n.Cluster = name, filepath.Join(p.config.Dir, name), p.config.Cluster
	if err := p.place(n); err != nil {
		return err
	}
	p.nodes[name] = n
	p.order = append(p.order, name)
	return nil
}

// place gives a node its addresses, in a LAN with a seat.
func (p *Process) place(n *child) (err error) {
	if p.config.LAN == nil {
		addrs, err := p.ports.TakeAddrs(process.AddrsPerNode)
		if err == nil {
			n.Addrs = process.AddrsOf(addrs)
		}
		return err
	}
	if n.seat, err = p.config.LAN.Seat(); err != nil {
		return err
	}
	ip := n.seat.IP
	n.Wrapper, n.Addrs = n.seat.Enter(), process.Addrs{GRPC: ip + ":7400", HTTP: ip + ":7401", Gossip: ip + ":7402", Raft: ip + ":7403"}
	return nil
}

func (p *Process) gossip(names []string) []string {
	var addrs []string
	for _, name := range names {
		addrs = append(addrs, p.nodes[name].Gossip)
	}
	return addrs
}

func (p *Process) credentials() Credentials { return p.config.Credentials }

// Nodes implements [View].
func (p *Process) Nodes() []string {
	p.mu.Lock()
	defer p.mu.Unlock()
	return slices.Clone(p.order)
}

// Addrs implements [View].
func (p *Process) Addrs(node string) Addrs {
	p.mu.Lock()
	defer p.mu.Unlock()
	return Addrs(p.nodes[node].Addrs)
}

// SwapAddrs gives two nodes each other's addresses; both must be down.
func (p *Process) SwapAddrs(a, b string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	x, y := p.nodes[a], p.nodes[b]
	x.Addrs, y.Addrs = y.Addrs, x.Addrs
	x.seat, y.seat = y.seat, x.seat
	x.Wrapper, y.Wrapper = y.Wrapper, x.Wrapper
}

// Dir is a node's data directory.
func (p *Process) Dir(node string) string {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.nodes[node].Dir
}

// MakeSmall gives a node that does not run yet a disk of its own, in memory, of the
// size that mount understands.
func (p *Process) MakeSmall(node, size string) error {
	if err := mountDisk(p.Dir(node), size); err != nil {
		return err
	}
	p.small = node
	return nil
}

// SmallDisk implements [Disk].
func (p *Process) SmallDisk() string { return p.small }

// Fill implements [Disk].
func (p *Process) Fill(left uint64) error { return fillDisk(p.Dir(p.small), left) }

// Empty implements [Disk].
func (p *Process) Empty() error { return emptyDisk(p.Dir(p.small)) }

// Running implements [View].
func (p *Process) Running(node string) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.nodes[node].Running()
}

// Start implements [Lifecycle].
func (p *Process) Start(node string) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	n := p.nodes[node]
	if n == nil {
		return fmt.Errorf("start %s: no such node", node)
	}
	if n.Running() {
		return fmt.Errorf("start %s: it runs already", node)
	}
	n.Env = slices.Concat(credentialsOf(p).NodeEnv(), n.env)
	if err := n.Start(); err != nil {
		return fmt.Errorf("start %s: %w", node, err)
	}
	return nil
}

// latest returns a node's latest process, or nil if it has had none.
func (p *Process) latest(node string) *process.Process {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.nodes[node].Process
}

// signal sends a signal to a node and returns its process, or nil if it does not run.
func (p *Process) signal(node string, sig syscall.Signal) (*process.Process, error) {
	if latest := p.latest(node); latest.Running() {
		return latest, latest.Signal(sig)
	}
	return nil, nil
}

// Stop implements [Lifecycle].
func (p *Process) Stop(ctx context.Context, node string) (code int, took time.Duration, err error) {
	start := time.Now()
	if running, err := p.signal(node, syscall.SIGTERM); err != nil || running == nil {
		return 0, 0, err
	}
	code, err = p.Exit(ctx, node)
	return code, time.Since(start), err
}

// Exit waits until a node has ended by itself and returns its exit code.
func (p *Process) Exit(ctx context.Context, node string) (int, error) {
	latest := p.latest(node)
	select {
	case <-latest.Ended():
		return latest.Wait().ExitCode(), nil
	case <-ctx.Done():
		return 0, fmt.Errorf("exit of %s: it still runs: %w", node, ctx.Err())
	}
}

// Kill implements [Lifecycle].
func (p *Process) Kill(node string) error {
	p.latest(node).Kill()
	return nil
}

// stopWait bounds how long a process may take to obey SIGSTOP.
const stopWait = 10 * time.Second

// Pause implements [Faults].
func (p *Process) Pause(node string) error {
	running, err := p.signal(node, stopSignal)
	if err != nil || running == nil {
		return err
	}
	// The signal is only on its way: a thread on another processor may still answer.
	ctx, cancel := context.WithTimeout(context.Background(), stopWait)
	defer cancel()
	return p.AwaitFrozen(ctx, node)
}

// Resume implements [Faults].
func (p *Process) Resume(node string) error {
	_, err := p.signal(node, continueSignal)
	return err
}

// AwaitFrozen waits until a node that freezes itself has done so. It says so a moment
// earlier, and a Resume in that moment would be lost.
func (p *Process) AwaitFrozen(ctx context.Context, node string) error {
	latest := p.latest(node)
	path := fmt.Sprintf("/proc/%d/stat", latest.PID())
	err := latest.Await(ctx, time.Millisecond, func(context.Context) error {
		if stat, err := os.ReadFile(path); err == nil && !strings.Contains(string(stat), ") T ") {
			return fmt.Errorf("%s is not frozen", node)
		}
		return nil // without /proc nobody can tell
	})
	if !latest.Running() {
		return nil // it cannot answer either
	}
	return err
}

// Wipe implements [Faults].
func (p *Process) Wipe(node string) error {
	if p.Running(node) {
		return fmt.Errorf("wipe %s: it runs", node)
	}
	return os.RemoveAll(p.Dir(node))
}

// Logs implements [View].
func (p *Process) Logs(node string, lines int) string {
	p.mu.Lock()
	path := p.nodes[node].Log
	p.mu.Unlock()
	return process.Tail(path, lines)
}

// Since returns what a node has logged since its last start.
func (p *Process) Since(node string) string {
	text := "\n" + p.Logs(node, 10_000)
	if at := strings.LastIndex(text, "\n--- start"); at >= 0 {
		return text[at+1:]
	}
	return text
}

// Close implements [Cluster]: it kills what still runs.
func (p *Process) Close() error {
	var errs []error
	for _, node := range p.Nodes() {
		errs = append(errs, p.Kill(node))
	}
	if p.small != "" {
		errs = append(errs, unmountDisk(p.Dir(p.small)))
	}
	return errors.Join(append(errs, p.ports.Release())...)
}

var (
	_ Cluster = (*Process)(nil)
	_ Disk    = (*Process)(nil)
)
