package explain

import (
	"cmp"
	"context"
	"fmt"
	"strings"

	"writ/base/textutil"
	"writ/internal/tools/adminclient"

	"writ/base/model"
	nodev1 "writ/proto/writ/node/v1"
	recordv1 "writ/proto/writ/record/v1"
	sinkv1 "writ/proto/writ/sink/v1"
)

// Hop is one element of a trace, the tree that shows what a command or an event has led to.
type Hop struct {
	// Role is "command", "event", "entity", "sink" or "receiver".
	Role  string            `json:"role"`
	Name  string            `json:"name"`
	State adminclient.State `json:"state,omitempty"`
	Text  string            `json:"text,omitempty"`
	// Via labels the lane that leads to this hop, with an event type or a number of events. The field From is
	// that lane's emitter, and the field Entity is its destination.
	Via    string        `json:"via,omitempty"`
	From   *recordv1.Ref `json:"from,omitempty"`
	Entity *recordv1.Ref `json:"entity,omitempty"`
	// Maybe is set if it is uncertain whether the traced command or event caused the events that lead to this
	// hop. Events from before format 7 do not name their command.
	Maybe bool   `json:"maybe,omitempty"`
	Next  []*Hop `json:"next,omitempty"`
	// Sagas is set only in the root of a trace.
	Sagas []*Saga `json:"sagas,omitempty"`

	// The field "event" is the type of the first undelivered event in the lane that leads to this hop. The
	// field "why" explains in full why that event is waiting.
	event, why string
}

// causalTrace arranges lanes, which can form cycles, as a tree. An entity can appear in the tree several
// times, and its outgoing lanes are attached to its first appearance.
type causalTrace struct{ first map[string]*Hop }

func (w *causalTrace) entity(ref *recordv1.Ref) *Hop {
	return w.reach(&Hop{Role: "entity", Name: adminclient.NameOf(ref), Entity: ref})
}

func (w *causalTrace) reach(hop *Hop) *Hop {
	if w.first == nil {
		w.first = map[string]*Hop{}
	}
	w.first[hop.Name] = cmp.Or(w.first[hop.Name], hop)
	return w.first[hop.Name]
}

func (w *causalTrace) lane(from, to *recordv1.Ref) *Hop {
	hop := w.entity(from).next(&Hop{Role: "entity", Name: adminclient.NameOf(to), From: from, Entity: to})
	w.reach(hop)
	return hop
}

// join attaches an entity to the root if no known lane leads to it.
func (w *causalTrace) join(root, ref *recordv1.Ref) {
	if top := w.entity(root); w.first[adminclient.NameOf(ref)] == nil {
		top.next(w.entity(ref)).Via = "Earlier steps, of which no record is left"
	}
}

// next adds a child hop, or returns the existing child of the same name.
func (s *Hop) next(hop *Hop) *Hop {
	for _, known := range s.Next {
		if known.Name == hop.Name {
			return known
		}
	}
	s.Next = append(s.Next, hop)
	return hop
}

func commandHop(key string, seen *nodev1.InspectResponse, text string, target *Hop) *Hop {
	hop := &Hop{Role: "command", Name: key, State: "not found", Text: text}
	if pending := seen.GetPending(); pending != nil {
		hop.State, hop.Next, target.Via = "pending", []*Hop{target}, pending.GetMessage().GetType()
	}
	if stored := seen.GetKey(); stored != nil {
		hop.State = adminclient.State(strings.ToLower(stored.GetOutcome().GetDecision().String()))
		if model.Unfinished(stored.GetOutcome().GetReason()) {
			hop.State = "unknown"
		}
		target.Via, hop.Next = stored.GetKey().GetCommandType(), []*Hop{target}
	}
	return hop
}

// draw records in the trace tree how far a lane has delivered its events, up to the given lane position. The
// parameter "l" describes the lane, and is nil if the node's response left the lane out.
func (x *explainer) draw(ctx context.Context, from, to *recordv1.Ref, l *nodev1.InspectedLane, last uint64) *Hop {
	hop, lane := x.causalTrace.lane(from, to), l.GetLane()
	switch {
	case l == nil:
	case lane.GetConfirmed() >= last:
		hop.State, hop.Via, hop.Text, hop.event = adminclient.Confirmed, events(last-lane.GetBase()), "", ""
		if lane.GetSkipped() > 0 {
			hop.Text = fmt.Sprintf("An operator has skipped %s in this lane.", events(lane.GetSkipped()))
		}
	case len(l.GetRows()) == 0:
		hop.State = adminclient.StateOf(lane, "")
	case hop.State == "":
		x.drawEvent(l, l.GetRows()[0], x.destination(ctx, l))
	}
	return hop
}

// drawEvent records an undelivered event in the trace tree, unless the tree already has one for its lane.
func (x *explainer) drawEvent(l *nodev1.InspectedLane, row *recordv1.Row, there *destinationView) {
	hop := x.causalTrace.lane(row.GetSource(), l.GetDestination())
	if hop.State != "" && hop.State != adminclient.Confirmed {
		return
	}
	hop.event = row.GetEvent().GetType()
	hop.State, hop.Via, hop.why = adminclient.StateOf(l.GetLane(), there.delay), hop.event, x.why(l, row, there)
	hop.Text = hop.why
	if !stoppedAtSkipped(l) && there.seen.GetHungOn() == "" {
		hop.Text = cmp.Or(there.delay, l.GetLane().GetReason(), hop.why)
	}
	if call := adminclient.PendingCall(there.seen.GetLedger(), row); call != nil && call.GetLaneSequence() == row.GetLaneSequence() {
		hop.call(call)
	}
}

// call adds a sink call to the trace, as a child of this hop.
func (s *Hop) call(c *sinkv1.Call) {
	s.Role = "sink"
	s.next(&Hop{
		Role: "receiver", Name: c.GetEventId(), State: adminclient.State(strings.ToLower(c.GetState().String())),
		Via: fmt.Sprintf("Position %d, %s", c.GetLaneSequence(), textutil.Count(c.GetAttempts(), "attempt")), Text: strings.Join(callDetails(c), "; "),
	})
}
