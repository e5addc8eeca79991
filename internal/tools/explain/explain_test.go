package explain

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"testing"

	"writ/internal/tools/adminclient"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	nodev1 "writ/proto/writ/node/v1"
	recordv1 "writ/proto/writ/record/v1"
	sinkv1 "writ/proto/writ/sink/v1"
)

// laneOf returns a lane from a to b with three unacknowledged events. It applies change to the lane, if that
// is not nil.
func laneOf(change func(*recordv1.Lane)) *nodev1.InspectedLane {
	l := &nodev1.InspectedLane{Destination: ref("b"), Lane: &recordv1.Lane{Numbered: 3}}
	for i := range uint64(3) {
		l.Rows = append(l.Rows, &recordv1.Row{Source: ref("a"), Destination: ref("b"), Epoch: 1, Sequence: 10 + i, LaneSequence: i + 1, AcceptedAt: 5, Hops: 1, Event: &recordv1.Payload{Type: "t.Event"}})
	}
	if change != nil {
		change(l.GetLane())
	}
	return l
}

// skipped is like laneOf, but an operator has skipped the lane's first event.
func skipped(status recordv1.Lane_Status) *nodev1.InspectedLane {
	l := laneOf(func(l *recordv1.Lane) { l.Status, l.Reason, l.Attempts, l.Skipped = status, "poison", 8, 1 })
	l.GetRows()[0].Event = nil
	return l
}

// ofTenant sets the tenant of the lane l and of its events.
func ofTenant(tenant string, l *nodev1.InspectedLane) *nodev1.InspectedLane {
	l.Destination.Tenant = tenant
	for _, row := range l.GetRows() {
		row.Source.Tenant, row.Destination.Tenant = tenant, tenant
	}
	return l
}

func TestWhyARowWaits(t *testing.T) {
	t.Parallel()
	applied := func(n uint64) *destinationView {
		return &destinationView{seen: &nodev1.InspectResponse{Applied: n}}
	}
	for name, tt := range map[string]struct {
		lane  *nodev1.InspectedLane
		row   int
		there *destinationView
		want  string
	}{
		"applied":         {laneOf(nil), 0, applied(1), "account/b has applied it; the acknowledgement is in transit"},
		"next":            {laneOf(nil), 0, applied(0), "next event for account/b"},
		"behind others":   {laneOf(nil), 2, applied(0), "the earlier events must be applied first"},
		"parked":          {laneOf(func(l *recordv1.Lane) { l.Status, l.Reason, l.Attempts = recordv1.Lane_PARKED, "poison", 8 }), 0, applied(0), "parked at position 1 after 8 refused deliveries: poison. It is stopped until you run \"writ lanes replay --tenant default --entity account/a --destination account/b\" or \"writ lanes skip --tenant default --entity account/a --destination account/b\"."},
		"paused":          {laneOf(func(l *recordv1.Lane) { l.Status, l.Reason = recordv1.Lane_PAUSED, "night" }), 0, applied(0), "paused the lane: night"},
		"refused":         {laneOf(func(l *recordv1.Lane) { l.Attempts, l.Reason = 3, "no" }), 0, applied(0), "The event at position 1 was refused (3 attempts): no"},
		"does not answer": {laneOf(nil), 0, &destinationView{err: errors.New("no leader")}, "does not answer (no leader)"},
		"undefined sink":  {laneOf(nil), 0, &destinationView{err: status.Error(codes.InvalidArgument, "not registered")}, "Nothing receives it: not registered. If that is a sink"},
		"parked for an undefined sink": {
			laneOf(func(l *recordv1.Lane) {
				l.Status, l.ParkCode = recordv1.Lane_PARKED, recordv1.Park_UNDEFINED_DESTINATION
			}), 0,
			&destinationView{err: status.Error(codes.InvalidArgument, "not registered")}, "is a sink, define it, and the lane continues by itself",
		},
		"held up": {laneOf(nil), 0, &destinationView{delay: "it is paused"}, "The lane waits: it is paused."},
		"skipped": {
			skipped(recordv1.Lane_PARKED), 0, applied(1),
			"The lane waits: event 10 was skipped by an operator, and the lane is stopped until you run \"writ lanes replay --tenant default --entity account/a --destination account/b\".",
		},
		"behind a skipped one": {skipped(recordv1.Lane_PARKED), 2, applied(1), "event 10 was skipped by an operator"},
		"skipped while paused": {skipped(recordv1.Lane_PAUSED), 0, applied(1), "until you run \"writ lanes resume --tenant default --entity account/a --destination account/b\"."},
		"parked, another tenant": {
			ofTenant("acme", laneOf(func(l *recordv1.Lane) { l.Status = recordv1.Lane_PARKED })), 0, applied(0),
			`or "writ lanes skip --tenant acme --entity account/a --destination account/b".`,
		},
		"skipped, another tenant": {
			ofTenant("acme", skipped(recordv1.Lane_PARKED)), 0, applied(1), `until you run "writ lanes replay --tenant acme --entity account/a --destination account/b".`,
		},
		"skipped and replayed": {skipped(recordv1.Lane_ACTIVE), 0, applied(1), "The lane continues without it; the acknowledgement is in transit."},
	} {
		if got := (&explainer{}).why(tt.lane, tt.lane.GetRows()[tt.row], tt.there); !strings.Contains(got, tt.want) {
			t.Errorf("%s: %q does not say %q", name, got, tt.want)
		}
	}
}

