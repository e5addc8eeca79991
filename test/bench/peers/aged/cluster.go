package aged

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"writ/test/bench/peers/volume"
)

// system is Writ or PostgreSQL on a cluster's hosts.
type system interface {
	// fill starts the servers, and stores the setup's data.
	fill(ctx context.Context) error
	// start starts the servers, and waits until they are ready.
	start(ctx context.Context) error
	// settle waits until the servers have finished what follows a start.
	settle(ctx context.Context) error
	// connect returns a new client.
	connect(ctx context.Context) (store, error)
	// inspect returns the work that the servers have deferred.
	inspect(ctx context.Context) (condition, error)
}

// condition is the state of a system's background work.
type condition struct {
	mergeBytes float64 // that are due, on the node with the most
	events     float64 // that wait for their delivery
	shards     int
}

// cluster is a setup on its hosts.
type cluster struct {
	options
	setup   setup
	scratch string
	hosts   []*host
	system  system
	serving bool
	// inherited is the number of orders that the volumes have before they are filled.
	inherited int
}

// newCluster mounts a volume for each node, and starts no server. Without limited, the page cache has no limit.
func (o options) newCluster(s setup, limited bool, mount func(node int, scratch string) (*volume.Volume, error)) (_ *cluster, err error) {
	c := &cluster{options: o, setup: s}
	if c.scratch, err = os.MkdirTemp(o.images, "run-"); err != nil {
		return nil, err
	}
	defer func() {
		if err != nil {
			err = errors.Join(err, c.close())
		}
	}()
	if err := os.Chmod(c.scratch, 0o755); err != nil { // PostgreSQL does not run as root
		return nil, err
	}
	for i := range s.nodes {
		h := &host{log: o.logOf(s)}
		c.hosts = append(c.hosts, h)
		if h.volume, err = mount(i, filepath.Join(c.scratch, fmt.Sprint("n", i+1))); err != nil {
			return nil, err
		}
		if limited {
			if h.memory, err = newMemoryGroup(fmt.Sprintf("writ-aged-%d-n%d", os.Getpid(), i+1), o.memoryMB); err != nil {
				return nil, err
			}
		}
	}
	if s.system == postgreSQL {
		c.system = postgres{c}
	} else {
		c.system = newWrit(c)
	}
	return c, nil
}

// cloneCluster mounts copies of a setup's images, under the limits that are measured.
func (o options) cloneCluster(ctx context.Context, s setup) (*cluster, error) {
	return o.newCluster(s, o.memoryMB > 0, func(node int, scratch string) (*volume.Volume, error) {
		return volume.Clone(ctx, imageOf(o.imageDir(s), node), scratch, o.limits, o.Emulator)
	})
}

// writ returns the cluster's system, which must not be PostgreSQL.
func (c *cluster) writ() *writ { return c.system.(*writ) }

// serve starts the servers unless they run, and waits until they have settled.
func (c *cluster) serve(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, c.patience)
	defer cancel()
	if !c.serving {
		if err := c.system.start(ctx); err != nil {
			return err
		}
		c.serving = true
	}
	return c.system.settle(ctx)
}

// exited returns an error if a server has exited, for example because it has exceeded its memory.
func (c *cluster) exited() (err error) {
	for _, h := range c.hosts {
		if h.server != nil {
			err = errors.Join(err, h.server.Err())
		}
	}
	return err
}

// work returns the mean of the volumes' counters.
func (c *cluster) work() (mean volume.Work, _ error) {
	for _, h := range c.hosts {
		w, err := h.volume.Work()
		if err != nil {
			return mean, err
		}
		mean = mean.Plus(1/float64(len(c.hosts)), w)
	}
	return mean, nil
}

// dataBytes returns the size of the largest data directory.
func (c *cluster) dataBytes() (most float64) {
	for _, h := range c.hosts {
		most = max(most, h.dataBytes())
	}
	return most
}

func (c *cluster) close() (err error) {
	for _, h := range c.hosts {
		err = errors.Join(err, h.close())
	}
	if err != nil {
		return err // a volume may still be mounted
	}
	return os.RemoveAll(c.scratch)
}
