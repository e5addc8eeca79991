package remote

import (
	"errors"
	"math"
	"slices"

	"writ/base/workerproto"
)

// ErrFull says that workers are connected, but none takes another call of a function now. That is a normal wait.
var ErrFull = errors.New(`all workers have reached the function's "limit"`)

// Demand is a call's need for a place in a worker. A sink meets it before it records an attempt, so that a call which
// waits is not in doubt, and its timeout does not run. Its methods accept nil, and are safe for concurrent use.
type Demand struct {
	Pool     *Pool
	Function workerproto.Function
	// Kind returns the function's kind, or nil. A deploy can change it while the call waits.
	Kind func() *Kind
	// SparesLast marks a repetition beside an attempt that still runs. It must leave a place for other calls, and does not
	// wait for that in a queue, where it would block them: see [Demand.HasSpare].
	SparesLast bool

	reserved bool // the pool's mutex protects it
}

// IsLimited reports whether a worker has a limit for the function.
func (d *Demand) IsLimited() bool {
	if d == nil {
		return false
	}
	d.Pool.mu.Lock()
	defer d.Pool.mu.Unlock()
	return slices.ContainsFunc(d.Pool.conns, func(c *conn) bool { return c.placesOf(d.Function) != nil })
}

// HasSpare reports whether the call would leave a place that is free, or that this node knows to become free soon.
// hasQueued says that the call has waited for its place. The free ones then do not suffice, because all nodes learn of them
// at the same time.
func (d *Demand) HasSpare(hasQueued bool) bool {
	kind := d.Kind()
	d.Pool.mu.Lock()
	defer d.Pool.mu.Unlock()
	return kind == nil || d.hasSpare(kind, hasQueued)
}

// hasSpare implements HasSpare. The caller holds the pool's mutex.
func (d *Demand) hasSpare(kind *Kind, hasQueued bool) bool {
	var free, timely int64
	for _, c := range d.Pool.conns {
		if c.runsFunctionsOf(kind) && c.takesCalls() {
			free += int64(c.room(d.Function))
			timely += int64(c.timelyCalls(d.Function))
		}
	}
	return free+timely > 1 && (timely > 0 || !hasQueued)
}

// CountNoWorker counts a wait for a missing worker like that of a handler.
func (d *Demand) CountNoWorker() {
	if kind := d.Kind(); kind != nil {
		d.Pool.count(kind.App, NoWorker)
	}
}

// Obstacle returns why the call must wait, or nil.
func (d *Demand) Obstacle() error { return d.check(false) }

// Reserve is like Obstacle. If the call may start, it also keeps a place for it until it is sent or released.
func (d *Demand) Reserve() error { return d.check(true) }

func (d *Demand) check(reserves bool) error {
	if d == nil {
		return nil
	}
	p, kind := d.Pool, d.Kind()
	if kind == nil { // the attempt reports that
		return nil
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	switch free, served := d.free(kind); {
	case !served:
		return ErrNoWorker
	case free <= 0:
		return ErrFull
	case reserves:
		d.reserved = true
		p.reserved[d.Function]++
	}
	return nil
}

// free returns the places that no other call has taken or reserved, and whether a worker has room or will have it. The
// caller holds the pool's mutex.
func (d *Demand) free(kind *Kind) (room int64, served bool) {
	p := d.Pool
	for _, c := range p.conns {
		switch {
		case !c.runsFunctionsOf(kind):
		case c.late || c.Leaving:
			served = served || c.room(d.Function) == 0
		case c.isUnintroduced():
			served = true
		default:
			served = true
			room += int64(c.room(d.Function))
		}
	}
	if d.reserved {
		room++
	}
	return room - p.reserved[d.Function], served
}

// Release gives up the place of a call that has not been sent.
func (d *Demand) Release() {
	if d != nil {
		d.Pool.mu.Lock()
		defer d.Pool.mu.Unlock()
		d.release()
	}
}

// release implements Release. The caller holds the pool's mutex.
func (d *Demand) release() {
	if d == nil || !d.reserved {
		return
	}
	d.reserved = false
	d.Pool.reserved[d.Function]--
	if d.Pool.reserved[d.Function] == 0 {
		delete(d.Pool.reserved, d.Function)
	}
}

// RoomChanged receives a value when a waiting [Demand] may be met.
func (p *Pool) RoomChanged() <-chan struct{} { return p.roomChanged }

// The callers of the remaining methods hold the pool's mutex.

func (c *conn) runsFunctionsOf(kind *Kind) bool {
	return c.functions && c.App == kind.App && c.Manifest == kind.Manifest && c.mayKind(kind.Name)
}

func (c *conn) takesCalls() bool { return !c.late && !c.Leaving && !c.isUnintroduced() }

// timelyCalls counts the places that this node's attempts hold within their timeout, except for repetitions that may hang.
func (c *conn) timelyCalls(function workerproto.Function) (n int) {
	for _, f := range c.calls {
		switch {
		case f.call.Function() != function || f.abandoned || f.large.size > 0: // a large reply waits without its place
		case f.answered != nil:
			if f.held != nil && f.held.Timeout > 0 && !f.held.InDoubt {
				n++
			}
		case f.call.Number > c.placesUpTo: // the worker may still refuse it
		case f.custody.Demand == nil || !f.custody.Demand.SparesLast:
			n++
		}
	}
	return n
}

// isUnintroduced reports whether a new worker has yet to name its limits and its orphans.
func (c *conn) isUnintroduced() bool { return c.reports && c.pongs == 0 }

// placesOf returns the worker's latest report on a function, or nil if that has no limit.
func (c *conn) placesOf(function workerproto.Function) *workerproto.Places {
	if i := slices.IndexFunc(c.places, func(p workerproto.Places) bool { return p.Function == function }); i >= 0 {
		return &c.places[i]
	}
	return nil
}

// room returns how many more calls of a function the worker takes, unless another node is quicker.
func (c *conn) room(function workerproto.Function) int {
	places := c.placesOf(function)
	if places == nil {
		return math.MaxInt32
	}
	free := min(places.Free, math.MaxInt32)
	for _, f := range c.calls {
		if f.call.Number > c.placesUpTo && f.answered == nil && f.call.Function() == function {
			free--
		}
	}
	return max(0, free)
}

// refused notes that a worker had no place for a call. Its report may arrive later.
func (c *conn) refused(f *functionCall) {
	places := c.placesOf(f.call.Function())
	if places != nil && f.call.Number > c.placesUpTo && f.answered == nil {
		places.Free = 0
	}
	// Otherwise the Demand would be met again at once, so the refusal counts as any NotYet.
	f.refused = places != nil || c.Leaving
}

func isRefusal(returned *workerproto.Frame) bool {
	return returned != nil && returned.Return.Result.NotYet != nil && returned.Return.Result.NotYet.Full
}
