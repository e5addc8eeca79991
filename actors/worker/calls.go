package worker

import (
	"cmp"
	"context"
	"log/slog"
	"slices"
	"sync"
	"time"

	"writ/base/workerproto"
)

// calls holds the calls of sink functions, from their start until a node has committed their results. A call with a
// ticket outlives its connection, so that another node can take it over. It is safe for concurrent use.
type calls struct {
	log *slog.Logger

	mu       sync.Mutex
	all      map[*call]struct{}
	byTicket map[string]*call
	byOwner  map[owner]*call
	denied   []string // see workerproto.MaxDenied; the latest is last
	isDenied map[string]bool
	bytes    int // of the results
	links    int
	stopped  time.Time // when holds was first called
	closed   bool      // set once the worker has given up its nodes
}

// owner is a connection, and its number for a call.
type owner struct {
	link   *link
	number uint64
}

// call is one run of a function. calls.mu guards its Ticket, and the fields after the first group.
type call struct {
	workerproto.FunctionCall
	origin   string // the node that has started it
	timesOut time.Time
	notice   chan struct{}
	// overtaken is set if a node has been told that the call is not here, so that it must not run.
	overtaken bool

	owner owner // zero for an orphan
	fence uint64
	// granting is set until a new owner has been told that the call is here, which must precede its result.
	granting bool
	told     bool
	idle     time.Time // since when an orphan has waited with its function, or with its result
	result   *workerproto.Result
	reply    []byte
}

func newCalls(log *slog.Logger) *calls {
	return &calls{log: log, all: map[*call]struct{}{}, byTicket: map[string]*call{}, byOwner: map[owner]*call{}, isDenied: map[string]bool{}}
}

func (c *call) tellUnwanted() {
	if !c.told {
		c.told = true
		close(c.notice)
	}
}

func (c *call) state() workerproto.OrphanState {
	switch {
	case c.result == nil:
		return workerproto.Running
	case c.result.Reply != nil:
		return workerproto.Replied
	case c.result.Error != nil:
		return workerproto.Failed
	}
	return workerproto.Declined
}

// begin adds a call whose function is about to start.
func (cs *calls) begin(l *link, in *workerproto.FunctionCall) *call {
	c := &call{FunctionCall: *in, origin: l.node, timesOut: time.Now().Add(time.Duration(in.Timeout) * time.Microsecond), notice: make(chan struct{})}
	cs.mu.Lock()
	defer cs.mu.Unlock()
	c.overtaken = cs.isDenied[c.Ticket]
	cs.all[c] = struct{}{}
	if c.Ticket != "" {
		cs.byTicket[c.Ticket] = c
	}
	cs.setOwner(c, owner{l, in.Number})
	return c
}

// end stores a function's result, and offers it to the call's owner.
func (cs *calls) end(c *call, result workerproto.Result, reply []byte) {
	cs.mu.Lock()
	if c.told && c.Ticket != "" && result.Reply == nil { // the next owner does not know of the notice
		result = workerproto.Stopped()
	}
	c.result, c.reply = &result, reply
	c.idle = time.Now()
	cs.bytes += len(reply) + workerproto.KeptOverhead
	to := c.owner.link // offer may forget it
	frame := cs.offer(c, false)
	cs.mu.Unlock()
	to.post(frame)
}

// offer returns the frame that tells a call's owner of its result, or nil. The caller holds mu.
func (cs *calls) offer(c *call, fetched bool) *workerproto.Frame {
	number := c.owner.number
	switch {
	case c.result == nil || c.granting:
		return nil
	case c.owner.link == nil:
		cs.keepOrForget(c)
		return nil
	case c.Ticket != "" && len(c.reply) > workerproto.LargeReply && !fetched:
		return &workerproto.Frame{Type: workerproto.Ready, Number: number, Size: int64(len(c.reply))}
	}
	cs.keepOrForget(c)
	returned := &workerproto.FunctionReturn{Number: number, Result: *c.result}
	return &workerproto.Frame{Type: workerproto.Return, Return: returned, Data: c.reply}
}

