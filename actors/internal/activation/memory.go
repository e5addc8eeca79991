package activation

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/protobuf/proto"

	"writ/actors/internal/admission"
	"writ/actors/internal/purge"
	"writ/actors/internal/timerqueue"
	"writ/base/model"
	journalv1 "writ/proto/writ/journal/v1"
	nodev1 "writ/proto/writ/node/v1"
	recordv1 "writ/proto/writ/record/v1"
)

const (
	// copies is how often data is in memory while it is worked on: decoded, as the handler's clone, encoded,
	// and in the Raft log's entry.
	copies = 4
	// itemBytes is the approximate size of a call, a mutation or an event, without its payload.
	itemBytes = 256
	// smallState is the size below which a state is small work. It is loaded with the read that finds its
	// size, so that most entities need only one read.
	smallState = admission.LargeWork / copies
	// tinyState is the size below which a state takes less memory than its activation, so that unloading it
	// would gain little.
	tinyState = 1 << 10
	// StateFactor is the approximate ratio of an idle state's size in memory to its weight.
	StateFactor = 3
	// retryResult is the delay before a handler runs again whose result found no memory.
	retryResult = 200 * time.Millisecond
)

// WorkBytes returns the memory that it takes to work on data of the given encoded size, or weight.
func WorkBytes(size int64) int64 { return copies * (size + itemBytes) }

// memory is the part of an activation that reserves the bytes of its work from the node's budget. A call
// that finds no room waits, with the later calls of its class behind it. The activation joins the queue of a
// pool only once it holds nothing, so waiting cannot deadlock.
type memory struct {
	a *activation
	// pool is the pool of the activation's reservation. It is nil until the first call.
	pool *admission.Pool
	// proposed is the number of bytes that the commits in flight need.
	proposed int64
	// expected is the size of the data that grow has last refused. It is 0 again after the next commit.
	expected int64
	// requests holds, for each class, the activation's place in the queue of a pool.
	requests [admission.Classes]memoryRequest
	// turn is held from the start of a handler until its result is counted.
	turn admission.Turn
}

// memoryRequest is a place in the queue of a pool. The zero value is none.
type memoryRequest struct {
	loan    *admission.Loan
	granted bool
}

// ClassOf returns the class of a call's work.
func ClassOf(c *admission.Call) admission.Class {
	switch work := c.Work.(type) {
	case *Delivery, *directCall, *timerqueue.Firing, *purge.IdleExpiry, *purge.LedgerRemoval, *journalv1.Maintenance, *nodev1.JobCall, ForcedDeletion:
		return admission.Background
	case *submit:
		if work.caller.Job != "" {
			return admission.Background
		}
	}
	return admission.Client
}

// cost returns the bytes that a call needs. The state counts as empty until its size is known.
func (m *memory) cost(c *admission.Call) int64 {
	size := c.Size
	if timer, ok := c.Work.(*timerqueue.Firing); ok {
		size = timer.Bytes
	}
	size = max(m.a.stateWeight+size, m.expected)
	if m.a.node.memory.CommitsAreSlow() && !IsRead(c) { // a small command can create a large commit
		size = max(size, m.usualCommit().Load())
	}
	return WorkBytes(size)
}

// usualCommit returns the average size of the recent commits of the entity's kind.
func (m *memory) usualCommit() *atomic.Int64 {
	sizes := &m.a.node.commitSizes
	size, known := sizes.Load(m.a.ref.Kind)
	if !known {
		size, _ = sizes.LoadOrStore(m.a.ref.Kind, new(atomic.Int64))
	}
	return size.(*atomic.Int64)
}

// reserve makes sure that the activation holds the memory for a call, in addition to that of its commits in
// flight. It returns false if the call must wait.
func (m *memory) reserve(c *admission.Call) bool {
	held, cost, granted := &m.a.usage.Memory, m.cost(c), m.requests[c.Class].granted
	switch {
	case m.a.queue.empty():
		if pool := m.a.node.memory.Pool(c.Class, cost); pool != m.pool {
			m.release()
			m.pool = pool
		}
	case granted || cost >= admission.LargeWork && !m.pool.Large():
		return false // change the pool once the commits in flight have ended
	}
	if granted && m.pool.Saturated(m.requests[c.Class].loan) {
		m.withdraw(c.Class)
		return false
	}
	if granted {
		held.Set(m.pool, m.proposed+cost)
		m.withdraw(c.Class)
		return true
	}
	return held.Bytes() >= m.proposed+cost || held.TryGrow(m.pool, m.proposed+cost)
}

