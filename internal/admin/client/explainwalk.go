package client

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"slices"
	"strings"

	nodev1 "writ/proto/writ/node/v1"
	recordv1 "writ/proto/writ/record/v1"
)

// emitted tells where a command's events went, and how far what came of them is.
// Their rows may be gone: the outcome names them by lane.
func (x *explainer) emitted(ctx context.Context, ref *recordv1.Ref, seen *nodev1.InspectResponse, outcome *recordv1.Outcome) {
	if outcome.GetRows() == 0 {
		return
	}
	x.say(0, "It emitted %s.", events(uint64(outcome.GetRows())))
	if len(outcome.GetEmitted()) == 0 {
		x.say(1, "They went to too many lanes for the stored outcome to list, so they cannot be followed.")
		return
	}
	// Twice: events may move on while the walk goes from entity to entity. Where
	// nobody has emitted anything between the two, they have not.
	quiet := &explainer{admin: x.admin, out: io.Discard, now: x.now}
	before := quiet.walk(ctx, ref, seen, outcome)
	w := x.walk(ctx, ref, seen, outcome)
	switch {
	case w.waiting() > 0:
		x.say(0, "%s downstream and may result from it.", events(w.waiting())+wait(w.waiting()))
	case len(w.missed) > 0:
		x.say(0, "Nothing that was checked is waiting, but not everything could be checked: %s.", firstFew(w.missed))
	case w.numbered != before.numbered:
		x.say(0, "Nothing waits downstream, but events moved during the check: run it again.")
	default:
		x.say(0, "Nothing waits downstream: everything that it caused has been applied.")
	}
}

// walk follows a command's events from entity to entity.
func (x *explainer) walk(ctx context.Context, ref *recordv1.Ref, seen *nodev1.InspectResponse, outcome *recordv1.Outcome) *walk {
	w := &walk{seen: map[string]bool{}, lanes: map[[2]string]uint64{}}
	own := map[*Hop]uint64{}
	for _, e := range outcome.GetEmitted() {
		to := &recordv1.Ref{Tenant: ref.GetTenant(), Kind: e.GetKind(), Id: e.GetId()}
		there, err := x.admin.Inspect(ctx, &nodev1.InspectRequest{Entity: to, Source: ref})
		if err != nil {
			x.say(1, "%s in its lane to %s: its leader does not answer (%v).", rowsOf(e), NameOf(to), Plain(err.Error()))
			w.miss("the leader of %s does not answer", NameOf(to))
			stop := x.causalTrace.lane(ref, to)
			stop.Maybe, stop.Text = false, cmp.Or(stop.Text, "Its leader does not answer.")
			continue
		}
		last := e.GetLaneSequence() + uint64(e.GetRows()) - 1
		open := laneTo(seen, to)
		lane := open.GetLane()
		x.say(1, "%s in its lane to %s: %s.", rowsOf(e), NameOf(to), delivered(open, last, there.GetApplied()))
		stop := x.draw(ctx, ref, to, open, last)
		own[stop] = last
		stop.Maybe, stop.Via = false, cmp.Or(stop.event, events(uint64(e.GetRows())))
		x.calls(2, stop, false, there.GetLedger(), ref, e.GetLaneSequence(), last)
		if open == nil { // not among the lanes that are shown
			w.miss("the lane from %s to %s is not among those that are shown", NameOf(ref), NameOf(to))
		} else if lane.GetConfirmed() < last {
			w.waits(ref, to, last-lane.GetConfirmed())
		}
		x.onward(ctx, 2, to, there, w)
	}
	// A walk that comes back to the command's own lanes finds later calls there.
	for stop, last := range own {
		stop.Next = slices.DeleteFunc(stop.Next, func(call *Hop) bool { return call.row > last })
	}
	return w
}

// walk is a walk along lanes, from entity to entity.
type walk struct {
	seen     map[string]bool
	numbered uint64   // events, of all entities seen
	missed   []string // what was not looked at, and why
	// lanes are the events that wait, by source and destination: a walk may come
	// back to a lane that it has counted.
	lanes map[[2]string]uint64
}

