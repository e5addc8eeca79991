package admission

import (
	"context"
	"maps"
	"sync"
	"sync/atomic"
	"time"

	"writ/base/fair"
	"writ/base/model"
	"writ/base/problem"
	writv1 "writ/proto/writ/v1"
)

// Class says on whose behalf work is done.
type Class uint8

const (
	// Client is the class of work whose caller waits for the answer: commands, reads and operators' changes.
	Client Class = iota
	// Background is the class of events, timers, jobs, expiry and the upkeep of read models.
	Background
	// Classes is the number of classes.
	Classes
)

// LargeWork is the reservation, in bytes, from which work counts as large.
const LargeWork = 64 << 10

// The pools are numbered with poolBits bits: one for the class, and one for the size.
const (
	poolBits  = 2
	poolCount = 1 << poolBits
)

// Memory is a node's budget for work in progress. It consists of four equal pools, for the small and the large work of
// each Class, so that none of these can starve another. Searches, decoded requests, JSON and calls to sinks have
// further pools, because they hold their memory while they wait for other pools or systems. It is safe for concurrent
// use.
//
// Waiting cannot deadlock. An activation joins a queue only when it holds nothing. While it holds memory, it waits only
// for a handler, the Raft log or a flush, and none of these reserves any. The holders of the further pools may wait for
// an activation's pool, but no activation waits for theirs.
type Memory struct {
	limit    func() int64
	heapFull func() bool
	patience time.Duration
	pools    [poolCount]Pool
	searches Pool
	requests Pool
	json     Pool
	window   commitWindow

	mu        sync.Mutex
	sinks     map[sinkPool]*Pool
	sinkPools atomic.Int64 // len(sinks), for readers that do not take the lock
}

// sinkPool names the pool for the small or the large calls to one sink.
type sinkPool struct {
	sink  string
	large bool
}

// NewMemory returns a budget of limit() bytes, which may change at any time. A Loan ends by itself after the
// time given as patience. heapFull reports whether the measured heap is near its limit.
func NewMemory(limit func() int64, heapFull func() bool, patience time.Duration) *Memory {
	m := &Memory{limit: limit, heapFull: heapFull, patience: patience, sinks: map[sinkPool]*Pool{}}
	m.searches.memory, m.requests.memory, m.json.memory = m, m, m
	m.window.size.Store(open)
	for i := range m.pools {
		p := &m.pools[i]
		p.memory, p.index = m, int64(i)
		p.turns.pool, p.turns.ended.L = p, &p.turns.mu
	}
	return m
}

// Pool returns the pool for work of the given class and size.
func (m *Memory) Pool(class Class, bytes int64) *Pool {
	if bytes >= LargeWork {
		return &m.pools[2*class+1]
	}
	return &m.pools[2*class]
}

// Searches returns the pool for the large answers of lists and change streams. It makes only loans.
func (m *Memory) Searches() *Pool { return &m.searches }

// Requests returns the pool for commands and queries that are far larger once they are decoded. It makes only loans.
func (m *Memory) Requests() *Pool { return &m.requests }

// JSON returns the pool for converting large messages from and to JSON. It makes only loans.
func (m *Memory) JSON() *Pool { return &m.json }

// RequestForSink is like [Pool.Request], but uses a pool of the sink to.Kind, so that a sink that hangs delays no
// other.
func (m *Memory) RequestForSink(to model.Ref, bytes int64, granted func(*Loan)) *Loan {
	m.mu.Lock()
	defer m.mu.Unlock()
	name := sinkPool{to.Kind, bytes >= LargeWork}
	if m.sinks[name] == nil {
		m.sinks[name] = &Pool{memory: m, sink: true}
		m.sinkPools.Add(1)
	}
	return m.sinks[name].Request(to, bytes, granted)
}

// Tidy removes the unused pools of sinks, which leaves more for the others.
func (m *Memory) Tidy() {
	m.mu.Lock()
	defer m.mu.Unlock()
	maps.DeleteFunc(m.sinks, func(_ sinkPool, p *Pool) bool { return p.waiters.Load() == 0 && p.used.Load() == 0 })
	m.sinkPools.Store(int64(len(m.sinks)))
}

