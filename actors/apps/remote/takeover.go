package remote

import (
	"errors"
	"time"

	"writ/base/model"
	"writ/base/workerproto"
)

const (
	// A node that has just started expects its first worker for firstWorkerTime, and the others for gatherTime after that.
	firstWorkerTime = 20 * time.Second
	gatherTime      = 5 * time.Second
	// countTime takes the place of both when it counts their functions, because new calls wait for that.
	countTime = 3 * time.Second
	// reconnectTime is how long a worker is expected back after its connection has broken.
	reconnectTime = time.Second
	// maxSearch limits the search for a call. It covers a worker that answers as late as it may.
	maxSearch  = workerproto.PingInterval + workerproto.AnswerTimeout + callGrace
	searchPoll = 100 * time.Millisecond
)

var (
	errNotHeld  = errors.New("no worker has the call")
	errReleased = errors.New("the function was left to the shard's next leader")
)

// search asks the workers for the call with one ticket.
type search struct {
	pool    *Pool
	custody *Custody
	call    workerproto.FunctionCall
	mayHave func(*conn) bool
	// expected is the time until which a worker that has lost its connection may return.
	expected time.Time
	bids     map[*conn]*functionCall // nil once the worker has answered that it lacks the call, or was lost
	answered chan struct{}
}

// bid takes over a call from the worker that has it, or returns nil if none does. If lost is set, the call was on that
// connection.
func (p *Pool) bid(t *task, custody *Custody, lost *conn) *functionCall {
	kind := t.kind
	s := &search{pool: p, custody: custody, call: *t.call, bids: map[*conn]*functionCall{}, answered: make(chan struct{}, 1)}
	s.call.Ticket = custody.Ticket
	s.mayHave = func(c *conn) bool { // its manifest may have been replaced since
		return c.takeovers && c.App == kind.App && c.mayKind(kind.Name) && (lost == nil || c.Name == lost.Name)
	}
	if lost != nil {
		s.expected = time.Now().Add(reconnectTime)
	}
	custody.searching.Store(true)
	defer custody.searching.Store(false)
	defer s.withdraw()
	for began := time.Now(); time.Since(began) < maxSearch && !isClosed(custody.Aborted); {
		found, waits := s.step(lost == nil)
		askedNobody := len(s.bids) == 0 && time.Since(began) < reconnectTime
		if !waits && !askedNobody {
			return found
		}
		select {
		case <-s.answered:
		case <-custody.Aborted:
		case <-time.After(searchPoll):
		}
	}
	return nil
}

// step reads the answers, and asks the workers that are new. If gathers is set, it also waits for those that have not
// connected since the node's start.
func (s *search) step(gathers bool) (found *functionCall, waits bool) {
	p := s.pool
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, c := range p.conns {
		if _, asked := s.bids[c]; !asked && s.mayHave(c) {
			f := &functionCall{call: s.call, custody: s.custody, sent: true, answered: s.answered}
			s.bids[c] = f
			c.addCall(f)
			c.post(workerproto.Header{Type: workerproto.Bid, Number: f.call.Number, Ticket: s.custody.Ticket, Fence: s.custody.Fence})
			c.enforceDue()
		}
	}
	for c, f := range s.bids {
		switch {
		case f == nil:
		case f.held != nil:
			s.bids[c] = nil
			s.custody.call.Store(f)
			return f, false
		case !isClosed(f.done):
			waits = true
		default:
			s.bids[c] = nil
			if !f.released {
				s.expected = time.Now().Add(reconnectTime)
			}
		}
	}
	// A stopping node has closed the connections itself, so it must not record that no worker has the call.
	return nil, waits || p.closed || time.Now().Before(s.expected) || gathers && p.expectsWorkers(firstWorkerTime, gatherTime)
}

// withdraw gives up the bids that are still open.
func (s *search) withdraw() {
	s.pool.mu.Lock()
	defer s.pool.mu.Unlock()
	for _, f := range s.bids {
		if f != nil {
			f.abandoned = true
			f.settle(false)
		}
	}
}

// expectsWorkers reports whether the node is so new that more workers may be about to connect. The caller holds mu.
func (p *Pool) expectsWorkers(first, others time.Duration) bool {
	if p.firstWorker.IsZero() {
		return time.Since(p.opened) < first
	}
	return time.Since(p.firstWorker) < others
}

// Elsewhere returns how many functions of a sink this node has started that run on without it. known is false while the
// workers are still connecting.
func (p *Pool) Elsewhere(sink string) (n int, known bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, c := range p.conns {
		n += max(0, c.status.Elsewhere[sink])
	}
	return n, !p.expectsWorkers(countTime, countTime)
}

// answered handles a worker's frame about a call with a ticket. It may have crossed the call's end. The caller holds the
// pool's mutex.
func (c *conn) answered(frame *workerproto.Frame) {
	f := c.sentCall(frame.Number)
	switch {
	case f == nil || !f.hasTicket():
		return
	case frame.Type == workerproto.Granted:
		f.held = frame.Held
		c.unlist(f.call.Lane(), f.call.Ticket)
	case frame.Type == workerproto.Ready:
		c.pool.offerReply(f, frame.Size)
	default:
		f.released = true
		c.endCall(f)
	}
	notify(f.answered)
}

// resumeOrphans has the lanes delivered whose functions wait for a takeover.
func (c *conn) resumeOrphans(status *workerproto.Status) {
	if status == nil || c.pool.cfg.ResumeLane == nil {
		return
	}
	c.pool.mu.Lock()
	mayKind := c.mayKind
	c.pool.mu.Unlock()
	for _, lane := range status.Orphans[:min(len(status.Orphans), workerproto.MaxReportedOrphans)] {
		if mayKind(lane.Source.Kind) {
			c.pool.cfg.ResumeLane(model.Ref{Tenant: lane.Tenant, Kind: lane.Source.Kind, ID: lane.Source.ID}, model.Ref{Tenant: lane.Tenant, Kind: lane.Sink, ID: lane.ID})
		}
	}
}
