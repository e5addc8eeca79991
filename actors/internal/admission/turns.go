package admission

import (
	"runtime"
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

const (
	// handlerBytes is what a running handler is assumed to create: a value of the largest default size, and its
	// encoding.
	handlerBytes = 8 << 20
	// The turns of a crowded pool are inspected at this interval. The inspector first yields its CPU several
	// times, so that a handler that only waits for a CPU is not mistaken for one that blocks.
	inspectionInterval = 5 * time.Millisecond
	inspectionYields   = 4
	// A handler that blocks loses its turn after blockedInspections. If the heap is full, or the handler has
	// returned and its result is being encoded, it does so only after stalledInspections.
	blockedInspections = 2
	stalledInspections = 200
)

// turns limits the handlers that run at the same time for one pool. What a handler creates is known only once
// it has returned, so without that limit a burst of small messages could allocate any amount.
type turns struct {
	pool  *Pool
	count atomic.Int64 // len(held), for readers that do not take the lock

	mu         sync.Mutex
	ended      sync.Cond
	held       []*Turn
	inspecting bool
}

// Turn is the permission to run one handler and to encode its result. The zero value holds none.
type Turn struct {
	turns       *turns // only the owner uses this field
	returned    atomic.Bool
	inspections int // turns.mu guards this field
}

// crowded reports whether no further handler may start.
func (t *turns) crowded() bool {
	running := t.count.Load()
	return running > 0 && running >= t.pool.budget()/handlerBytes*overdraft && running >= int64(runtime.GOMAXPROCS(0))
}

// Begin ends the previous turn, and waits for a new one in p. Few callers have to wait here, because a crowded
// pool admits no work.
func (turn *Turn) Begin(p *Pool) {
	turn.End()
	t := &p.turns
	t.mu.Lock()
	defer t.mu.Unlock()
	for t.crowded() {
		t.inspectLater()
		t.ended.Wait()
	}
	turn.turns, turn.inspections = t, 0
	turn.returned.Store(false)
	t.held = append(t.held, turn)
	t.count.Add(1)
}

// HandlerReturned records that the handler has returned, so that it no longer counts as one that may block.
func (turn *Turn) HandlerReturned() { turn.returned.Store(true) }

// End lets the next handler run. It does nothing if no turn is held.
func (turn *Turn) End() {
	if t := turn.turns; t != nil {
		turn.turns = nil
		t.remove(func(other *Turn) bool { return other == turn })
	}
}

// remove ends the chosen turns, and lets waiting work start.
func (t *turns) remove(chosen func(*Turn) bool) {
	t.mu.Lock()
	t.held = slices.DeleteFunc(t.held, chosen)
	left := int64(len(t.held))
	// Wake one more caller than there are free turns. That one schedules the next inspection.
	for range t.count.Swap(left) - left + 1 {
		t.ended.Signal()
	}
	t.mu.Unlock()
	if t.pool.waiters.Load() > 0 {
		t.pool.grant()
	}
}

// admits reports whether more work may start. If not, it makes sure that blocked handlers lose their turns.
func (t *turns) admits() bool {
	if !t.crowded() {
		return true
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	t.inspectLater()
	return false
}

// inspectLater schedules an inspection, unless one is pending. The caller holds mu.
func (t *turns) inspectLater() {
	if !t.inspecting {
		t.inspecting = true
		time.AfterFunc(inspectionInterval, t.inspect)
	}
}

// inspect ends the turns that have lasted too long. Work that still has to wait schedules the next inspection.
func (t *turns) inspect() {
	for range inspectionYields {
		runtime.Gosched()
	}
	t.mu.Lock()
	t.inspecting = false
	t.mu.Unlock()
	heapFull := t.pool.memory.heapFull()
	t.remove(func(turn *Turn) bool {
		turn.inspections++
		return turn.inspections >= stalledInspections || turn.inspections >= blockedInspections && !heapFull && !turn.returned.Load()
	})
}