// keepOrForget decides on a result that only a takeover could still need. The caller holds mu.
func (cs *calls) keepOrForget(c *call) {
	switch orphan := c.Ticket != "" && c.owner.link == nil; {
	case orphan && cs.closed:
		cs.abandon(c)
	case c.Ticket != "" && cs.bytes <= workerproto.MaxKeptBytes:
	case orphan:
		cs.log.Warn("a result is dropped, because too many wait for a node", slog.String("sink", c.Sink), slog.String("key", c.Key))
		cs.forget(c)
	default:
		cs.forget(c)
	}
}

// abandon forgets an orphan's result, and logs what an operator needs to settle its call. The caller holds mu.
func (cs *calls) abandon(c *call) {
	if c.state() != workerproto.Failed {
		cs.log.Warn("no node has confirmed a result", slog.String("sink", c.Sink), slog.String("key", c.Key), slog.String("result", string(c.state())))
	}
	cs.forget(c)
}

// forget removes a call that has a result. The caller holds mu.
func (cs *calls) forget(c *call) {
	cs.setOwner(c, owner{})
	delete(cs.all, c)
	delete(cs.byTicket, c.Ticket)
	cs.bytes -= len(c.reply) + workerproto.KeptOverhead
}

// setOwner passes a call on. The former owner's frames no longer reach it. The caller holds mu.
func (cs *calls) setOwner(c *call, o owner) {
	delete(cs.byOwner, c.owner)
	c.owner = o
	c.granting = false
	if o.link != nil {
		cs.byOwner[o] = c
	}
}

// orphan takes a call from its owner. The caller holds mu.
func (cs *calls) orphan(c *call) {
	cs.setOwner(c, owner{})
	c.idle = time.Now()
	if c.result != nil {
		cs.keepOrForget(c)
	} else if c.Ticket == "" {
		c.tellUnwanted()
	}
}

// bid gives a call to a node, unless a later leader has won it. An equal fence is that of an owner that has reconnected.
// A duplicate connection gets none, because it is about to close.
func (cs *calls) bid(l *link, f *workerproto.Frame) {
	o := owner{l, f.Number}
	cs.mu.Lock()
	c := cs.byTicket[f.Ticket]
	if c == nil {
		cs.deny(f.Ticket)
	}
	if c == nil || !l.owner || f.Fence < c.fence || f.Fence == c.fence && c.owner.link != nil {
		cs.mu.Unlock()
		l.post(&workerproto.Frame{Type: workerproto.Gone, Number: f.Number})
		return
	}
	cs.setOwner(c, o)
	c.fence = f.Fence
	c.granting = true
	cs.mu.Unlock()

	held := &workerproto.Held{Timeout: max(0, time.Until(c.timesOut).Microseconds()), InDoubt: c.InDoubt}
	l.post(&workerproto.Frame{Type: workerproto.Granted, Number: f.Number, Held: held})
	var frame *workerproto.Frame
	cs.mu.Lock()
	if c.owner == o {
		c.granting = false
		frame = cs.offer(c, false)
	}
	cs.mu.Unlock()
	l.post(frame)
}

// deny remembers a ticket that a node has bid for in vain. The caller holds mu.
func (cs *calls) deny(ticket string) {
	if ticket == "" || cs.isDenied[ticket] {
		return
	}
	cs.isDenied[ticket] = true
	cs.denied = append(cs.denied, ticket)
	if len(cs.denied) > workerproto.MaxDenied {
		delete(cs.isDenied, cs.denied[0])
		cs.denied = cs.denied[1:]
	}
}

// obey handles an owner's frame of the type Unwanted, Fetch or Release. It returns the answer, which may be nil, and
// whether the sender still owns the call.
func (cs *calls) obey(l *link, f *workerproto.Frame) (answer *workerproto.Frame, owns bool) {
	cs.mu.Lock()
	defer cs.mu.Unlock()
	switch c := cs.byOwner[owner{l, f.Number}]; {
	case c == nil:
	case f.Type == workerproto.Release:
		cs.orphan(c)
	case f.Type == workerproto.Fetch:
		return cs.offer(c, true), true
	default:
		c.tellUnwanted()
		return nil, true
	}
	return nil, false
}

