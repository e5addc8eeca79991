package client

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"writ/base/credential"
	"writ/base/rpc"
	writv1 "writ/proto/writ/v1"
)

// nodes holds the endpoints that calls go to. A host name that resolves to several nodes gets one endpoint
// for each, so that a failing node can be skipped.
type nodes struct {
	cfg     Config
	tokens  *credential.Token
	current atomic.Pointer[[]*endpoint]
	names   rpc.NameDialer
	first   func() <-chan struct{} // begins the first resolution, and returns when to stop waiting for it
	// routes holds the latest list of shard leaders that any node has sent. It is reset to nil when an
	// attempt at a call fails, because the list may be out of date.
	routes atomic.Pointer[writv1.Routes]
	fence  epochFence

	mu        sync.Mutex
	count     map[string]int // endpoints of each address
	resolved  time.Time      // when the names were last resolved
	resolving bool
	closed    bool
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
	n.first = sync.OnceValue(func() <-chan struct{} {
		waiting, stop := context.WithTimeout(context.Background(), connectWait)
		n.resolve(stop)
		return waiting.Done()
	})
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
		e, err := newEndpoint(address, n.names.Nth(n.count[address]), n.cfg, &n.fence)
		if err != nil {
			return fmt.Errorf("address %q: %w", address, err)
		}
		n.initStreams(e)
		all = append(all, e)
	}
	n.current.Store(&all)
	return nil
}

// begin lets the first calls wait briefly for the host names, so that they spread over all nodes.
func (n *nodes) begin(ctx context.Context) {
	resolved := n.first()
	select {
	case <-resolved: // without a lock
		return
	default:
	}
	select {
	case <-resolved:
	case <-ctx.Done():
	}
}

// resolve looks up the host names in the background, and then calls done. It runs again when a node fails, because nodes
// may have been added.
func (n *nodes) resolve(done func()) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.closed || n.resolving || !n.resolved.IsZero() && time.Since(n.resolved) < resolveInterval {
		done()
		return
	}
	n.resolving = true
	go func() {
		defer done()
		counts := n.names.Counts(context.Background(), n.cfg.Addresses)
		n.mu.Lock()
		defer n.mu.Unlock()
		n.resolving, n.resolved = false, time.Now()
		for i, address := range n.cfg.Addresses {
			if !n.closed {
				_ = n.grow(address, counts[i]) // it fails only for an invalid address, which open has refused
			}
		}
	}()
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
