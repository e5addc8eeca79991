package remote

import (
	"context"
	"sync/atomic"
	"time"

	"writ/base/workerproto"
)

// minSkipped is how long a call runs before a handover may skip it. Waiting for a quick one costs less than its takeover.
const minSkipped = 500 * time.Millisecond

// confirmDelay is how long the confirmation of a result waits for another frame to carry it.
const confirmDelay = 20 * time.Millisecond

// ledgerPoll is how often an overdue attempt calls Custody.LeadsLedger.
const ledgerPoll = time.Second

// CustodyState says who answers for an attempt, and why. Only [Custody.Move] changes it.
type CustodyState int32

// These are the states of a custody.
const (
	Owned      CustodyState = iota // this node runs the attempt, or has its result
	Refused                        // its worker was full, has left, or could not have kept it for another node
	NotHeld                        // another leader has started it, and no worker has it
	PassedOn                       // a saga's node has left it to the ledger's node
	Aborted                        // it is left to the next leader
	Overdue                        // it has timed out, and its call may still need the late reply
	Unrecorded                     // likewise, but its ledger is too full to say so, and the next leader takes it over
)

// Custody is a leader's hold on the function of one attempt. The sink sets the fields, passes it to [Pool.Call] in the
// context, and ends it with Settle. Its methods are safe for concurrent use.
type Custody struct {
	// Ticket names the attempt among all that a worker can ever get. Without one, nobody can take the function over.
	Ticket string
	// Memo is the call's [workerproto.FunctionCall.Memo].
	Memo string
	// Repeats reports whether an orphan of the same lane is an earlier attempt at the call. It may be nil.
	Repeats func(workerproto.Orphan) bool
	// Demand is the call's reserved place, or nil.
	Demand *Demand
	// Fence is 0 if the function is to be started. Otherwise it is to be taken over, and Fence exceeds that of each earlier owner.
	Fence uint64
	// Aborted is closed once the attempt's result cannot be committed, and Deposed at the end of the leadership.
	Aborted, Deposed <-chan struct{}
	// FailedIn names the worker in which the previous attempt has failed, or is empty. Another node may have made that attempt.
	FailedIn string
	// Direct is set if the function is to be passed on at its timeout.
	Direct *Direct
	// LeadsLedger reports whether this node leads the call's ledger. It is nil if that ends with Deposed.
	LeadsLedger func() bool

	call      atomic.Pointer[functionCall]
	searching atomic.Bool
	state     atomic.Int32
}

type custodyKey struct{}

// WithCustody returns the context for a [Pool.Call].
func WithCustody(ctx context.Context, c *Custody) context.Context {
	return context.WithValue(ctx, custodyKey{}, c)
}

func custodyOf(ctx context.Context) *Custody {
	if c, _ := ctx.Value(custodyKey{}).(*Custody); c != nil {
		return c
	}
	return &Custody{}
}

func isClosed(c <-chan struct{}) bool {
	select {
	case <-c:
		return true
	default:
		return false
	}
}

// withCall runs do under the pool's mutex, if a worker has a call with the ticket.
func (c *Custody) withCall(do func(*functionCall)) {
	if f := c.call.Load(); f != nil && f.hasTicket() {
		f.conn.pool.mu.Lock()
		defer f.conn.pool.mu.Unlock()
		do(f)
	}
}

// Held returns what the worker has said of a call that was taken over, or nil if none was.
func (c *Custody) Held() (held *workerproto.Held) {
	c.withCall(func(f *functionCall) { held = f.held })
	return held
}

// Worker returns the name of the worker that has got the call, or "".
func (c *Custody) Worker() string {
	if c.call.Load() == nil {
		return ""
	}
	return c.call.Load().conn.Name
}

// State returns the custody's state.
func (c *Custody) State() CustodyState { return CustodyState(c.state.Load()) }

// Move changes the state, unless the current one cannot lead there. So the first reason for giving an attempt up stands.
func (c *Custody) Move(to CustodyState) {
	for from := c.State(); from.leadsTo(to); from = c.State() {
		if c.state.CompareAndSwap(int32(from), int32(to)) {
			return
		}
	}
}

