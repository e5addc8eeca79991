package adminclient

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	nodev1 "writ/proto/writ/node/v1"
	recordv1 "writ/proto/writ/record/v1"
)

// emitted prints where a command's events went, and whether the further events that they caused have been
// applied. It takes the destinations from the command's stored outcome, because the events themselves may
// have left the outbox.
func (x *explainer) emitted(ctx context.Context, ref *recordv1.Ref, seen *nodev1.InspectResponse, outcome *recordv1.Outcome) {
	if outcome.GetRows() == 0 {
		return
	}
	x.say(0, "It emitted %s.", events(uint64(outcome.GetRows())))
	if len(outcome.GetEmitted()) == 0 {
		x.say(1, "They went to too many lanes for the stored outcome to list, so they cannot be followed.")
		return
	}
	// Walk the lanes twice, because one walk can miss an event that reaches an entity after the walk has
	// visited that entity. If no entity has emitted anything between the two walks, no event was missed.
	quiet := &explainer{admin: x.admin, out: io.Discard, began: x.began}
	before := quiet.walk(ctx, ref, seen, outcome)
	w := x.walk(ctx, ref, seen, outcome)
	switch {
	case w.waiting() > 0:
		x.say(0, "%s downstream and may result from it.", events(w.waiting())+wait(w.waiting()))
	case len(w.missed) > 0:
		x.say(0, "Nothing that was checked is waiting, but not everything could be checked: %s.", firstFew(w.missed))
	case w.numbered != before.numbered:
		x.say(0, "Nothing waits downstream, but events moved during the check: run it again.")
	case len(w.skipped) > 0:
		x.say(0, "Nothing waits downstream, but an operator may have skipped what it caused: %s.", firstFew(w.skipped))
	default:
		x.say(0, "Nothing waits downstream: everything that it caused has been applied.")
	}
}

// walk follows a command's events from entity to entity.
func (x *explainer) walk(ctx context.Context, ref *recordv1.Ref, seen *nodev1.InspectResponse, outcome *recordv1.Outcome) *walk {
	w := &walk{seen: map[string]bool{}, lanes: map[[2]string]uint64{}, accepted: x.began.Add(-time.Duration(seen.GetKeyAge()))}
	own := map[*Hop]uint64{}
	for _, e := range outcome.GetEmitted() {
		to := &recordv1.Ref{Tenant: ref.GetTenant(), Kind: e.GetKind(), Id: e.GetId()}
		there, err := x.admin.Inspect(ctx, &nodev1.InspectRequest{Entity: to, Source: ref})
		if err != nil {
			x.say(1, "%s in its lane to %s: its leader does not answer (%v).", positionsOf(e), NameOf(to), Plain(err.Error()))
			w.miss("the leader of %s does not answer", NameOf(to))
			hop := x.causalTrace.lane(ref, to)
			hop.Maybe, hop.Text = false, cmp.Or(hop.Text, "Its leader does not answer.")
			continue
		}
		last := e.GetLaneSequence() + uint64(e.GetRows()) - 1
		open := laneTo(seen, to)
		progress := delivered(open, last, there.GetApplied())
		if open == nil && !seen.GetCut() || open.GetLane().GetBase() >= last { // a lane is removed only after all its events are acknowledged
			progress = "acknowledged; the lane was removed afterwards"
			w.skipped = append(w.skipped, fmt.Sprintf("the lane to %s was removed, and its count of skipped events with it", NameOf(to)))
			open = &nodev1.InspectedLane{Destination: to, Lane: &recordv1.Lane{Numbered: last, Confirmed: last}}
		}
		lane := open.GetLane()
		w.noteSkips(ref, to, lane)
		x.say(1, "%s in its lane to %s: %s.", positionsOf(e), NameOf(to), progress)
		hop := x.draw(ctx, ref, to, open, last)
		own[hop] = last
		hop.Maybe, hop.Via = false, cmp.Or(hop.event, events(uint64(e.GetRows())))
		x.calls(2, hop, false, there.GetLedger(), ref, e.GetLaneSequence(), last)
		if open == nil { // the listing was truncated before this lane
			w.miss("the lane from %s to %s is not among those that are shown", NameOf(ref), NameOf(to))
		} else if lane.GetConfirmed() < last {
			w.waits(ref, to, last-lane.GetConfirmed())
		}
		x.onward(ctx, 2, to, there, w)
	}
	// This command's tree of effects may include sink calls that later commands caused. Remove them. The walk
	// finds such calls if a cycle of events leads it back to the lanes that this command used.
	for hop, last := range own {
		hop.Next = slices.DeleteFunc(hop.Next, func(call *Hop) bool { return call.position > last })
	}
	return w
}