// inspected is a fake admin client that answers Inspect from a map, by entity id.
type inspected struct {
	nodev1.AdminServiceClient
	by   map[string]*nodev1.InspectResponse
	apps map[string]*nodev1.AppInfo
}

func (i inspected) Inspect(_ context.Context, req *nodev1.InspectRequest, _ ...grpc.CallOption) (*nodev1.InspectResponse, error) {
	if res := i.by[req.GetEntity().GetId()]; res != nil {
		return res, nil
	}
	return nil, errors.New("no leader")
}

func (inspected) Status(context.Context, *nodev1.StatusRequest, ...grpc.CallOption) (*nodev1.StatusResponse, error) {
	return &nodev1.StatusResponse{}, nil
}

func (i inspected) ListApps(context.Context, *nodev1.ListAppsRequest, ...grpc.CallOption) (*nodev1.ListAppsResponse, error) {
	return &nodev1.ListAppsResponse{Apps: i.apps}, nil
}

func TestSilentNodeLacksNoWorker(t *testing.T) {
	t.Parallel()
	e := &Explanation{suspects: []*recordv1.Ref{{Kind: "order"}}}
	e.addMissingWorkers(t.Context(), inspected{apps: map[string]*nodev1.AppInfo{"shop": {
		Kinds: []string{"order"}, CurrentWorkers: map[string]uint32{"n1": 1, "n2": 0, "n3": 0}, Problems: map[string]string{"n3": "the node does not answer"},
	}}})
	if got := fmt.Sprint(*e.findings[0]); !strings.Contains(got, "n2") || strings.Contains(got, "n3") {
		t.Errorf("the finding is %s, want only n2", got)
	}
}

func (inspected) CountEvents(context.Context, *nodev1.CountEventsRequest, ...grpc.CallOption) (*nodev1.CountEventsResponse, error) {
	return &nodev1.CountEventsResponse{}, nil
}

func (inspected) ListTimers(context.Context, *nodev1.ListTimersRequest, ...grpc.CallOption) (grpc.ServerStreamingClient[nodev1.TimerInfo], error) {
	return noTimers{}, nil
}

type noTimers struct{ grpc.ClientStream }

func (noTimers) Recv() (*nodev1.TimerInfo, error) { return nil, io.EOF }

// The events are from before format 7, and name no command.
func TestExplainFollowsTheChain(t *testing.T) {
	t.Parallel()
	next := &nodev1.InspectedLane{Destination: ref("c"), Lane: &recordv1.Lane{Numbered: 1}, Rows: []*recordv1.Row{{
		Source: ref("b"), Destination: ref("c"), Epoch: 1, Sequence: 1, LaneSequence: 1, Event: &recordv1.Payload{Type: "t.Next"},
		Parent: &recordv1.EventId{Source: ref("a"), Epoch: 1, Sequence: 10}, AcceptedAt: 5, Hops: 2,
	}}}
	from := &nodev1.InspectResponse{
		Entity: &recordv1.EntityRecord{Version: 7, SourceSequence: 12}, Outgoing: []*nodev1.InspectedLane{laneOf(nil)},
		Key: &recordv1.KeyRecord{Key: &recordv1.Key{CommandType: "t.Do", AcceptedAt: 5}, Outcome: &recordv1.Outcome{Decision: recordv1.Outcome_EXECUTED, Version: 7, Rows: 3}},
	}
	x := &explainer{admin: inspected{by: map[string]*nodev1.InspectResponse{
		"a": from, "b": {Applied: 1, Outgoing: []*nodev1.InspectedLane{next}}, "c": {},
	}}}
	x.key(t.Context(), ref("a"), "k", from)
	for _, want := range []string{
		"t.Do was executed once", "produced version 7", "Step 1: event 10 of account/a, t.Event, waits at position 1 in its lane to account/b",
		"account/b has applied it", "Step 2: event 1 of account/b, t.Next, waits at position 1 in its lane to account/c. It names no command", "It is the next event for account/c",
	} {
		if !strings.Contains(textOf(x), want) {
			t.Errorf("nothing says %q in:\n%s", want, textOf(x))
		}
	}
	x.found = finding{}
	x.event(t.Context(), &recordv1.EventId{Source: ref("a"), Sequence: 13}, from)
	x.event(t.Context(), &recordv1.EventId{Source: ref("a"), Sequence: 9}, from)
	x.event(t.Context(), &recordv1.EventId{Source: ref("a"), Epoch: 2, Sequence: 11}, from)
	if got := textOf(x); !strings.Contains(got, "Event 11 is waiting, but is of epoch 1, not 2: ask for account/a#1.11.") || !strings.Contains(got, "Event 13 does not exist: account/a has emitted 12") || !strings.Contains(got, "Event 9 is acknowledged") {
		t.Errorf("got:\n%s", got)
	}
}