func (s CustodyState) leadsTo(next CustodyState) bool {
	switch next {
	case Refused, NotHeld, PassedOn, Overdue:
		return s == Owned
	case Aborted:
		return s == Owned || s == Overdue
	case Unrecorded:
		return s == Overdue
	case Owned: // a worker has the attempt after all, or its call is decided
	}
	return true
}

// Released reports whether the worker keeps the attempt for another owner.
func (c *Custody) Released() (released bool) {
	c.withCall(func(f *functionCall) { released = f.released })
	return released
}

// Transferable reports whether a handover loses nothing if it does not wait for the attempt.
func (c *Custody) Transferable() (promised bool) {
	c.withCall(func(f *functionCall) {
		w := f.conn
		if !f.sent || time.Since(f.sentAt) < minSkipped {
			return
		}
		if f.held == nil && w.pings == f.pingsBefore { // only a later pong covers the call
			w.pingSoon()
		}
		promised = f.hasArrived() && w.status.Keeps && (!w.Leaving || w.stays) && !w.late
	})
	return promised || c.searching.Load()
}

// RenewPromises asks all workers again whether they keep their calls. They may have got the same signal as this node.
func (p *Pool) RenewPromises() {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, c := range p.conns {
		c.status.Keeps = false
		c.pingSoon()
	}
}

// Settle lets the worker forget the attempt if its outcome is committed, and otherwise leaves it to the next owner. Only
// the first call counts.
func (c *Custody) Settle(committed bool) {
	c.withCall(func(f *functionCall) { f.settle(committed) })
}

// settle implements [Custody.Settle]. The caller holds the pool's mutex.
func (f *functionCall) settle(committed bool) {
	if f.settled || !f.sent {
		return
	}
	f.settled = true
	if !committed {
		f.release()
	}
	f.dispose()
}

// KeepLateReply lets the worker keep the success of an overdue attempt until decided is closed. If the ledger gets another
// leader first, that gets the success as an orphan. The function stays with this node while it runs, and so keeps its slot.
func (c *Custody) KeepLateReply(decided <-chan struct{}) {
	c.Move(Overdue)
	go func() {
		c.awaitDecision(decided)
		c.withCall((*functionCall).dispose)
	}()
}

// awaitDecision returns once the late reply is not needed on this node, and updates the state.
func (c *Custody) awaitDecision(decided <-chan struct{}) {
	var poll <-chan time.Time
	if c.LeadsLedger != nil {
		poll = time.Tick(ledgerPoll)
	}
	for c.LeadsLedger == nil || c.LeadsLedger() {
		if isClosed(decided) {
			c.Move(Owned)
			return
		}
		select {
		case <-c.Deposed:
			return
		case <-decided:
		case <-poll:
		}
	}
	c.Move(Aborted)
}

// dispose tells the worker what to do with the result of a settled attempt. The caller holds the pool's mutex.
func (f *functionCall) dispose() {
	switch {
	case f.returned == nil || !f.settled || f.released:
	case f.custody.State() == Owned || !f.conn.reports || f.returned.Return.Result.Reply == nil:
		f.forget()
	case f.custody.State() == Aborted || isClosed(f.custody.Deposed): // the next leader needs this late reply
		f.release()
	default:
		f.freeReply()
	}
}

// release makes a call an orphan. The caller holds the pool's mutex.
func (f *functionCall) release() {
	f.released = true
	f.conn.post(workerproto.Header{Type: workerproto.Release, Number: f.call.Number})
	f.freeReply()
	if f.custody.Direct != nil {
		f.conn.keepWanted(f)
	}
}

// forget lets the worker drop the result of a call. A repetition is harmless. The caller holds the pool's mutex.
func (f *functionCall) forget() {
	c := f.conn
	c.done = append(c.done, f.call.Number)
	if !c.confirmDue {
		c.confirmDue = true
		time.AfterFunc(confirmDelay, c.confirm)
	}
	f.freeReply()
}

// confirm sends the confirmations that no other frame has carried.
func (c *conn) confirm() {
	c.pool.mu.Lock()
	defer c.pool.mu.Unlock()
	c.confirmDue = false
	if len(c.done) > 0 {
		c.post(workerproto.Header{Type: workerproto.Confirm})
	}
}
