package client

import (
	"cmp"
	"context"
	"fmt"
	"strings"

	"writ/actors/entity"
	nodev1 "writ/proto/writ/node/v1"
	recordv1 "writ/proto/writ/record/v1"
	sinkv1 "writ/proto/writ/sink/v1"
)

// Hop is one place on the way of a command or an event.
type Hop struct {
	// Role is "command", "event", "entity", "sink" or "receiver".
	Role  string `json:"role"`
	Name  string `json:"name"`
	State State  `json:"state,omitempty"`
	Text  string `json:"text,omitempty"`
	// Via is what travels in the lane that leads here, From its source to this Entity.
	Via    string        `json:"via,omitempty"`
	From   *recordv1.Ref `json:"from,omitempty"`
	Entity *recordv1.Ref `json:"entity,omitempty"`
	// Maybe: the lane's events may come of something else. Confirmed ones do not tell.
	Maybe bool   `json:"maybe,omitempty"`
	Next  []*Hop `json:"next,omitempty"`

	// Of a row that waits: its type, and what for in full.
	event, why string
	// row is what a call has delivered.
	row uint64
}

// causalTrace makes a tree of lanes, which may run in circles: each lane hangs on the first
// stop at its source.
type causalTrace struct{ first map[string]*Hop }

func (w *causalTrace) entity(ref *recordv1.Ref) *Hop {
	return w.reach(&Hop{Role: "entity", Name: NameOf(ref), Entity: ref})
}

func (w *causalTrace) reach(stop *Hop) *Hop {
	if w.first == nil {
		w.first = map[string]*Hop{}
	}
	w.first[stop.Name] = cmp.Or(w.first[stop.Name], stop)
	return w.first[stop.Name]
}

func (w *causalTrace) lane(from, to *recordv1.Ref) *Hop {
	stop := w.entity(from).next(&Hop{Role: "entity", Name: NameOf(to), From: from, Entity: to})
	w.reach(stop)
	return stop
}

// next adds a stop, unless one of that name follows already.
func (s *Hop) next(stop *Hop) *Hop {
	for _, known := range s.Next {
		if known.Name == stop.Name {
			return known
		}
	}
	s.Next = append(s.Next, stop)
	return stop
}

func commandStop(key string, seen *nodev1.InspectResponse, text string, target *Hop) *Hop {
	stop := &Hop{Role: "command", Name: key, State: "not found", Text: text}
	if pending := seen.GetPending(); pending != nil {
		stop.State, stop.Next, target.Via = "pending", []*Hop{target}, pending.GetMessage().GetType()
	}
	if stored := seen.GetKey(); stored != nil {
		stop.State = State(strings.ToLower(stored.GetOutcome().GetDecision().String()))
		if entity.Unfinished(stored.GetOutcome().GetReason()) {
			stop.State = "unknown"
		}
		target.Via, stop.Next = stored.GetKey().GetCommandType(), []*Hop{target}
	}
	return stop
}

// draw notes how far a lane is with its rows up to the last. l is nil if it was cut off.
func (x *explainer) draw(ctx context.Context, from, to *recordv1.Ref, l *nodev1.InspectedLane, last uint64) *Hop {
	stop, lane := x.causalTrace.lane(from, to), l.GetLane()
	switch {
	case l == nil:
	case lane.GetConfirmed() >= last:
		stop.State, stop.Via, stop.Text, stop.event = Confirmed, events(last), "", ""
		if lane.GetSkipped() > 0 {
			stop.Text = fmt.Sprintf("An operator has skipped %s in this lane.", events(lane.GetSkipped()))
		}
	case len(l.GetRows()) == 0:
		stop.State = stateOf(lane, "")
	case stop.State == "":
		x.drawRow(l, l.GetRows()[0], x.destination(ctx, l))
	}
	return stop
}

// drawRow notes the first row of a lane that is found waiting.
func (x *explainer) drawRow(l *nodev1.InspectedLane, row *recordv1.Row, there *destinationView) {
	stop := x.causalTrace.lane(row.GetSource(), l.GetDestination())
	if stop.State != "" {
		return
	}
	stop.event = row.GetEvent().GetType()
	stop.State, stop.Via, stop.why = stateOf(l.GetLane(), there.trouble), stop.event, x.why(l, row, there)
	stop.Text = stop.why
	if !standsSkipped(l) {
		stop.Text = cmp.Or(there.trouble, l.GetLane().GetReason(), stop.why)
	}
	if call := pendingCall(there.seen.GetLedger(), row); call != nil {
		stop.call(call, false)
	}
}

// call hangs a call on the stop of its sink. It stays a maybe until one path is sure of it.
func (s *Hop) call(c *sinkv1.Call, maybe bool) {
	s.Role = "sink"
	stop := s.next(&Hop{
		Role: "receiver", Name: c.GetEventId(), Maybe: true, row: c.GetLaneSequence(), State: State(strings.ToLower(c.GetState().String())),
		Via: fmt.Sprintf("Row %d, %s", c.GetLaneSequence(), count(c.GetAttempts(), "attempt")), Text: strings.Join(callDetails(c), "; "),
	})
	stop.Maybe = stop.Maybe && maybe
}