func (m *memory) release() {
	if held := &m.a.usage.Memory; held.Bytes() > 0 {
		held.Set(m.pool, 0)
	}
}

// lend turns the reservation for a read into a loan, which lasts until the read is answered. The next call then reserves
// its own memory.
func (m *memory) lend() *admission.Loan {
	loan := m.pool.Lend(m.a.ref, WorkBytes(m.a.stateWeight))
	m.a.usage.Memory.Set(m.pool, m.proposed)
	return loan
}

// request asks for the memory of a call. No proposal may be in flight. It returns an error if the call would wait too
// long.
func (m *memory) request(c *admission.Call) (err error) {
	m.release()
	a, cost := m.a, m.cost(c)
	system, self := a.node.system, a.self
	m.requests[c.Class].loan, err = a.node.memory.Pool(c.Class, cost).RequestWakeup(c, cost, func(l *admission.Loan) { system.Send(self, l) })
	return err
}

// onGrant lets the call start for which a loan was requested, or refuses it if it is late. The entity's next call then
// needs a request of its own, because the pool has neither admitted nor measured it.
func (m *memory) onGrant(l *admission.Loan) {
	for class := range admission.Classes {
		if m.requests[class].loan != l {
			continue
		}
		m.requests[class].granted = true
		if l.Refusal != nil {
			m.withdraw(class)
			if m.a.usage.Queue.Remove(l.Call()) {
				l.Call().Refuse(l.Refusal)
			}
		}
		m.a.scheduler.runSlice()
	}
}

func (m *memory) withdraw(class admission.Class) {
	m.requests[class].loan.Return()
	m.requests[class] = memoryRequest{}
}

func (m *memory) withdrawAll() {
	for class := range admission.Classes {
		m.withdraw(class)
	}
}

// settle returns the memory that the activation no longer needs. It is called after every message.
func (m *memory) settle() {
	a := m.a
	m.turn.End()
	if !a.queue.empty() {
		// The state cannot be unloaded while a proposal is in flight, even one that does not contain it.
		a.usage.Memory.Set(m.pool, max(m.proposed, decodedCopies*a.stateWeight))
		return
	}
	if a.stateSize >= tinyState && a.node.cacheOverflows() {
		a.unload()
	}
	m.release()
}

// beginTurn waits until a handler may run on the given state. A handler in a worker needs no turn, because it
// does not use this node's memory.
func beginTurn(turn *admission.Turn, pool *admission.Pool, state proto.Message) {
	if _, remote := state.(model.RemoteState); !remote {
		turn.Begin(pool)
	}
}

// checkResult returns a transient error if a handler has created far more than was reserved for it, and others
// have done the same. The caller then drops the result, and the next attempt reserves its size beforehand.
func (m *memory) checkResult(commit *recordv1.Commit, reply *recordv1.Payload) error {
	defer m.turn.End()
	return m.grow(m.pool, payloadBytes(commit)+int64(len(reply.GetData())), "the handler's result")
}

// checkSagas is like checkResult, for the sagas that a call has read. Their size is not known before.
func (m *memory) checkSagas(size int64) error { return m.checkLoaded(size, "the saga") }

// checkLoaded reserves the memory for data that a call needs besides the state.
func (m *memory) checkLoaded(size int64, what string) error {
	if size < smallState {
		return nil
	}
	pool := m.pool
	if m.a.queue.empty() { // leave the pool of small work
		pool = m.a.node.memory.Pool(m.a.scheduler.class, WorkBytes(size))
	}
	return m.grow(pool, m.a.stateWeight+size, what)
}