// all yields every pool.
func (m *Memory) all(yield func(*Pool) bool) {
	for i := range m.pools {
		if !yield(&m.pools[i]) {
			return
		}
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	if yield(&m.searches) && yield(&m.requests) && yield(&m.json) {
		maps.Values(m.sinks)(yield)
	}
}

// Reserved returns the number of bytes that are reserved in all pools.
func (m *Memory) Reserved() (bytes int64) {
	for p := range m.all {
		bytes += p.used.Load()
	}
	return bytes
}

// Waiting returns the number of requests that wait for memory, and how long the oldest has waited.
func (m *Memory) Waiting() (requests int, longest time.Duration) {
	for p := range m.all {
		p.mu.Lock()
		requests += p.queue.Len()
		for oldest := range p.queue.Oldest {
			longest = max(longest, time.Since(oldest.requested))
		}
		p.mu.Unlock()
	}
	return requests, longest
}

// Pool is one part of a Memory. Kinds and tenants take turns, and each gets its requests granted in their order
// of arrival. While the pool is below its limit it grants a request of any size, so no work is too large to run.
// Above it, a reserve remains for those that hold little.
type Pool struct {
	memory  *Memory
	index   int64
	sink    bool
	used    atomic.Int64
	lent    atomic.Int64 // the part of used that Lend has reserved
	waiters atomic.Int64 // the length of the queue, for readers that do not take the lock
	turns   turns
	shares  fair.Shares

	mu      sync.Mutex
	queue   fair.Queue[*Loan]
	woken   int // the granted loans of RequestWakeup that have not been returned
	bound   fair.Bound
	granted time.Time // when a waiting request was last granted
}

// Large reports whether the pool is for large work.
func (p *Pool) Large() bool { return p.index&1 == 1 }

// limit returns the bytes from which the pool makes work wait. While commits are slow, that is less than its memory.
func (p *Pool) limit() int64 {
	if p.turns.pool == nil { // its work commits nothing
		return p.budget()
	}
	return min(p.budget(), p.memory.window.size.Load()+p.lent.Load())
}

// budget returns the pool's part of the memory.
func (p *Pool) budget() int64 {
	if p.sink { // the sinks' pools share twice the size of another pool
		return max(1, p.memory.limit()/(poolCount/2)/max(1, p.memory.sinkPools.Load()))
	}
	return max(1, p.memory.limit()/poolCount)
}

// overdraft is how many times its limit a pool may hold of what handlers have created after they were admitted.
const overdraft = 3

// Overdrawn reports whether others than the caller, who holds the given bytes, have taken the pool far beyond its
// limit.
func (p *Pool) Overdrawn(own int64) bool { return (p.used.Load()-own)/overdraft >= p.budget() }

// Saturated reports whether the work that p has started since it granted a request leaves no room for that request.
// The request's own loan does not count, or it could be granted and withdrawn forever.
func (p *Pool) Saturated(granted *Loan) bool {
	return p.turns.crowded() || !p.Large() && p.Overdrawn(granted.Bytes())
}

// add changes the number of reserved bytes, and returns the previous number.
func (p *Pool) add(bytes int64) (before int64) {
	before = p.used.Add(bytes) - bytes
	if bytes < 0 && p.waiters.Load() > 0 {
		p.grant()
	}
	return before
}

// grant serves requests until the pool is full, has no turn, or has woken enough callers.
func (p *Pool) grant() {
	p.mu.Lock()
	defer p.mu.Unlock()
	fits := func(l *Loan) bool { return l.returned || p.shares.Allows(l.owner, p.used.Load(), p.limit()) }
	for p.woken < maxWoken && p.queue.HasReady(fits) && p.turns.admits() {
		l, ok := p.queue.PopFunc(fits)
		if !ok {
			return
		}
		p.measure(l)
		if !l.returned {
			if l.Refusal == nil {
				l.begin()
			}
			l.granted(l)
		}
		p.waiters.Add(-1)
	}
}

// measure tells the pool's bound of a request that leaves the queue, and marks one that has become late. The caller
// holds mu.
func (p *Pool) measure(l *Loan) {
	if l.call == nil {
		return
	}
	now := time.Now()
	if p.bound.Late(now, l.requested, l.work.Deadline) {
		l.Refusal = p.refuse(now, l.work)
	} else if !l.returned {
		p.bound.Served(1, min(now.Sub(l.requested), now.Sub(p.granted)), time.Duration(p.memory.window.latency.Load()))
		p.granted = now
	}
}

// refuse counts a refusal, and returns its error. The caller holds mu.
func (p *Pool) refuse(now time.Time, w fair.Work) error {
	limit, cause := p.memory.bottleneck()
	return model.Errorf(model.Overloaded, "the node is overloaded, because %s: retry later with the same key", cause).
		With("limit", limit).Retry(p.bound.Refuse(now, w))
}

// These are the names under which errors report that a call would wait too long for a pool.
const (
	MemoryLimit  = "memory.Delay"
	CommitsLimit = "commits.Delay"
)

// bottleneck says why the pools are full.
func (m *Memory) bottleneck() (limit, cause string) {
	if m.CommitsAreSlow() {
		return CommitsLimit, "it gets more data than the cluster can commit"
	}
	return MemoryLimit, "its memory for work in progress is full"
}

// Problems lists a node whose pools keep refusing calls.
func (m *Memory) Problems(node string) []*writv1.Problem {
	for i := range m.pools {
		p := &m.pools[i]
		p.mu.Lock()
		o, _ := p.bound.Overload(time.Now())
		p.mu.Unlock()
		if o.For >= fair.Calm {
			limit, cause := m.bottleneck()
			return []*writv1.Problem{problem.New(problem.NodeOverloaded, &writv1.Subject{Node: node},
				"the node has refused %d calls in the last %v under the limit %s, because %s. Its commits take %v",
				o.Refused, o.For.Round(time.Second), limit, cause, time.Duration(m.window.latency.Load()).Round(time.Millisecond))}
		}
	}
	return nil
}

// Loan is a fixed number of bytes that is reserved in a pool, or that waits to be.
type Loan struct {
	pool      *Pool
	owner     fair.Owner
	bytes     int64
	requested time.Time
	granted   func(*Loan)
	wakeup    bool // made by RequestWakeup
	lent      bool // made by Lend
	// call is the client's call for which RequestWakeup has made the request, or nil. work describes it.
	call *Call
	work fair.Work
	// Refusal is set if that call has waited too long, and must be refused with it. The callback then runs without
	// any bytes having been reserved.
	Refusal error

	// The pool's mutex guards these fields.
	expiry   *time.Timer // nil until the bytes are reserved
	returned bool
}

// Request queues a request for memory. The callback runs once the bytes are reserved, and must not block or
// use the pool. The caller must hold no other memory while it waits, or waiting could deadlock.
func (p *Pool) Request(owner model.Ref, bytes int64, granted func(*Loan)) *Loan {
	return p.enqueue(&Loan{owner: kindOf(owner), bytes: bytes, granted: granted})
}

// maxWoken limits the callers of RequestWakeup that a pool wakes at once. The memory suffices for thousands of
// small calls, but most of them would find no turn, and would lose their place in the queue.
const maxWoken = 64

// RequestWakeup is like Request, for a caller that returns the loan as soon as it has seen it granted. It returns an
// error instead if a client's call would wait too long.
func (p *Pool) RequestWakeup(c *Call, bytes int64, granted func(*Loan)) (*Loan, error) {
	l := &Loan{owner: kindOf(c.Ref), bytes: bytes, granted: granted, wakeup: true}
	if c.sheddable() {
		l.call, l.work = c, c.work()
		if err := p.admit(l); err != nil {
			return nil, err
		}
	}
	return p.enqueue(l), nil
}

func (p *Pool) admit(l *Loan) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	if now := time.Now(); !p.bound.Admits(now, l.work, p.queue.Ahead(l.owner.Kind, l.owner.Tenant)) {
		return p.refuse(now, l.work)
	}
	return nil
}