// TestExplainTellsCommandsApart checks that events are attributed to the right command when two commands were
// accepted at the same time.
func TestExplainTellsCommandsApart(t *testing.T) {
	t.Parallel()
	k := &recordv1.Key{AcceptedAt: 5}
	second := &recordv1.Outcome{Rows: 2, Emitted: []*recordv1.Emitted{{Kind: "account", Id: "b", LaneSequence: 2, Rows: 2}}}
	for i, row := range laneOf(nil).GetRows() {
		if got := emittedBy(k, second, row); got != (i > 0) {
			t.Errorf("row %d: %t", row.GetLaneSequence(), got)
		}
		if !emittedBy(k, &recordv1.Outcome{Rows: 100}, row) {
			t.Errorf("row %d of an outcome without lanes is lost", row.GetLaneSequence())
		}
	}
	if elsewhere := (&recordv1.Row{Destination: ref("c"), LaneSequence: 2, AcceptedAt: 5}); emittedBy(k, second, elsewhere) {
		t.Error("a row of another lane is taken for its own")
	}
}

// TestExplainSkipped checks the explanation of a command whose event an operator has skipped. While the lane
// is stopped, nothing may be reported as in transit.
func TestExplainSkipped(t *testing.T) {
	t.Parallel()
	outcome := &recordv1.Outcome{Decision: recordv1.Outcome_EXECUTED, Version: 7, Rows: 1, Emitted: []*recordv1.Emitted{{Kind: "account", Id: "b", LaneSequence: 1, Rows: 1}}}
	from := &nodev1.InspectResponse{
		Outgoing: []*nodev1.InspectedLane{skipped(recordv1.Lane_PARKED)},
		Key:      &recordv1.KeyRecord{Key: &recordv1.Key{CommandType: "t.Do", AcceptedAt: 5}, Outcome: outcome},
	}
	x := &explainer{admin: inspected{by: map[string]*nodev1.InspectResponse{"a": from, "b": {Applied: 1}}}}
	x.key(t.Context(), ref("a"), "k", from)
	got := textOf(x)
	for _, want := range []string{
		"event 10 of account/a, skipped by an operator, waits at position 1 in its lane to account/b",
		"event 10 was skipped by an operator, and the lane is stopped until you run \"writ lanes replay --tenant default --entity account/a --destination account/b\".",
	} {
		if !strings.Contains(got, want) {
			t.Errorf("nothing says %q in:\n%s", want, got)
		}
	}
	if strings.Contains(got, "acknowledgement is in transit") {
		t.Errorf("nothing is on its way:\n%s", got)
	}
}

func ref(id string) *recordv1.Ref { return &recordv1.Ref{Tenant: "default", Kind: "account", Id: id} }

// TestExplainClaimsOnlyWhatItKnows checks the conclusions about two events that no listing shows.
func TestExplainClaimsOnlyWhatItKnows(t *testing.T) {
	t.Parallel()
	outcome := &recordv1.Outcome{Rows: 2, Trace: "00-0af7-b7ad-01", Emitted: []*recordv1.Emitted{{Kind: "account", Id: "b", LaneSequence: 4, Rows: 2}}}
	for want, tt := range map[string]struct {
		lane *recordv1.Lane
		down bool
	}{
		"positions 4 to 5 in the lane from account/a to account/b: applied once": {lane: &recordv1.Lane{Numbered: 9, Confirmed: 5}},
		"\n1 event waits downstream":                                        {lane: &recordv1.Lane{Numbered: 9, Confirmed: 4}},
		"\n2 events wait downstream":                                        {lane: &recordv1.Lane{Numbered: 9, Confirmed: 1}},
		"acknowledged; an operator has skipped 1 event":                     {lane: &recordv1.Lane{Numbered: 5, Confirmed: 5, Skipped: 1}},
		"the lane was removed afterwards":                                   {lane: &recordv1.Lane{Numbered: 9, Confirmed: 7, Base: 7}},
		"not everything could be checked: account/b could not be inspected": {&recordv1.Lane{Numbered: 5, Confirmed: 5}, true},
	} {
		by := map[string]*nodev1.InspectResponse{"a": {Outgoing: []*nodev1.InspectedLane{{Destination: ref("b"), Lane: tt.lane}}}, "b": {}}
		if tt.down {
			delete(by, "b")
		}
		x := &explainer{admin: inspected{by: by}}
		x.consequences(t.Context(), ref("a"), &recordv1.Key{}, outcome)
		if got := textOf(x); !strings.Contains(got, want) || !strings.Contains(got, "trace ID is 0af7;") || strings.Contains(got, "everything that it caused") {
			t.Errorf("want %q, and no claim that everything is applied:\n%s", want, got)
		}
	}
}

