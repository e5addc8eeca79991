package console

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"writ/internal/tools/adminclient"
	nodev1 "writ/proto/writ/node/v1"
	recordv1 "writ/proto/writ/record/v1"
	sinkv1 "writ/proto/writ/sink/v1"
)

const maxRequestBytes = 1 << 20

// operation is a repair that an operator has confirmed after a preview, such as a lane replay or a skip. It
// names exactly the lanes and events that the preview showed. A lane that was parked after the preview is
// therefore not affected, and neither is an event that has become the first of its lane since then.
type operation struct {
	Action string     `json:"action"`
	Lanes  []seenLane `json:"lanes,omitempty"`
	Saga   *seenSaga  `json:"saga,omitempty"`
	// Event, Attempts and Verdict are set when an operator tells a sink what happened to a call whose outcome
	// is unknown.
	Event    string            `json:"event,omitempty"`
	Attempts uint32            `json:"attempts,omitempty"`
	Verdict  sinkv1.Call_State `json:"verdict,omitempty"`
	// Destination is set to resume a whole destination. Class and Name are set to resume a sink or a source.
	Destination *nodev1.PausedDestination `json:"destination,omitempty"`
	Class       nodev1.Definition_Class   `json:"class,omitempty"`
	Name        string                    `json:"name,omitempty"`
	// Problems lists the records to retry, which the source in the field Name could not process.
	// RepeatUnknown is set to retry a record whose outcome is unknown. In that case Problems lists only that
	// record, and the field Attempts says how often it has been retried so far.
	Problems      []uint64 `json:"problems,omitempty"`
	RepeatUnknown bool     `json:"repeat_unknown,omitempty"`
}

type seenLane struct {
	From      *recordv1.Ref `json:"from"`
	To        *recordv1.Ref `json:"to"`
	Confirmed uint64        `json:"confirmed,string"`
}

func seenOf(l adminclient.Lane) seenLane {
	return seenLane{l.Info.GetSource(), l.Info.GetDestination(), l.Info.GetLane().GetConfirmed()}
}

func changeOf(action string) adminclient.Change {
	return adminclient.Change{GoOn: true, Action: map[string]nodev1.ChangeLaneRequest_Verb{
		"replay": nodev1.ChangeLaneRequest_REPLAY, "skip": nodev1.ChangeLaneRequest_SKIP, "resume": nodev1.ChangeLaneRequest_RESUME,
	}[action]}
}

// repair performs the [operation] in the request's body. It is the only endpoint of the console that changes
// anything.
func (c *console) repair(ctx context.Context, r *http.Request) (any, error) {
	who, err := c.security.WhoAmI(ctx, &nodev1.WhoAmIRequest{})
	if err != nil {
		return nil, err
	}
	// Refuse repairs if the node has no tokens configured. Every caller has all permissions on such a node,
	// so anyone who may reach the HTTP port to send commands could otherwise also make repairs.
	if who.GetOpen() {
		return nil, status.Error(codes.PermissionDenied, "the console is read-only on a node without tokens: use the command line, or start the node with --tokens")
	}
	var o operation
	if err := json.NewDecoder(r.Body).Decode(&o); err != nil {
		return nil, invalid("the request cannot be read: %v", err)
	}
	switch {
	case o.Saga != nil:
		err = c.changeSaga(ctx, o)
	case o.Action == "retry":
		return c.retry(ctx, o)
	case o.Name != "":
		_, err = c.admin.ChangeDefinitions(ctx, &nodev1.ChangeDefinitionsRequest{Class: o.Class, Resume: []string{o.Name}})
	case o.Destination != nil:
		_, err = c.admin.PauseDestination(ctx, &nodev1.PauseDestinationRequest{Destination: o.Destination, Resume: true})
	case len(o.Lanes) == 0:
		err = invalid("the request has no target")
	}
	if err != nil {
		return nil, err
	}
	failed := []string{}
	for _, seen := range o.Lanes {
		if err := c.repairLane(ctx, o, seen); status.Code(err) == codes.PermissionDenied {
			return nil, err
		} else if err != nil { // continue with the other lanes
			failed = append(failed, fmt.Sprintf("%s to %s: %s", adminclient.NameOf(seen.From), adminclient.NameOf(seen.To), adminclient.Plain(err.Error())))
		}
	}
	return object{"done": len(o.Lanes) - len(failed), "failed": failed}, nil
}

func (c *console) repairLane(ctx context.Context, o operation, seen seenLane) error {
	l := adminclient.Lane{Info: &nodev1.LaneInfo{Source: seen.From, Destination: seen.To, Lane: &recordv1.Lane{Confirmed: seen.Confirmed}}}
	if o.Action == "settle" {
		return adminclient.UnknownCall{Call: &sinkv1.Call{EventId: o.Event, Attempts: o.Attempts}, Lane: l}.Settle(ctx, c.admin, adminclient.Verdict{Outcome: o.Verdict})
	}
	_, err := changeOf(o.Action).Apply(ctx, c.admin, &l)
	return err
}