// Call returns the client's call for which RequestWakeup has made the request, or nil.
func (l *Loan) Call() *Call { return l.call }

func (p *Pool) enqueue(l *Loan) *Loan {
	l.pool, l.requested = p, time.Now()
	p.mu.Lock()
	p.queue.Push(l, l.owner.Kind, l.owner.Tenant)
	p.waiters.Add(1)
	p.mu.Unlock()
	p.grant()
	return l
}

// Await is like Request, but blocks until the bytes are reserved. It returns nil if ctx ends first.
func (p *Pool) Await(ctx context.Context, owner model.Ref, bytes int64) *Loan {
	granted := make(chan struct{})
	l := p.Request(owner, bytes, func(*Loan) { close(granted) })
	select {
	case <-granted:
		return l
	case <-ctx.Done():
		l.Return()
		return nil
	}
}

// Lend reserves memory at once, even if the pool is full. It is for work that the pool has admitted already.
func (p *Pool) Lend(owner model.Ref, bytes int64) *Loan {
	l := &Loan{pool: p, owner: kindOf(owner), bytes: bytes, lent: true}
	p.lent.Add(bytes)
	p.mu.Lock()
	defer p.mu.Unlock()
	l.begin()
	return l
}

// begin reserves the loan's bytes. They are returned after a while at the latest, so that a borrower that
// hangs cannot block the pool. The caller holds the pool's mutex.
func (l *Loan) begin() {
	l.pool.used.Add(l.bytes)
	l.pool.shares.Add(l.owner, l.bytes)
	if l.wakeup {
		l.pool.woken++
	}
	l.expiry = time.AfterFunc(l.pool.memory.patience, l.Return)
}

