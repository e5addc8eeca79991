package remote

import (
	"errors"
	"slices"
	"time"

	"writ/base/workerproto"
)

// A saga's node can call a function although another node leads the call's ledger. Only that node can wait for a late
// reply. So at the timeout, the saga's node passes the function on: it releases the call, and the ledger's node takes
// it over.

// reclaimInterval is how often a node restarts the time after which a worker stops a function that was passed on.
const reclaimInterval = workerproto.OrphanTime / 3

var errNotMovable = errors.New("its worker could not pass it on to another node")

// Direct describes a saga's direct attempt that is passed on at its timeout.
type Direct struct {
	// LedgerElsewhere is set if another node leads the call's ledger.
	LedgerElsewhere bool
	// WantedUntil is how long the function may wait for its takeover.
	WantedUntil time.Time
}

// wantedOrphan is a released function that must not be told that it is unwanted, for example while its lane is paused.
type wantedOrphan struct {
	lane       workerproto.Lane
	due, until time.Time
}

// IsMovable reports whether every worker that could get the call could also pass it on.
func (d *Demand) IsMovable() bool {
	kind := d.Kind()
	if kind == nil {
		return false
	}
	d.Pool.mu.Lock()
	defer d.Pool.mu.Unlock()
	return !slices.ContainsFunc(d.Pool.conns, func(c *conn) bool {
		return c.runsFunctionsOf(kind) && c.takesCalls() && !c.canPassOn(d.Function)
	})
}

// awaitArrival waits until the worker has read a released call, or is lost. The ledger's node asks on another connection,
// and would otherwise hear that no worker has the call.
func (f *functionCall) awaitArrival() {
	f.conn.pool.mu.Lock()
	arrived := f.hasArrived()
	f.conn.pool.mu.Unlock()
	if !arrived {
		select {
		case <-f.done:
		case <-f.custody.Aborted:
		}
	}
}

// The callers of the remaining methods hold the pool's mutex.

// hasArrived reports whether the worker is known to have the call, because it has answered a bid or a later ping.
func (f *functionCall) hasArrived() bool { return f.held != nil || f.conn.pongs > f.pingsBefore }

// canPassOn reports whether any node could take over a new call. Passing it on frees this node's slot, so the functions
// of all nodes count here. Otherwise those that hang would use up the worker's threads or memory.
func (c *conn) canPassOn(function workerproto.Function) bool {
	return c.takeovers && c.reports && c.status.Keeps && c.placesOf(function) == nil && len(c.calls)+c.status.Running < maxCalls
}

// checkDirect checks the chosen worker of a direct attempt, because the workers can change during its commit.
func (c *conn) checkDirect(f *functionCall) error {
	switch custody := f.custody; {
	case custody.Direct == nil || c.canPassOn(f.call.Function()):
	case custody.Direct.LedgerElsewhere:
		return errNotMovable
	default:
		custody.Direct = nil // this node can wait for the late reply itself
	}
	return nil
}

// keepWanted keeps a released call from being stopped.
func (c *conn) keepWanted(f *functionCall) {
	if c.wanted == nil {
		c.wanted = map[string]*wantedOrphan{}
	}
	c.wanted[f.call.Ticket] = &wantedOrphan{lane: f.call.Lane(), due: time.Now().Add(reclaimInterval), until: f.custody.Direct.WantedUntil}
}

// reclaimOrphans bids for and releases the functions that still wait for their takeover. The bid has the lowest fence, so it
// fails if another owner has been quicker. The worker's answers name no known call, and are ignored.
func (c *conn) reclaimOrphans() {
	now := time.Now()
	for ticket, r := range c.wanted {
		waits := func(o workerproto.Orphan) bool { return o.Ticket == ticket && o.State == workerproto.Running }
		switch {
		case now.Before(r.due):
		case now.After(r.until) || !slices.ContainsFunc(c.orphans[r.lane], waits):
			delete(c.wanted, ticket)
		default:
			r.due = now.Add(reclaimInterval)
			c.lastCall++
			c.post(workerproto.Header{Type: workerproto.Bid, Number: c.lastCall, Ticket: ticket})
			c.post(workerproto.Header{Type: workerproto.Release, Number: c.lastCall})
		}
	}
}
