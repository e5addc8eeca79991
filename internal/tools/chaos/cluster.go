package chaos

import (
	"context"
	"crypto/rand"
	"encoding/gob"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"time"

	"writ/base/syncutil"
	"writ/internal/tools/adminclient"
	"writ/internal/tools/process"
	nodev1 "writ/proto/writ/node/v1"
)

const (
	clusterSize = 3
	// readyWithin is how long the cluster may take to start, or to recover from a kill.
	readyWithin = 2 * time.Minute
	pollEvery   = 100 * time.Millisecond
	// linesShown is the number of lines that a failure quotes from a log.
	linesShown = 20
)

// member is a node or a worker.
type member struct {
	name    string
	command process.Command
	node    *process.NodeConfig // nil for a worker
}

// cluster owns the processes of the nodes and workers.
type cluster struct {
	nodes   []*member
	workers map[string]*member // by app
	// env tells a user's command where the cluster is.
	env    []string
	client *adminclient.Cluster
	admin  nodev1.AdminServiceClient
	ports  process.Ports
	// observe handles a node's message while the node waits. fail reports an exit that kill has not caused.
	observe func(from *member, m message) (killed bool)
	fail    func(error)

	watching sync.WaitGroup
	mu       sync.Mutex
	running  map[*member]*process.Process // nil after close
}

// newCluster chooses the addresses. It starts no process.
func newCluster(config Config, observe func(*member, message) bool, fail func(error)) (*cluster, error) {
	c := &cluster{workers: map[string]*member{}, running: map[*member]*process.Process{}, observe: observe, fail: fail}
	addrs, err := c.ports.TakeAddrs(clusterSize * process.AddrsPerNode)
	if err != nil {
		return nil, errors.Join(err, c.ports.Release())
	}
	name := "chaos-" + strings.ToLower(rand.Text()) // nodes of different names refuse each other
	var addresses, urls []string
	for _, n := range process.Layout(name, config.Dir, addrs) {
		addresses, urls = append(addresses, n.GRPC), append(urls, "http://"+n.HTTP)
		command := process.Command{Args: config.Node, Env: []string{nodeVariable + "=" + n.ID}, Log: n.Dir + ".log"}
		c.nodes = append(c.nodes, &member{name: "node " + n.ID, command: command, node: &n})
	}
	c.env = []string{
		"WRIT_ADDR=" + strings.Join(addresses, ","), "WRIT_URL=" + strings.Join(urls, ","),
		"WRIT_HTTP=" + c.nodes[0].node.HTTP, "WRIT_BINARY=" + config.Node[0], "WRIT_CHAOS_DIR=" + config.Dir,
	}
	for _, w := range config.Workers {
		command := process.Command{Args: w.Args, Env: c.env, Log: filepath.Join(config.Dir, "worker-"+w.App.Name+".log")}
		c.workers[w.App.Name] = &member{name: "the worker", command: command}
	}
	c.client = adminclient.NewCluster(adminclient.Config{Addresses: addresses})
	c.admin = c.client.Admin()
	return c, nil
}

func (c *cluster) start(m *member) (err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.running == nil {
		return context.Canceled
	}
	command := m.command
	if m.node != nil {
		if command.Files, err = c.connect(m); err != nil {
			return err
		}
		defer closeFiles(command.Files...)
	}
	p, err := process.Start(command)
	if err != nil {
		return fmt.Errorf("start %s: %w", m.name, err)
	}
	c.running[m] = p
	c.watching.Go(func() {
		state := p.Wait()
		c.mu.Lock()
		unexpected := c.running[m] == p
		c.mu.Unlock()
		if unexpected {
			c.fail(withOutput(fmt.Errorf("%s has exited by itself (%v)", m.name, state), command.Log))
		}
	})
	return nil
}

// connect returns a node's ends of its two pipes, and serves the other ends until those are closed.
func (c *cluster) connect(m *member) ([]*os.File, error) {
	nodeIn, out, errOut := os.Pipe()
	in, nodeOut, errIn := os.Pipe()
	if err := errors.Join(errOut, errIn); err != nil {
		closeFiles(nodeIn, out, in, nodeOut)
		return nil, err
	}
	c.watching.Go(func() {
		defer closeFiles(in, out)
		answers, messages := gob.NewEncoder(out), gob.NewDecoder(in)
		_ = answers.Encode(m.node) // a write fails only if the node has exited, which start reports
		for next := (message{}); messages.Decode(&next) == nil; next = (message{}) {
			if killed := c.observe(m, next); next.Counter == "" {
				_ = answers.Encode(killed)
			}
		}
	})
	return []*os.File{nodeIn, nodeOut}, nil
}

func closeFiles(files ...*os.File) {
	for _, f := range files {
		_ = f.Close()
	}
}

// withOutput adds the end of a log to an error.
func withOutput(err error, log string) error {
	if output := process.Output(log, linesShown); output != "" {
		return fmt.Errorf("%w; %s ends with:\n%s", err, filepath.Base(log), output)
	}
	return err
}

func (c *cluster) kill(m *member) {
	c.mu.Lock()
	p := c.running[m]
	delete(c.running, m)
	c.mu.Unlock()
	p.Kill()
}

// close kills all processes.
func (c *cluster) close() {
	c.mu.Lock()
	running := c.running
	c.running = nil
	c.mu.Unlock()
	for _, p := range running {
		p.Kill()
	}
	c.watching.Wait()
	c.client.Close()
	_ = c.ports.Release() // they are only lock files
}

func (c *cluster) nodesReady(ctx context.Context) error {
	for _, m := range c.nodes {
		if err := m.node.Ready(ctx); err != nil {
			return err
		}
	}
	return nil
}

func (c *cluster) workersReady(ctx context.Context) error {
	for app, worker := range c.workers {
		deployed, err := c.admin.ListApps(ctx, &nodev1.ListAppsRequest{})
		if err != nil {
			return adminclient.Readable(err)
		}
		for _, m := range c.nodes {
			if deployed.GetApps()[app].GetCurrentWorkers()[m.node.ID] == 0 {
				return withOutput(fmt.Errorf("the worker of %s has not connected to %s: it must take the nodes from WRIT_URL", app, m.name), worker.command.Log)
			}
		}
	}
	return nil
}

// await waits for each condition in turn. If that takes too long, it returns the condition's last error.
func await(ctx context.Context, conditions ...func(context.Context) error) error {
	deadline := time.Now().Add(readyWithin)
	for _, condition := range conditions {
		for err := condition(ctx); err != nil; err = condition(ctx) {
			if time.Now().After(deadline) || !syncutil.Sleep(ctx, pollEvery) {
				return fmt.Errorf("after %v, %w", readyWithin, err)
			}
		}
	}
	return nil
}
