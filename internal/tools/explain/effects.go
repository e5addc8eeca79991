package explain

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"writ/base/textutil"
	"writ/internal/tools/adminclient"

	"writ/base/record"
	nodev1 "writ/proto/writ/node/v1"
	recordv1 "writ/proto/writ/record/v1"
)

// effectsShown limits the acknowledged events in an explanation, and also the waiting ones.
const effectsShown = 50

// consequences adds what has resulted from a command, in order: its sagas, its events and its timers.
func (x *explainer) consequences(ctx context.Context, ref *recordv1.Ref, k *recordv1.Key, outcome *recordv1.Outcome) {
	w, isSaga := walkFrom(ctx, x.admin, ref, k, outcome), len(x.sagas) > 0
	for _, t := range w.timers {
		if s := t.GetTimer().GetSaga(); s != nil && !x.hasSaga(t.GetEntity(), s.GetId()) {
			x.findSagas(ctx, t.GetEntity(), &nodev1.ListSagasRequest{Saga: s.GetId()})
		}
	}
	x.addTimelines()
	x.effects(ctx, w, isSaga)
	timers := 0
	for _, t := range w.timers {
		switch record.RoleOf(t.GetName(), t.GetTimer()) {
		case record.PendingReply, record.OpenSaga, record.EndedSaga: // they are told above
		case record.KeyClaim:
		case record.OrdinaryTimer, record.Schedule, record.PostponedRequest:
			timers++
			timer := x.found.add("It has led to timer %q of %s, which sends %s at %s.", t.GetName(), adminclient.NameOf(t.GetEntity()), t.GetTimer().GetMessage().GetType(), formatTime(time.Unix(0, t.GetTimer().GetDue())))
			addTimerProblem(timer, t)
		}
	}
	for _, name := range slices.Sorted(maps.Keys(w.entities)) {
		x.addHung(name, w.entities[name])
	}
	x.conclude(ctx, w, timers)
	if id := traceID(outcome.GetTrace()); id != "" {
		x.found.add("Its trace ID is %s; the trace shows the time and attempt of each delivery.", id)
	} else if outcome.GetRows() > 0 && len(x.sagas) == 0 {
		x.found.add("It was not traced, so the times of its deliveries are not known.")
	}
}

// effects lists and draws the events that a walk has found. It only draws those that a saga's timeline covers. isSaga
// says whether the command itself is a saga.
func (x *explainer) effects(ctx context.Context, w *walk, isSaga bool) {
	steps := x.found.add("")
	if len(w.effects) > 0 && !isSaga {
		steps.text = fmt.Sprintf("It emitted %s. These are its steps, except for acknowledged ones of which no record is left:", events(uint64(w.outcome.GetRows())))
	}
	shown, omitted, next := map[bool]int{}, 0, 1
	for _, e := range w.effects {
		if !isSaga && omitted == 0 {
			addUnrecorded(steps, next, e.step-1)
		}
		next = e.step + 1
		shown[e.row != nil]++
		if shown[e.row != nil] > effectsShown {
			omitted++
			continue
		}
		x.causalTrace.join(w.root, e.from)
		describe := x.pastEffect
		if e.row != nil {
			describe = x.waitingEffect
		}
		covered := (isSaga && w.waiting(e) == 0) || x.showsOpen(e.from, e.row.GetRequest())
		if step := describe(ctx, w, e); !covered {
			steps.details = append(steps.details, step)
		}
	}
	if omitted > 0 {
		steps.add("%d more are not shown.", omitted)
	}
}

// addUnrecorded accounts for the steps from first to last, if any, which are known only because a later one exists.
func addUnrecorded(steps *finding, first, last int) {
	const why = "applied, but no record was found, because a lane remembers only its latest event"
	if first == last {
		steps.add("Step %d: %s.", first, why)
	} else if first < last {
		steps.add("Steps %d to %d: %s.", first, last, why)
	}
}

func (x *explainer) waitingEffect(ctx context.Context, w *walk, e effect) *finding {
	doubt := ""
	if e.uncertain() {
		doubt = " It names no command, but was accepted at the same time."
	}
	step := newFinding("Step %d: event %d of %s, %s, waits at position %d in its lane to %s.%s", e.step, e.row.GetSequence(), adminclient.NameOf(e.from),
		cmp.Or(e.row.GetEvent().GetType(), "skipped by an operator"), e.first, adminclient.NameOf(e.to), doubt)
	l := w.lane(e)
	if len(l.GetRows()) == 0 {
		l = x.showLane(ctx, e.from, e.to)
	}
	if len(l.GetRows()) > 0 {
		there := x.destination(ctx, l)
		x.addWhy(step, l, e.row, there)
		if call := adminclient.PendingCall(there.seen.GetLedger(), e.row); call.GetLaneSequence() == e.first && x.firstMention(call) {
			step.add("%s", callText(call))
		}
		x.drawEvent(l, e.row, there)
		x.causalTrace.lane(e.from, e.to).Maybe = e.uncertain()
	}
	return step
}

