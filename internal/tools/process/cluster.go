package process

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"time"
)

// readyTimeout is reached only by a cluster that hangs.
const readyTimeout = 3 * time.Minute

// Cluster is a new cluster on loopback, in a temporary directory.
type Cluster struct {
	Nodes []*Node
	Dir   string

	ports   Ports
	clients []*Process
}

// StartCluster starts copies of a node, and waits until they are ready. It chooses their names, addresses and files.
func StartCluster(ctx context.Context, name string, size int, template Node) (*Cluster, error) {
	dir, err := os.MkdirTemp("", "writ-"+name+"-")
	if err != nil {
		return nil, err
	}
	c := &Cluster{Dir: dir}
	if err := c.start(ctx, name, size, template); err != nil {
		return nil, errors.Join(err, c.Close())
	}
	return c, nil
}

func (c *Cluster) start(ctx context.Context, name string, size int, template Node) error {
	addrs, err := c.ports.TakeAddrs(size * AddrsPerNode)
	if err != nil {
		return err
	}
	for _, config := range Layout(name, c.Dir, addrs) {
		n := template
		n.NodeConfig, n.Log = config, config.Dir+".log"
		if err := n.Start(); err != nil {
			return err
		}
		c.Nodes = append(c.Nodes, &n)
	}
	ctx, cancel := context.WithTimeout(ctx, readyTimeout)
	defer cancel()
	for _, n := range c.Nodes {
		if err := n.Await(ctx, 50*time.Millisecond, n.Ready); err != nil {
			return err
		}
	}
	return nil
}

// StartClient runs another process, such as a worker, until the cluster is closed. The name is that of its log.
func (c *Cluster) StartClient(name string, env []string, args ...string) (*Process, error) {
	p, err := Start(Command{Args: args, Env: env, Log: filepath.Join(c.Dir, name+".log")})
	if err == nil {
		c.clients = append(c.clients, p)
	}
	return p, err
}

// Processes returns the processes of the clients and the nodes.
func (c *Cluster) Processes() (all []*Process) {
	all = append(all, c.clients...)
	for _, n := range c.Nodes {
		all = append(all, n.Process)
	}
	return all
}

// Close kills all processes, and removes the directory. It reports each process that had exited without a signal.
func (c *Cluster) Close() (err error) {
	for _, p := range c.Processes() {
		p.Kill()
		if p.Wait().Exited() {
			err = errors.Join(err, p.Err())
		}
	}
	return errors.Join(err, os.RemoveAll(c.Dir), c.ports.Release())
}
