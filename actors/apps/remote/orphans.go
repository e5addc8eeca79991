package remote

import (
	"errors"
	"slices"

	"writ/base/workerproto"
)

var errSuperseded = errors.New("an earlier attempt has succeeded")

// OrphansListed receives a value when a worker has listed orphans.
func (p *Pool) OrphansListed() <-chan struct{} { return p.orphansListed }

// Orphans returns all orphans that the workers have listed with their attempts.
func (p *Pool) Orphans() (list []workerproto.Orphan) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, c := range p.conns {
		for _, orphans := range c.orphans {
			list = append(list, orphans...)
		}
	}
	return list
}

// OrphansOf returns those of one lane. The pool may be nil.
func (p *Pool) OrphansOf(lane workerproto.Lane) (list []workerproto.Orphan) {
	if p == nil {
		return nil
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, c := range p.conns {
		list = append(list, c.orphans[lane]...)
	}
	return list
}

// Unlist hides an orphan until its worker lists it again.
func (p *Pool) Unlist(o workerproto.Orphan) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, c := range p.conns {
		c.unlist(o.Lane, o.Ticket)
	}
}

// Dismiss tells an orphan that it is unwanted. If forget is set, its worker also drops its result.
func (p *Pool) Dismiss(o workerproto.Orphan, forget bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, c := range p.conns {
		if c.unlist(o.Lane, o.Ticket) {
			c.post(workerproto.Header{Type: workerproto.Dismiss, Ticket: o.Ticket, Forget: forget})
		}
	}
}

// The callers of the remaining methods hold the pool's mutex.

func (c *conn) unlist(lane workerproto.Lane, ticket string) (found bool) {
	i := slices.IndexFunc(c.orphans[lane], func(o workerproto.Orphan) bool { return o.Ticket == ticket })
	if i >= 0 {
		c.orphans[lane] = slices.Delete(c.orphans[lane], i, i+1)
	}
	return i >= 0
}

// listOrphans stores the orphans of the worker's latest pong.
func (c *conn) listOrphans() {
	c.orphans = nil
	if !c.reports || len(c.status.Orphans) == 0 {
		return
	}
	c.orphans = map[workerproto.Lane][]workerproto.Orphan{}
	for _, o := range c.status.Orphans[:min(len(c.status.Orphans), workerproto.MaxReportedOrphans)] {
		if o.Ticket != "" && c.mayKind(o.Source.Kind) {
			c.orphans[o.Lane] = append(c.orphans[o.Lane], o)
		}
	}
	for _, other := range c.pool.conns {
		for _, f := range other.calls {
			c.resolveRivals(f)
		}
	}
	notify(c.pool.orphansListed)
}

// resolveRivals tells either a repetition or this worker's orphan of the same call that it is unwanted.
func (c *conn) resolveRivals(f *functionCall) {
	if f.released || f.answered != nil && f.held == nil {
		return
	}
	for _, o := range c.orphans[f.call.Lane()] {
		switch {
		case f.custody.Repeats == nil || !f.custody.Repeats(o):
		case o.State == workerproto.Replied:
			f.unwanted = true
			f.conn.signal()
			notify(f.superseded)
		case o.State == workerproto.Running:
			c.post(workerproto.Header{Type: workerproto.Dismiss, Ticket: o.Ticket})
		}
	}
}