// showLane returns a lane with its first waiting events. It has none if the lane cannot be read.
func (x *explainer) showLane(ctx context.Context, from, to *recordv1.Ref) *nodev1.InspectedLane {
	shown, _ := x.admin.ShowLane(ctx, &nodev1.ShowLaneRequest{Lane: &nodev1.LaneName{Source: from, Destination: to}})
	return &nodev1.InspectedLane{Destination: to, Lane: shown.GetLane().GetLane(), Rows: shown.GetRows()}
}

func (x *explainer) pastEffect(ctx context.Context, w *walk, e effect) *finding {
	hop, l, source := x.causalTrace.lane(e.from, e.to), w.lane(e), w.entities[adminclient.NameOf(e.from)]
	what, progress, state := fmt.Sprintf("position %d in the lane", e.first), "applied once and acknowledged", adminclient.Confirmed
	if e.last > e.first {
		what = fmt.Sprintf("positions %d to %d in the lane", e.first, e.last)
	}
	switch lane := l.GetLane(); {
	case e.first == 0:
		what, progress = "an event", "applied once"
	case source == nil:
		progress, state = "the lane could not be read", ""
	case l == nil || lane.GetBase() >= e.last: // a lane is removed only after all its events are acknowledged
		progress = "acknowledged; the lane was removed afterwards"
	case w.waiting(e) > 0:
		progress, state = "not acknowledged yet", x.draw(ctx, e.from, e.to, l, e.last).State
	case lane.GetSkipped() > 0:
		progress = fmt.Sprintf("acknowledged; an operator has skipped %s in this lane", events(lane.GetSkipped()))
		hop.Text = cmp.Or(hop.Text, fmt.Sprintf("An operator has skipped %s in this lane.", events(lane.GetSkipped())))
	}
	step := newFinding("Step %d: %s from %s to %s: %s.", e.step, what, adminclient.NameOf(e.from), adminclient.NameOf(e.to), progress)
	hop.State, hop.Via = cmp.Or(hop.State, state), cmp.Or(hop.Via, fmt.Sprint("Step ", e.step))
	if e.first != 0 {
		x.calls(step, hop, w.entities[adminclient.NameOf(e.to)].GetLedger(), e.from, e.first, e.last)
	}
	return step
}

// conclude says whether anything of the command is left to do.
func (x *explainer) conclude(ctx context.Context, w *walk, timers int) {
	var waiting uint64
	for _, e := range w.effects {
		waiting += w.waiting(e)
	}
	// Ask again, because the shards are not read at one moment, and an event can move to one that was already read.
	moved := waiting == 0 && len(w.missed) == 0 && len(w.waitingRows(ctx)) > 0
	switch {
	case waiting > 0:
		x.found.add("%s downstream.", textutil.Plural(waiting, "event waits", "events wait"))
		if len(w.missed) > 0 {
			x.found.add("There may be more, because not everything could be checked: %s.", adminclient.FirstFew(w.missed))
		}
	case len(w.missed) > 0:
		x.found.add("Nothing that was checked is waiting, but not everything could be checked: %s.", adminclient.FirstFew(w.missed))
	case moved:
		x.found.add("Its events moved during the check: run it again.")
	case slices.ContainsFunc(x.sagas, func(s *Saga) bool { return s.Open }):
	case timers > 0:
		x.found.add("None of its events waits, but %s still set.", textutil.Plural(uint64(timers), "timer is", "timers are"))
	case len(w.effects) == 0 && w.outcome.GetRows() == 0:
		x.found.add("None of its events is waiting: it emitted none, or their destinations have acknowledged them all.")
	case x.noneSkipped(ctx):
		x.found.add("Nothing waits downstream: everything that it caused has been applied.")
	default:
		x.found.add("Nothing waits downstream: each event that it caused has been applied, unless an operator has skipped it.")
	}
}

// noneSkipped reports whether it is known that no operator has ever skipped an event in this cluster.
func (x *explainer) noneSkipped(ctx context.Context) bool {
	totals, err := x.admin.CountEvents(ctx, &nodev1.CountEventsRequest{})
	return err == nil && totals.Skipped != nil && totals.GetSkipped() == 0
}