// Bytes returns the size of the loan, which may be nil.
func (l *Loan) Bytes() int64 {
	if l == nil {
		return 0
	}
	return l.bytes
}

// Return gives the bytes back, or withdraws the request if it still waits. Only the first call has an effect,
// and the loan may be nil.
func (l *Loan) Return() {
	if l == nil {
		return
	}
	l.pool.mu.Lock()
	held := l.expiry != nil && !l.returned
	l.returned = true
	if held {
		l.expiry.Stop()
		if l.wakeup {
			l.pool.woken--
		}
	}
	l.pool.mu.Unlock()
	if held {
		if l.lent {
			l.pool.lent.Add(-l.bytes)
		}
		l.pool.shares.Add(l.owner, -l.bytes)
		l.pool.add(-l.bytes)
	}
}

// Reservation is a changing number of bytes that one activation holds in one pool. Unlike a Loan, it needs
// neither an allocation nor, while the pool has plenty of room, a lock.
type Reservation struct {
	// Owner must be set before the first use.
	Owner  *model.Ref
	packed atomic.Int64 // from the high bits to the low ones: the bytes, inShares and the pool's index
}

const (
	inShares   = 1 << poolBits // set if the pool's shares include the reservation
	bytesShift = poolBits + 1
)

// Bytes returns the number of bytes that are reserved.
func (r *Reservation) Bytes() int64 { return r.packed.Load() >> bytesShift }

// Set changes the reservation to the given number of bytes in the pool p, even if p is full.
func (r *Reservation) Set(p *Pool, bytes int64) { r.set(p, bytes) }

// set is like Set, and returns how many bytes were reserved in p before.
func (r *Reservation) set(p *Pool, bytes int64) (before int64) {
	packed := bytes<<bytesShift | p.index
	if bytes > 0 && fair.Contended(p.used.Load()+bytes, p.limit()) {
		packed |= inShares
		p.shares.Add(kindOf(*r.Owner), bytes)
	}
	old := r.packed.Swap(packed)
	from, held := &p.memory.pools[old&(poolCount-1)], old>>bytesShift
	if old&inShares != 0 {
		from.shares.Add(kindOf(*r.Owner), -held)
	}
	if from != p && held > 0 {
		from.add(-held)
		held = 0
	}
	return p.add(bytes - held)
}

// TryGrow is like Set, but changes nothing and returns false if p is full or others wait for it. The
// reservation must be empty or in p.
func (r *Reservation) TryGrow(p *Pool, bytes int64) bool {
	if p.waiters.Load() > 0 || p.turns.crowded() {
		return false
	}
	held := r.Bytes()
	if r.set(p, bytes) >= p.limit() {
		r.set(p, held)
		return false
	}
	return true
}

// WriteOff empties a reservation whose owner hangs. Any goroutine may call it. The owner's next call of Set
// restores the reservation.
func (m *Memory) WriteOff(r *Reservation) { r.set(&m.pools[0], 0) }
