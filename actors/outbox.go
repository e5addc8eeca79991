package actors

import (
	"time"

	"github.com/asynkron/protoactor-go/actor"

	"writ/actors/entity"
	"writ/internal/util/protoref"
	recordv1 "writ/proto/writ/record/v1"
)

// outbox is an activation's side of its lanes: it gives out lane sequences and tells
// its relay of committed rows. Everything else about a lane is the relay's.
type outbox struct {
	// numbered is the last sequence given out in every lane that has rows in flight, and
	// in up to lanesKept others. For the rest the store is right.
	numbered smallMap[entity.Ref, uint64]

	relay *actor.PID  // nil: none
	work  []any       // for the relay, at the end of this turn
	used  bool        // it has had work since the last check
	check *time.Timer // nil: the relay reports when it has drained
	again bool        // this activation has had a relay before
	// first is a lane that was read before the first relay started, and saves that relay the
	// lookup. Only a relay changes a lane, apart from adding rows, which it is told of.
	first *lane
	// changes are the calls of operators that the relay has not answered.
	changes map[*laneChange]*call
	stops   bool // the relay has been asked to end
	fails   bool // it has ended by itself, or did not start
}

// loadLanes counts the rows that earlier activations have left, and has them sent.
func (a *activation) loadLanes(lanes map[entity.Ref]*recordv1.Lane) {
	var waiting waitingLanes
	for to, l := range lanes {
		a.entry.pending.Add(int64(l.GetNumbered() - l.GetConfirmed()))
		if stateOf(l).open() {
			waiting = append(waiting, to)
		}
	}
	if len(waiting) > 0 {
		a.giveRelay(waiting)
	}
}

func (a *activation) outboxIsFull() bool {
	return a.entry.pending.Load() >= int64(a.rt.cfg.Limits.Outbox)
}

// numbered is the last lane sequence given out.
func (a *activation) numbered(to entity.Ref) (uint64, error) {
	if n, ok := a.out.numbered.lookup(to); ok {
		return n, nil
	}
	var stored *recordv1.Lane
	var err error
	if a.sequence > a.floor { // else it has never emitted, and has no lanes
		stored, err = a.shard.store.Lane(a.ref, to)
	}
	if err != nil {
		a.rt.log.Error("cannot read a lane", a.attr(), errAttr(err))
		return 0, entity.Errorf(entity.NotExecuted, "a lane could not be read: retry with the same key; the log of node %s says why", a.rt.cfg.Node)
	}
	if !a.out.again && a.out.first == nil {
		a.out.first = newLane(to, stateOf(stored))
	}
	if stored.GetClosing() {
		return 0, entity.Errorf(entity.NotExecuted, "the entity's former lane to %v is being purged: retry with the same key", to)
	}
	return stored.GetNumbered(), nil
}

// number takes note of rows that were given their numbers.
func (a *activation) number(rows []*recordv1.Row) {
	for _, row := range rows {
		a.out.numbered.set(protoref.Entity(row.GetDestination()), row.GetLaneSequence())
	}
	a.sequence += uint64(len(rows))
	a.entry.pending.Add(int64(len(rows)))
}

// committedRows takes in rows that are there to be sent now.
func (a *activation) committedRows(commit *recordv1.Commit) {
	kept := lanesKept
	if a.outCalls != nil {
		kept = 0 // a purge outdates a number, and a sink's refused record loses the result of a call
	}
	for _, row := range commit.GetRows() {
		if to := protoref.Entity(row.GetDestination()); a.out.numbered.len() > kept && a.out.numbered.get(to) == row.GetLaneSequence() {
			a.out.numbered.delete(to)
		}
	}
	if len(commit.GetRows()) > 0 {
		a.giveRelay(commit)
	}
}

func (a *activation) giveRelay(work any) {
	a.entry.relaying.Add(1)
	a.out.used = true
	a.out.work = append(a.out.work, work)
}

// wakeRelay passes work on to the relay, which it starts if need be. It is called after
// every message. Work that finds no relay stays counted: the next activation does it.
func (a *activation) wakeRelay(c actor.Context) {
	o := &a.out
	if o.stops && a.phase == active {
		return // an idle relay is ending: the work is for the next one
	}
	if len(o.work) > 0 && o.relay == nil && a.phase == active {
		a.startRelay(c)
	}
	if o.relay != nil {
		for _, work := range o.work {
			a.rt.send(o.relay, work)
		}
	}
	clear(o.work)
	o.work = o.work[:0]
}

// startRelay starts a relay. The first one of an activation ends as soon as it has drained
// the outbox, since most entities emit once and are then idle. One that emits again keeps its
// relay until that has had nothing to do for relayTicks.
func (a *activation) startRelay(c actor.Context) {
	r := &relay{rt: a.rt, shard: a.shard, leadership: a.leadership, entry: a.entry, ref: a.ref, name: a.name, owner: a.self, reports: !a.out.again}
	a.out.used = a.out.again
	if a.out.again {
		a.checkRelayLater()
	}
	if l := a.out.first; l != nil {
		r.lanes.set(l.to, l)
	}
	a.out.again, a.out.first = true, nil
	var err error
	if a.out.relay, err = a.rt.spawn(c, r); err != nil {
		a.rt.log.Error("cannot start a relay", a.attr(), errAttr(err))
		a.relayEnded()
	}
}

// checkRelay tells an activation that its relay may be idle.
type checkRelay struct{}

const relayTicks = 2

func (a *activation) checkRelayLater() {
	after := relayTicks * a.rt.cfg.tick()
	if a.out.check != nil {
		a.out.check.Reset(after)
		return
	}
	rt, self := a.rt, a.self
	a.out.check = time.AfterFunc(after, func() { rt.send(self, checkRelay{}) })
}

// checkRelay ends a relay that has had no new work since the last check, or since its start.
func (a *activation) checkRelay() {
	switch o := &a.out; {
	case o.relay == nil:
	case o.used || a.entry.relaying.Load() > 0 || !a.queue.empty():
		o.used = false
		a.checkRelayLater()
	default:
		o.numbered.clear()
		a.endRelay(false)
	}
}

// endRelay asks the relay to end, once. now: without waiting for its records.
func (a *activation) endRelay(now bool) {
	if a.out.relay == nil || (a.out.stops && !now) {
		return
	}
	a.out.stops = true
	a.rt.send(a.out.relay, endRelay{now: now})
}

// relayEnded takes note that the relay is gone.
func (a *activation) relayEnded() {
	if !a.out.stops { // read everything again, but not at once
		a.out.fails = true
		a.breakOff()
	}
	if a.out.check != nil {
		a.out.check.Stop()
	}
	a.out.relay, a.out.stops, a.out.check = nil, false, nil
	if a.phase == active {
		return
	}
	for _, c := range a.out.changes {
		c.refuse(entity.Errorf(entity.OutcomeUnknown, "the lane's source entity stopped on node %s before the change was committed: try again", a.rt.cfg.Node))
	}
	a.out.changes = nil
}