// committed forgets the results that a node has committed.
func (cs *calls) committed(l *link, numbers []uint64) {
	if len(numbers) == 0 {
		return
	}
	cs.mu.Lock()
	defer cs.mu.Unlock()
	for _, number := range numbers {
		if c := cs.byOwner[owner{l, number}]; c != nil && c.result != nil {
			cs.forget(c)
		}
	}
}

// dismiss tells an orphan that it is unwanted, and forgets it if not even its success is needed.
func (cs *calls) dismiss(f *workerproto.Frame) {
	cs.mu.Lock()
	defer cs.mu.Unlock()
	c := cs.byTicket[f.Ticket]
	if c == nil || c.owner.link != nil {
		return
	}
	if c.result == nil {
		c.tellUnwanted()
	}
	if f.Forget {
		delete(cs.byTicket, c.Ticket)
		c.Ticket = ""
		cs.orphan(c)
	}
}

// holds reports whether a stopping worker must stay, because a call or a result is still wanted.
func (cs *calls) holds() bool {
	cs.mu.Lock()
	defer cs.mu.Unlock()
	cs.stopped = cmp.Or(cs.stopped, time.Now())
	patient := time.Since(cs.stopped) < workerproto.StopTime
	for c := range cs.all {
		switch c.state() {
		case workerproto.Running:
			if time.Now().Before(c.timesOut) {
				return true
			}
		case workerproto.Replied, workerproto.Declined:
			if patient || cs.links > 0 && time.Since(c.idle) < workerproto.OrphanTime {
				return true
			}
		case workerproto.Failed: // its call is in doubt either way
		}
	}
	return false
}

// attach counts a connection. Call the result when it has ended.
func (cs *calls) attach(l *link) (detach func()) {
	cs.mu.Lock()
	defer cs.mu.Unlock()
	cs.links++
	return func() {
		cs.mu.Lock()
		defer cs.mu.Unlock()
		cs.links--
		for o, c := range cs.byOwner {
			if o.link == l {
				cs.orphan(c)
			}
		}
	}
}

// status describes the calls that a connection does not own.
func (cs *calls) status(l *link, withOrphans bool) *workerproto.Status {
	_, missing := l.worker.missing()
	cs.mu.Lock()
	defer cs.mu.Unlock()
	s := &workerproto.Status{Keeps: len(missing) == 0 && cs.bytes <= workerproto.MaxKeptBytes/2, Elsewhere: map[string]int{}}
	var orphans []*call
	for c := range cs.all {
		if c.owner.link != l && c.result == nil {
			s.Running++
			if c.origin == l.node && c.Ticket != "" {
				s.Elsewhere[c.Sink]++
			}
		}
		if withOrphans && c.owner.link == nil && c.Ticket != "" {
			orphans = append(orphans, c)
		}
	}
	slices.SortFunc(orphans, func(a, b *call) int { return b.idle.Compare(a.idle) })
	for _, c := range orphans[:min(len(orphans), workerproto.MaxReportedOrphans)] {
		s.Orphans = append(s.Orphans, workerproto.Orphan{Lane: c.Lane(), Ticket: c.Ticket, Memo: c.Memo, Attempt: uint32(c.Attempt), State: c.state()})
	}
	return s
}

// expire ends the wait of the orphans that nobody takes over. It returns once ctx has ended, and neither a
// connection nor a wanted call is left.
func (cs *calls) expire(ctx context.Context) {
	for last := false; !last; {
		<-time.After(superviseInterval)
		idle := ctx.Err() != nil && !cs.holds()
		cs.mu.Lock()
		last = idle && cs.links == 0
		cs.closed = last
		for c := range cs.all {
			switch {
			case c.owner.link != nil:
			case c.result == nil && (last || time.Since(c.idle) >= workerproto.OrphanTime):
				c.tellUnwanted()
			case c.result != nil && (last || time.Since(c.idle) >= workerproto.KeepTime):
				cs.abandon(c)
			}
		}
		cs.mu.Unlock()
	}
}
