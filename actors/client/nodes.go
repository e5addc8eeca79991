package client

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"writ/internal/api/dial"
	writv1 "writ/proto/writ/v1"
)

// nodes are the endpoints that calls go to: one for an address, and for a host
// name that stands for several nodes one each, so that a failing node is
// skipped however it is named.
type nodes struct {
	cfg     Config
	current atomic.Pointer[[]*endpoint]
	first   sync.Once // before the first call names are resolved
	// routes are the latest that any node has told; nil after an attempt has failed.
	routes atomic.Pointer[writv1.Routes]
	fence  epochFence

	mu     sync.Mutex
	count  map[string]int // endpoints of each address
	looked time.Time      // when names were resolved last
	closed bool
}

// lookEvery is the least time between two looks at what names stand for.
const lookEvery = time.Second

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

// grow adds endpoints until an address has as many as it stands for. None is taken
// away: a place without a node of its own is served by another.
func (n *nodes) grow(address string, to int) error {
	all := append([]*endpoint(nil), n.all()...)
	for ; n.count[address] < to; n.count[address]++ {
		e, err := newEndpoint(address, n.count[address], n.cfg, &n.fence)
		if err != nil {
			return fmt.Errorf("address %q: %w", address, err)
		}
		e.stream = n.newSharedStream(e)
		all = append(all, e)
	}
	n.current.Store(&all)
	return nil
}

func (n *nodes) begin(ctx context.Context) { n.first.Do(func() { n.look(ctx) }) }

// look resolves the names, again when a node fails: there may be more nodes
// now.
func (n *nodes) look(ctx context.Context) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.closed || !n.looked.IsZero() && time.Since(n.looked) < lookEvery {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, dialTimeout)
	defer cancel()
	for _, address := range n.cfg.Addresses {
		// An endpoint that cannot be made fails for a reason that open has checked.
		_ = n.grow(address, dial.Count(ctx, address))
	}
	n.looked = time.Now()
}

func (n *nodes) close() error {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.closed = true
	var errs []error
	for _, e := range n.all() {
		errs = append(errs, e.conn.Close())
		e.stream.Close()
	}
	return errors.Join(errs...)
}