// walk collects results while following lanes from entity to entity.
type walk struct {
	seen     map[string]bool
	numbered uint64    // the total number of events that the visited entities have emitted
	missed   []string  // what could not be checked, and why
	skipped  []string  // why events that no longer wait may not have been applied
	accepted time.Time // the earliest moment at which the command may have been accepted
	// lanes holds the number of waiting events in each lane. It is keyed by emitter and destination, so that
	// a lane that is visited twice counts once.
	lanes map[[2]string]uint64
}

// miss records that something could not be checked.
func (w *walk) miss(format string, args ...any) {
	if text := fmt.Sprintf(format, args...); !slices.Contains(w.missed, text) {
		w.missed = append(w.missed, text)
	}
}

// noteSkips records whether an operator has skipped events in a lane.
func (w *walk) noteSkips(from, to *recordv1.Ref, lane *recordv1.Lane) {
	text := fmt.Sprintf("the lane from %s to %s has %s", NameOf(from), NameOf(to), count(lane.GetSkipped(), "skipped event"))
	if lane.GetSkipped() > 0 && !slices.Contains(w.skipped, text) {
		w.skipped = append(w.skipped, text)
	}
}

// firstFew joins the first few items of a list with semicolons, and adds "and N more" for the rest.
func firstFew(list []string) string {
	if more := len(list) - few; more > 0 {
		return fmt.Sprintf("%s; and %d more", strings.Join(list[:few], "; "), more)
	}
	return strings.Join(list, "; ")
}

// waits records the number of waiting events in a lane.
func (w *walk) waits(from, to *recordv1.Ref, n uint64) {
	lane := [2]string{NameOf(from), NameOf(to)}
	w.lanes[lane] = max(w.lanes[lane], n)
}

// waiting returns the number of waiting events in all visited lanes.
func (w *walk) waiting() (n uint64) {
	for _, waits := range w.lanes {
		n += waits
	}
	return n
}

const (
	// entitiesWalked limits the entities that a walk visits.
	entitiesWalked = 32
	// few is the number of items that firstFew names.
	few = 3
)

// onward reports on all outgoing lanes of an entity, and then follows those lanes recursively. It is called
// for each entity that the explained command's events have reached. It covers all events that the entity has
// emitted, because an acknowledged event leaves no record of which command caused it. If all of them are
// acknowledged, then so are the ones that this command caused.
func (x *explainer) onward(ctx context.Context, depth int, at *recordv1.Ref, seen *nodev1.InspectResponse, w *walk) {
	if w.seen[NameOf(at)] {
		return
	}
	w.seen[NameOf(at)] = true
	// Warn if the response omits some of the entity's outgoing lanes. Omitted incoming lanes need no warning:
	// they are common, and the walk does not follow them.
	if seen.GetCut() {
		w.miss("%s has more outgoing lanes than the %d that are shown", NameOf(at), len(seen.GetOutgoing()))
	}
	if (seen.GetEntity() == nil || lanesRemoved(seen)) && time.Since(w.accepted) >= time.Duration(seen.GetLanesKeptFor()) {
		w.miss("lanes from %s may have been removed since the command, so the chain cannot be followed there", NameOf(at))
	}
	for _, l := range seen.GetOutgoing() {
		to, lane := l.GetDestination(), l.GetLane()
		w.noteSkips(at, to, lane)
		pending := lane.GetNumbered() - lane.GetConfirmed()
		w.numbered += lane.GetNumbered() - lane.GetBase()
		text := "all acknowledged"
		if pending > 0 {
			text = events(pending) + wait(pending)
			w.waits(at, to, pending)
		}
		x.say(depth, "%s has emitted %s to %s: %s.", NameOf(at), events(lane.GetNumbered()-lane.GetBase()), NameOf(to), text)
		hop := x.causalTrace.lane(at, to)
		if hop.State == "" {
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
		x.calls(depth+1, hop, true, there.GetLedger(), at, lane.GetNumbered(), lane.GetNumbered())
		x.onward(ctx, depth+1, to, there, w)
	}
}

// delivered describes in words how far a lane's delivery has progressed. It considers only the events up to
// the position given as "last".
func delivered(l *nodev1.InspectedLane, last, applied uint64) string {
	lane := l.GetLane()
	switch {
	case l == nil && applied >= last:
		return "applied once"
	case lane.GetConfirmed() >= last && lane.GetSkipped() > 0:
		return fmt.Sprintf("acknowledged; an operator has skipped %d in this lane", lane.GetSkipped())
	case lane.GetConfirmed() >= last:
		return fmt.Sprintf("applied once and acknowledged; the destination has applied the lane up to position %d", applied)
	case applied >= last && stoppedAtSkipped(l):
		return skippedHere(l)
	case applied >= last:
		return "applied; the acknowledgement is in transit"
	}
	return fmt.Sprintf("the destination has applied the lane up to position %d", applied)
}
