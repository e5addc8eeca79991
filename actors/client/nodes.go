package client

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"writ/internal/base/dial"
	writv1 "writ/proto/writ/v1"
)

// nodes holds the endpoints that calls go to. A host name that resolves to several nodes gets one endpoint
// for each, so that a failing node can be skipped.
type nodes struct {
	cfg     Config
	current atomic.Pointer[[]*endpoint]
	first   sync.Once // resolves the names before the first call
	// routes holds the latest list of shard leaders that any node has sent. It is reset to nil when an
	// attempt at a call fails, because the list may be out of date.
	routes atomic.Pointer[writv1.Routes]
	fence  epochFence

	mu       sync.Mutex
	count    map[string]int // endpoints of each address
	resolved time.Time      // when the names were last resolved
	closed   bool
}

// resolveInterval is the minimum time between two resolutions of the host names.
const resolveInterval = time.Second

func (n *nodes) all() []*endpoint {
	if all := n.current.Load(); all != nil {
		return *all
	}
	return nil
}

func (n *nodes) open(cfg Config) error {
	n.cfg, n.count = cfg, map[string]int{}
	n.mu.Lock()
	defer n.mu.Unlock()
	for _, address := range cfg.Addresses {
		if err := n.grow(address, n.count[address]+1); err != nil {
			return err
		}
	}
	return nil
}

// grow adds endpoints for address until it has the given number of them. Endpoints are never removed. If the
// address later resolves to fewer nodes, several endpoints connect to the same node.
func (n *nodes) grow(address string, to int) error {
	all := append([]*endpoint(nil), n.all()...)
	for ; n.count[address] < to; n.count[address]++ {
		e, err := newEndpoint(address, n.count[address], n.cfg, &n.fence)
		if err != nil {
			return fmt.Errorf("address %q: %w", address, err)
		}
		n.initStreams(e)
		all = append(all, e)
	}
	n.current.Store(&all)
	return nil
}

func (n *nodes) begin(ctx context.Context) { n.first.Do(func() { n.resolve(ctx) }) }

// resolve looks up the host names. It runs again when a node fails, because nodes may have been added.
func (n *nodes) resolve(ctx context.Context) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.closed || !n.resolved.IsZero() && time.Since(n.resolved) < resolveInterval {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, dialTimeout)
	defer cancel()
	for _, address := range n.cfg.Addresses {
		// Ignore the error. grow fails only for an invalid address, and open has already validated the
		// addresses.
		_ = n.grow(address, dial.Count(ctx, address))
	}
	n.resolved = time.Now()
}

func (n *nodes) close() error {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.closed = true
	var errs []error
	for _, e := range n.all() {
		errs = append(errs, e.conn.Close())
		e.commands.Close()
		e.reads.Close()
	}
	return errors.Join(errs...)
}
