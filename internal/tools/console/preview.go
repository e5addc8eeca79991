package console

import (
	"context"
	"fmt"
	"net/url"
	"slices"

	"writ/base/rpc"
	"writ/internal/tools/adminclient"
	nodev1 "writ/proto/writ/node/v1"
	sinkv1 "writ/proto/writ/sink/v1"
)

// preview describes what an action in the console would do, and offers choices for carrying it out. Nothing
// is changed until the browser posts one of those choices.
type preview struct {
	Title    string   `json:"title"`
	Notes    []string `json:"notes"`
	Lanes    []object `json:"lanes"`
	Rows     []object `json:"rows"`
	Problems []object `json:"problems"`
	Call     *message `json:"call"`
	// Permission is the permission that the action requires.
	Permission string `json:"permission"`
	// Confirm replaces the usual words on the button that carries the action out.
	Confirm string `json:"confirm,omitempty"`
	// Choices is empty if there is nothing to do.
	Choices []choice `json:"choices"`
}

type choice struct {
	Label   string `json:"label"`
	Follows string `json:"follows"`
	// Command is the equivalent command line.
	Command string    `json:"command"`
	Order   operation `json:"order"`
}

func (p *preview) note(format string, args ...any) {
	p.Notes = append(p.Notes, fmt.Sprintf(format, args...))
}

func (c *console) preview(ctx context.Context, q url.Values) (any, error) {
	ctx = rpc.BeginPreview(ctx)
	switch action := q.Get("action"); {
	case q.Has("saga"):
		return c.previewSaga(ctx, q, action)
	case action == "resume" && (q.Has("sink") || q.Has("source")):
		return c.previewDefinition(ctx, q)
	case action == "resume" || action == "replay":
		return c.previewLanes(ctx, q, action)
	case action == "skip" || action == "settle":
		return c.previewEvent(ctx, q, action)
	case action == "retry":
		return c.previewRetry(ctx, q)
	}
	return nil, invalid("the action must be replay, resume, skip, settle or retry")
}

func (c *console) previewLanes(ctx context.Context, q url.Values, action string) (*preview, error) {
	filter, err := filterOf(q)
	if err != nil {
		return nil, err
	}
	cluster, err := c.status(ctx)
	if err != nil {
		return nil, err
	}
	p, o := &preview{Title: "Replay parked lanes", Permission: "lanes"}, operation{Action: action}
	follows := "Each lane starts again with its first event, in order and under the same ids. If the cause is still there, it parks again."
	if action == "resume" {
		p.Title, follows = "Resume paused lanes", "The waiting events are delivered in order."
		for _, d := range cluster.GetMeta().GetPaused() {
			if d.GetTenant() == filter.GetTenant() && d.GetKind() == filter.GetDestinationKind() && d.GetId() == filter.GetDestinationId() && !q.Has("from") && !q.Has("reason") {
				o.Destination = d
				p.note("All events to %s resume. They were paused with this reason: %s", q.Get("to"), d.GetReason())
			}
		}
	}
	unknown, more := 0, 0
	err = changeOf(action).Lanes(ctx, c.admin, filter, func(l adminclient.Lane) {
		switch {
		case l.State() == adminclient.Unknown:
			unknown++
		case len(o.Lanes) == lanesShown:
			more++
		default:
			p.Lanes, o.Lanes = append(p.Lanes, laneJSON(l)), append(o.Lanes, seenOf(l))
		}
	})
	if unknown > 0 {
		p.note("Lanes left out because their call must be settled: %d.", unknown)
	}
	if more > 0 {
		p.note("These are the first %d lanes. For the other %d, do this again or use the command line.", lanesShown, more)
	}
	if len(o.Lanes) > 0 || o.Destination != nil {
		p.Choices = []choice{{Follows: follows, Command: fmt.Sprintf("writ lanes %s %s --yes", action, adminclient.Flags(filter)), Order: o}}
	}
	return p, err
}

// previewEvent builds the preview for the actions "skip" and "settle". Both concern one event and cannot be
// undone, so the preview shows that event.
func (c *console) previewEvent(ctx context.Context, q url.Values, action string) (*preview, error) {
	l, err := c.show(ctx, q, 1)
	if err != nil {
		return nil, err
	}
	p := &preview{Title: "Skip this event", Permission: "lanes", Lanes: []object{laneJSON(l.Lane)}, Rows: l.rows, Call: &message{l.call}}
	if action == "settle" {
		p.Title = "Settle this call"
	}
	o, to := operation{Action: action, Lanes: []seenLane{seenOf(l.Lane)}}, l.Info.GetDestination()
	switch {
	case !slices.Contains(actionsFor(l.Lane), action):
	case action == "skip":
		if l.State() == adminclient.Unknown {
			p.note("This call may have taken effect. Settle it instead, so that the entity that emitted it can learn the outcome.")
		}
		p.Choices = []choice{{
			Follows: "The event is dropped permanently, and the entity that emitted it is not told. This cannot be undone. The lane continues with the next event.",
			Command: "writ lanes skip " + adminclient.Flags(adminclient.Only(l.Info.GetSource(), to)) + " --replay --yes", Order: o,
		}}
	case l.call == nil:
		p.note("The sink's ledger cannot be read just now: try again.")
	default:
		p.note("Writ cannot know whether this call took effect. Look up its ID at the receiver before you choose: a wrong choice makes it happen twice or not at all.")
		offer := func(verdict sinkv1.Call_State, flag, label, follows string) {
			o.Event, o.Attempts, o.Verdict = l.call.GetEventId(), l.call.GetAttempts(), verdict
			p.Choices = append(p.Choices, choice{label, follows, fmt.Sprintf("writ sinks settle %s %s --%s", to.GetKind(), adminclient.ShellWord(o.Event), flag), o})
		}
		offer(sinkv1.Call_TAKEN, "happened", "It happened", "The event counts as delivered, and the call is not repeated.")
		offer(sinkv1.Call_OPEN, "not-happened", "It did not happen: call again", "The call is made again, under the same id.")
		offer(sinkv1.Call_REFUSED, "failed", "It did not happen: give it up", "The event counts as declined. The entity that emitted it is told, if it handles answers.")
	}
	return p, nil
}

func (c *console) previewDefinition(ctx context.Context, q url.Values) (*preview, error) {
	o, noun := operation{Action: "resume", Class: nodev1.Definition_SOURCE}, "source"
	if q.Has("sink") {
		o.Class, noun = nodev1.Definition_SINK, "sink"
	}
	o.Name = q.Get(noun)
	p := &preview{Title: "Resume the " + noun + " " + o.Name, Permission: "definitions"}
	list, err := adminclient.Definitions(ctx, c.admin, o.Class, o.Name, false)
	if err != nil || len(list) != 1 || !list[0].GetDefinition().GetPaused() {
		return p, err
	}
	p.Notes = list[0].GetProblems()
	follows := "The source submits commands again."
	if q.Has("sink") {
		backlog, err := adminclient.BacklogOf(ctx, c.admin, o.Name)
		if err != nil {
			return nil, err
		}
		follows = fmt.Sprintf("The sink sends to %s again. Waiting now: %v.", list[0].GetTarget(), backlog)
	}
	p.Choices = []choice{{Follows: follows, Command: fmt.Sprintf("writ %ss resume %s", noun, o.Name), Order: o}}
	return p, nil
}
