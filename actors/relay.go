package actors

import (
	"log/slog"
	"runtime/debug"
	"slices"
	"sync/atomic"

	"github.com/asynkron/protoactor-go/actor"

	"writ/actors/entity"
	"writ/internal/util/protoref"
	recordv1 "writ/proto/writ/record/v1"
)

// relay drains the outbox of one entity and owns its lanes. It is a child of the
// entity's activation, and lives only while there are rows to send (see
// startRelay). Lanes do not wait for each other.
type relay struct {
	// These do not change once it has started: the sender and timers read them.
	rt         *Runtime
	shard      *shard
	leadership Leadership
	entry      *entry
	ref        entity.Ref
	name       *recordv1.Ref // ref, shared by all its records
	owner      *actor.PID
	self       *actor.PID

	// lanes: all that are not at rest, and up to lanesKept others.
	lanes   smallMap[entity.Ref, *lane]
	records int // in flight
	// ending: it begins nothing more, and ends when its records have their commit results.
	ending atomic.Bool
	ended  bool
	// reports: it tells its owner when it has drained the outbox for the first time.
	reports bool
}

// lanesKept is the number of an entity's lanes up to which those at rest stay in
// memory. Busy entities emit to the same ones again; others to ever new ones.
const lanesKept = 64

// Receive takes one message. If the store or this package's own code fails, the relay
// ends and takes the activation along: the next ones read everything again.
func (r *relay) Receive(c actor.Context) {
	defer func() {
		if p := recover(); p != nil {
			r.rt.log.Error("a relay failed", r.attr(), slog.Any("panic", p), slog.String("stack", string(debug.Stack())))
			r.end(true)
		}
		if r.ending.Load() && r.records <= 0 && !r.ended {
			r.ended = true
			c.Stop(c.Self())
		}
	}()
	switch m := c.Message().(type) {
	case *actor.Started:
		r.self = c.Self()
	case *actor.Stopping:
		r.ended = true
		r.end(true)
	case endRelay:
		r.end(m.now)
	case *written:
		r.written(m)
	default:
		if !r.stopped() {
			r.work(m)
		}
	}
	if r.reports && r.entry.relaying.Load() == 0 {
		r.reports = false
		r.rt.send(r.owner, checkRelay{})
	}
}

// work takes a message that may lead to deliveries and records.
func (r *relay) work(message any) {
	switch m := message.(type) {
	case waitingLanes:
		for _, to := range m {
			r.step(r.lane(to))
		}
		r.taken()
	case *recordv1.Commit:
		r.grow(m.GetRows())
		r.taken()
	case *laneChange:
		l := r.lane(m.to)
		l.changes = append(l.changes, m)
		if l.writing {
			r.flushNow()
		}
		r.step(l)
		r.taken()
	case *job:
		r.sent(m)
		r.step(m.lane)
	case *pause:
		if m.lane.pause == m { // else it was ended before
			m.lane.endPause()
			r.step(m.lane)
		}
	case confirmDue:
		if m.lane.confirmDue != nil {
			m.lane.stopConfirmTimer()
			r.step(m.lane)
		}
	case routesChanged:
		for l := range r.lanes.values() {
			if l.pause != nil && l.pause.trouble {
				l.endPause()
				r.step(l)
			}
		}
	}
}

// taken counts off a piece of work from the activation, after the lanes that it made
// busy were counted in. What a stopped relay has left undone stays counted.
func (r *relay) taken() {
	if !r.stopped() {
		r.entry.relaying.Add(-1)
	}
}

func (r *relay) attr() slog.Attr { return slog.String("entity", r.ref.String()) }

// stopped may be called from any goroutine.
func (r *relay) stopped() bool { return r.ending.Load() || r.leadership.Context().Err() != nil }

// end has the relay end. now: without waiting for its records.
func (r *relay) end(now bool) {
	if !r.ending.Swap(true) {
		for l := range r.lanes.values() {
			r.release(l)
		}
	}
	if now {
		r.records = 0
	} else if r.records > 0 {
		r.flushNow()
	}
}

// release takes back what refers to a lane: its timers, and what operators are told.
func (r *relay) release(l *lane) {
	l.endPause()
	l.stopConfirmTimer()
	r.recover(l)
}

// lane finds a lane in memory or in the store.
func (r *relay) lane(to entity.Ref) *lane {
	l := r.lanes.get(to)
	if l == nil {
		state, _ := r.read(to)
		l = newLane(to, state)
		r.lanes.set(to, l)
	}
	return l
}

// read reads a lane's record, or ends the relay.
func (r *relay) read(to entity.Ref) (laneState, bool) {
	stored, err := r.shard.store.Lane(r.ref, to)
	if err != nil && !r.stopped() {
		r.rt.log.Error("cannot read a lane", r.attr(), errAttr(err))
		r.end(false)
	}
	return stateOf(stored), err == nil
}

// reload takes a lane's record from the store.
func (r *relay) reload(l *lane) {
	if state, ok := r.read(l.to); ok {
		r.confirmed(l, state.confirmed)
		l.state = state
	}
}

// grow takes in the rows of a commit.
func (r *relay) grow(rows []*recordv1.Row) {
	for _, row := range rows {
		if l := r.lanes.get(protoref.Entity(row.GetDestination())); l != nil && l.state.numbered >= row.GetLaneSequence() && l.quiescent() {
			// The row was delivered already, or the lane was purged and begins again.
			l.state, _ = r.read(l.to)
			l.acked = l.state.confirmed
		}
	}
	// Backwards, so that a lane is known in its whole length before it is sent.
	for _, row := range slices.Backward(rows) {
		l := r.lane(protoref.Entity(row.GetDestination()))
		l.state.numbered = max(l.state.numbered, row.GetLaneSequence())
		r.step(l, row)
	}
}

// step does what is due in a lane. It follows everything that happens to one.
func (r *relay) step(l *lane, fresh ...*recordv1.Row) {
	if r.stopped() {
		return
	}
	r.write(l)
	r.send(l, fresh)
	switch busy := !l.quiescent(); {
	case busy && !l.busy:
		l.busy = true
		r.entry.relaying.Add(1)
	case !busy && l.busy:
		l.busy = false
		r.entry.relaying.Add(-1)
		r.release(l)
	}
	if !l.busy && r.lanes.len() > lanesKept {
		r.lanes.delete(l.to)
	}
}