// miss notes that something was not looked at.
func (w *walk) miss(format string, args ...any) {
	if text := fmt.Sprintf(format, args...); !slices.Contains(w.missed, text) {
		w.missed = append(w.missed, text)
	}
}

// firstFew names the beginning of a list, and counts the rest.
func firstFew(list []string) string {
	if more := len(list) - few; more > 0 {
		return fmt.Sprintf("%s; and %d more", strings.Join(list[:few], "; "), more)
	}
	return strings.Join(list, "; ")
}

// waits notes that events wait in a lane.
func (w *walk) waits(from, to *recordv1.Ref, n uint64) {
	lane := [2]string{NameOf(from), NameOf(to)}
	w.lanes[lane] = max(w.lanes[lane], n)
}

// waiting are the events that wait.
func (w *walk) waiting() (n uint64) {
	for _, waits := range w.lanes {
		n += waits
	}
	return n
}

const (
	// entitiesWalked bounds a walk.
	entitiesWalked = 32
	// few is how much of a list is named.
	few = 3
)

// onward tells what an entity has emitted, whatever it came of: what is confirmed
// keeps no mark of the event that it came of. Where all is confirmed, all that came
// of one event is as well.
func (x *explainer) onward(ctx context.Context, depth int, at *recordv1.Ref, seen *nodev1.InspectResponse, w *walk) {
	if w.seen[NameOf(at)] {
		return
	}
	w.seen[NameOf(at)] = true
	// Only what it emits counts: the statement has more sources than are ever shown.
	if seen.GetCut() {
		w.miss("%s has more outgoing lanes than the %d that are shown", NameOf(at), len(seen.GetOutgoing()))
	}
	for _, l := range seen.GetOutgoing() {
		to, lane := l.GetDestination(), l.GetLane()
		pending := lane.GetNumbered() - lane.GetConfirmed()
		w.numbered += lane.GetNumbered()
		text := "all acknowledged"
		if pending > 0 {
			text = events(pending) + wait(pending)
			w.waits(at, to, pending)
		}
		x.say(depth, "%s has emitted %s to %s: %s.", NameOf(at), events(lane.GetNumbered()), NameOf(to), text)
		stop := x.causalTrace.lane(at, to)
		if stop.State == "" {
			x.draw(ctx, at, to, l, lane.GetNumbered()).Maybe = true
		}
		if w.seen[NameOf(to)] {
			continue
		}
		switch {
		case depth >= explainDepth:
			w.miss("%s is beyond the maximum depth", NameOf(to))
			continue
		case len(w.seen) >= entitiesWalked:
			w.miss("more than %d entities would have to be inspected", entitiesWalked)
			continue
		}
		there, err := x.admin.Inspect(ctx, &nodev1.InspectRequest{Entity: to, Source: at})
		if err != nil {
			x.say(depth+1, "The leader of %s does not answer (%v).", NameOf(to), Plain(err.Error()))
			w.miss("the leader of %s does not answer", NameOf(to))
			continue
		}
		x.calls(depth+1, stop, true, there.GetLedger(), at, lane.GetNumbered(), lane.GetNumbered())
		x.onward(ctx, depth+1, to, there, w)
	}
}

// delivered says how far rows up to the last are.
func delivered(l *nodev1.InspectedLane, last, applied uint64) string {
	lane := l.GetLane()
	switch {
	case l == nil && applied >= last:
		return "applied once"
	case lane.GetConfirmed() >= last && lane.GetSkipped() > 0:
		return fmt.Sprintf("acknowledged; an operator has skipped %d in this lane", lane.GetSkipped())
	case lane.GetConfirmed() >= last:
		return fmt.Sprintf("applied once and acknowledged; the destination has applied the lane up to row %d", applied)
	case applied >= last && standsSkipped(l):
		return skippedHere(l)
	case applied >= last:
		return "applied; the acknowledgement is in transit"
	}
	return fmt.Sprintf("the destination has applied the lane up to row %d", applied)
}