// grow reserves the memory for data that has turned out to be large, unless the pool is far beyond its limit.
func (m *memory) grow(pool *admission.Pool, size int64, what string) error {
	held, needed := m.a.usage.Memory.Bytes(), m.proposed+WorkBytes(size)
	if needed < held+admission.LargeWork {
		return nil
	}
	if !pool.Overdrawn(held) {
		m.pool = pool
		m.a.usage.Memory.Set(pool, needed)
		return nil
	}
	m.expected = size
	return m.a.node.errNoMemory(what)
}

// sagaBytes returns the size of the messages in a saga's timer, more cheaply than proto.Size.
func sagaBytes(timer *recordv1.Timer) int64 {
	size := len(timer.GetMessage().GetData())
	for _, signal := range timer.GetSaga().GetSignals() {
		size += len(signal.GetMessage().GetData())
	}
	for _, step := range timer.GetSaga().GetSteps() {
		size += len(step.GetSignal().GetMessage().GetData())
		for _, r := range step.GetRequests() {
			size += len(r.GetCall().GetMessage().GetData()) + len(r.GetCall().GetReply().GetData()) + len(r.GetUndo().GetMessage().GetData())
		}
	}
	return int64(size)
}

// charge adds a commit to the reservation, even if the pool is full. What a handler creates is known only
// after it has run, so it is later work that waits.
func (m *memory) charge(p *proposal) {
	p.size, m.expected = payloadBytes(p.commit), 0
	m.proposed += WorkBytes(p.size)
	p.proposed = time.Now()
	if m.a.node.memory.CommitsAreSlow() {
		usual := m.usualCommit()
		usual.Add((p.size - usual.Load()) / 8)
	}
	if held := &m.a.usage.Memory; held.Bytes() < m.proposed {
		held.Set(m.pool, m.proposed)
	}
}

// discharge removes a commit that has its result from the reservation. If the store's flushes are behind,
// its bytes stay reserved until they have left the store's memory too.
func (m *memory) discharge(p *proposal) {
	a := m.a
	m.proposed -= WorkBytes(p.size)
	if p.err == nil {
		now := time.Now()
		a.node.memory.Committed(now, now.Sub(p.proposed))
	}
	if p.size >= 2*tinyState && p.err == nil && a.shard.Store.Backlogged() {
		a.shard.unflushed.keep(a, m.pool.Lend(a.ref, WorkBytes(p.size)))
	}
}

// payloadBytes estimates the encoded size of a commit, more cheaply than proto.Size.
func payloadBytes(commit *recordv1.Commit) int64 {
	size := len(commit.GetOutcome().GetReply().GetData())
	for _, m := range commit.GetMutations() {
		size += itemBytes + len(m.GetValue().GetData())
	}
	for _, event := range commit.GetRows() {
		size += itemBytes + len(event.GetEvent().GetData())
	}
	for _, done := range commit.GetCompleted() {
		size += itemBytes + len(done.GetOutcome().GetReply().GetData())
	}
	return int64(size)
}

// unflushedLoans holds the memory of a shard's commits that wait for a flush. It is safe for concurrent use.
type unflushedLoans struct {
	mu    sync.Mutex
	loans []*admission.Loan
}

// keep returns a loan once the store has flushed the shard's commits.
func (u *unflushedLoans) keep(a *activation, l *admission.Loan) {
	u.mu.Lock()
	defer u.mu.Unlock()
	u.loans = append(u.loans, l)
	if len(u.loans) > 1 {
		return
	}
	store, leading, patience := a.shard.Store, a.leadership.Context(), a.cfg.Patience
	a.node.system.Go(func() {
		ctx, cancel := context.WithTimeout(leading, patience)
		defer cancel()
		_ = store.AwaitFlush(ctx) // a store that fails reports that itself
		u.mu.Lock()
		defer u.mu.Unlock()
		for _, l := range u.loans {
			l.Return()
		}
		u.loans = nil
	})
}

// cacheOverflows reports whether the states in memory take twice the share of idle entities. The shard
// actors evict idle entities only at their ticks, and a burst of work can load far more in between.
func (n *Node) cacheOverflows() bool {
	return n.cfg.IdleBytes != nil && StateFactor*n.states.Load()/2 > n.cfg.IdleBytes()
}