func (inspected) ShowLane(context.Context, *nodev1.ShowLaneRequest, ...grpc.CallOption) (*nodev1.ShowLaneResponse, error) {
	return &nodev1.ShowLaneResponse{}, nil
}

func TestAPendingCallIsToldOnce(t *testing.T) {
	t.Parallel()
	outcome := &recordv1.Outcome{Decision: recordv1.Outcome_EXECUTED, Rows: 3, Emitted: []*recordv1.Emitted{{Kind: "account", Id: "b", LaneSequence: 1, Rows: 3}}}
	call := &sinkv1.Call{State: sinkv1.Call_OPEN, SourceKind: "account", SourceId: "a", LaneSequence: 1, EventId: "the-id"}
	admin := inspected{by: map[string]*nodev1.InspectResponse{
		"a": {Outgoing: []*nodev1.InspectedLane{laneOf(nil)}, Key: &recordv1.KeyRecord{Key: &recordv1.Key{}, Outcome: outcome}},
		"b": {Ledger: &sinkv1.Ledger{Pending: []*sinkv1.Call{call}}},
	}}
	found, err := Gather(t.Context(), admin, Question{About: &recordv1.EventId{Source: ref("a")}, Key: "k"})
	if err != nil {
		t.Fatal(err)
	}
	if text := found.Summary(); strings.Count(text, "the-id") != 1 || !strings.Contains(text, "\n  Step 1: event 11") || !strings.Contains(text, "\n    It waits for the call") {
		t.Fatal(text)
	}
	causalTrace := found.Trace
	if lanes := causalTrace.Next[0].Next; causalTrace.State != "executed" || len(lanes) != 1 || lanes[0].State != adminclient.Waiting || lanes[0].Maybe {
		t.Errorf("the way is %+v, then %+v", causalTrace, lanes)
	}
}

func FuzzParseEvent(f *testing.F) {
	f.Add("account/a#b#2.3")
	f.Fuzz(func(t *testing.T, text string) {
		if source, id, err := ParseEvent(text); err == nil && (id.GetSequence() == 0 || !strings.HasPrefix(text, source+"#")) {
			t.Errorf("%q is %v of %q", text, id, source)
		}
	})
}

func TestLaterCallsAreNotDrawnAsACommandsOwn(t *testing.T) {
	t.Parallel()
	to := func(id string) *nodev1.InspectedLane {
		return &nodev1.InspectedLane{Destination: ref(id), Lane: &recordv1.Lane{Numbered: 2, Confirmed: 2}}
	}
	call := func(row uint64) *sinkv1.Call {
		return &sinkv1.Call{SourceKind: "account", SourceId: "a", LaneSequence: row, EventId: fmt.Sprint(row), Status: 423, Reason: "423 Locked"}
	}
	by := map[string]*nodev1.InspectResponse{
		"a": {Outgoing: []*nodev1.InspectedLane{to("b"), to("sink")}}, "b": {Outgoing: []*nodev1.InspectedLane{to("a")}},
		"sink": {Ledger: &sinkv1.Ledger{Ended: []*sinkv1.Call{call(1), call(2)}}},
	}
	x := &explainer{admin: inspected{by: by}}
	x.consequences(t.Context(), ref("a"), &recordv1.Key{}, &recordv1.Outcome{Emitted: []*recordv1.Emitted{
		{Kind: "account", Id: "b", LaneSequence: 1, Rows: 1}, {Kind: "account", Id: "sink", LaneSequence: 1, Rows: 1},
	}})
	if calls := x.causalTrace.lane(ref("a"), ref("sink")).Next; len(calls) != 1 || calls[0].Name != "1" || calls[0].Text != "the receiver answered 423 Locked" {
		t.Errorf("%d calls, first %+v", len(calls), calls[0])
	}
}

func textOf(x *explainer) string { return (&Explanation{findings: x.found.details}).Summary() }
