package adminclient

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"

	nodev1 "writ/proto/writ/node/v1"
	recordv1 "writ/proto/writ/record/v1"
	sinkv1 "writ/proto/writ/sink/v1"
)

// laneOf returns a lane from a to b with three unacknowledged events. It applies change to the lane, if that
// is not nil.
func laneOf(change func(*recordv1.Lane)) *nodev1.InspectedLane {
	l := &nodev1.InspectedLane{Destination: ref("b"), Lane: &recordv1.Lane{Numbered: 3}}
	for i := range uint64(3) {
		l.Rows = append(l.Rows, &recordv1.Row{Source: ref("a"), Destination: ref("b"), Epoch: 1, Sequence: 10 + i, LaneSequence: i + 1, AcceptedAt: 5, Event: &recordv1.Payload{Type: "t.Event"}})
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
		"held up":         {laneOf(nil), 0, &destinationView{delay: "it is paused"}, "The lane waits: it is paused."},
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
	by map[string]*nodev1.InspectResponse
}

func (i inspected) Inspect(_ context.Context, req *nodev1.InspectRequest, _ ...grpc.CallOption) (*nodev1.InspectResponse, error) {
	res := i.by[req.GetEntity().GetId()]
	res.LanesKeptFor = cmp.Or(res.GetLanesKeptFor(), int64(time.Hour))
	return res, nil
}

func TestExplainFollowsTheChain(t *testing.T) {
	t.Parallel()
	next := &nodev1.InspectedLane{Destination: ref("c"), Lane: &recordv1.Lane{Numbered: 1}, Rows: []*recordv1.Row{{
		Source: ref("b"), Destination: ref("c"), Epoch: 1, Sequence: 1, LaneSequence: 1, Event: &recordv1.Payload{Type: "t.Next"},
		Parent: &recordv1.EventId{Source: ref("a"), Epoch: 1, Sequence: 10},
	}}}
	from := &nodev1.InspectResponse{
		Entity: &recordv1.EntityRecord{Version: 7, SourceSequence: 12}, Outgoing: []*nodev1.InspectedLane{laneOf(nil)},
		Key: &recordv1.KeyRecord{Key: &recordv1.Key{CommandType: "t.Do", AcceptedAt: 5}, Outcome: &recordv1.Outcome{Decision: recordv1.Outcome_EXECUTED, Version: 7}},
	}
	var out strings.Builder
	x := &explainer{out: &out, began: time.Now(), admin: inspected{by: map[string]*nodev1.InspectResponse{
		"b": {Applied: 1, Outgoing: []*nodev1.InspectedLane{next}}, "c": {},
	}}}
	x.key(t.Context(), ref("a"), "k", from)
	for _, want := range []string{
		"t.Do was executed once", "produced version 7", "Event 10 of account/a, t.Event, is at position 1 in its lane to account/b",
		"account/b has applied it", "Event 1 of account/b, t.Next, is at position 1 in its lane to account/c", "It is the next event for account/c",
	} {
		if !strings.Contains(out.String(), want) {
			t.Errorf("nothing says %q in:\n%s", want, out.String())
		}
	}
	out.Reset()
	x.event(t.Context(), &recordv1.EventId{Source: ref("a"), Sequence: 13}, from)
	x.event(t.Context(), &recordv1.EventId{Source: ref("a"), Sequence: 9}, from)
	x.event(t.Context(), &recordv1.EventId{Source: ref("a"), Epoch: 2, Sequence: 11}, from)
	if got := out.String(); !strings.Contains(got, "Event 11 is waiting, but is of epoch 1, not 2: ask for account/a#1.11.") || !strings.Contains(got, "Event 13 does not exist: account/a has emitted 12") || !strings.Contains(got, "Event 9 is acknowledged") {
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
	var out strings.Builder
	x := &explainer{out: &out, began: time.Now(), admin: inspected{by: map[string]*nodev1.InspectResponse{"b": {Applied: 1}}}}
	x.key(t.Context(), ref("a"), "k", from)
	got := out.String()
	for _, want := range []string{
		"Event 10 of account/a, skipped by an operator, is at position 1 in its lane to account/b",
		"Position 1 in its lane to account/b: event 10 was skipped by an operator, and the lane is stopped until you run \"writ lanes replay --tenant default --entity account/a --destination account/b\".",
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

// TestExplainWhatStillWaits checks what Explain concludes about downstream events, including for cycles and
// truncated listings.
func TestExplainWhatStillWaits(t *testing.T) {
	t.Parallel()
	lane := func(to string, numbered, confirmed, skipped uint64) *nodev1.InspectedLane {
		return &nodev1.InspectedLane{Destination: ref(to), Lane: &recordv1.Lane{Numbered: numbered, Confirmed: confirmed, Skipped: skipped}}
	}
	outcome := &recordv1.Outcome{Rows: 3, Trace: "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01", Emitted: []*recordv1.Emitted{
		{Kind: "account", Id: "b", LaneSequence: 4, Rows: 2}, {Kind: "account", Id: "c", LaneSequence: 1, Rows: 1},
	}}
	from := &nodev1.InspectResponse{Outgoing: []*nodev1.InspectedLane{lane("b", 5, 5, 0), lane("c", 1, 1, 1)}}
	by := map[string]*nodev1.InspectResponse{
		"a": from, "b": {Applied: 5, Outgoing: []*nodev1.InspectedLane{lane("a", 2, 2, 0), lane("d", 3, 2, 0)}}, "c": {}, "d": {},
	}
	var out strings.Builder
	x := &explainer{out: &out, began: time.Now(), admin: inspected{by: by}}
	x.emitted(t.Context(), ref("a"), from, outcome)
	for _, want := range []string{
		"Positions 4 to 5 in its lane to account/b: applied once", "account/b has emitted 3 events to account/d: 1 event waits.",
		"Position 1 in its lane to account/c: acknowledged; an operator has skipped 1 in this lane.", "1 event waits downstream and may result from it.",
	} {
		if !strings.Contains(out.String(), want) {
			t.Errorf("nothing says %q in:\n%s", want, out.String())
		}
	}
	// b has sent events back to a, so the walk returns to the lane that it began with.
	from.Outgoing[0] = lane("b", 5, 4, 0)
	by["b"].GetOutgoing()[1].Lane.Confirmed = 3
	out.Reset()
	x.emitted(t.Context(), ref("a"), from, outcome)
	if !strings.Contains(out.String(), "\n1 event waits downstream") {
		t.Errorf("one event waits:\n%s", out.String())
	}
	// The lane is missing from a truncated listing.
	shown := from.GetOutgoing()
	from.Outgoing, from.Cut = shown[1:], true
	out.Reset()
	x.emitted(t.Context(), ref("a"), from, outcome)
	if got := out.String(); !strings.Contains(got, "Positions 4 to 5 in its lane to account/b: applied once.") || !strings.Contains(got, "\nNothing that was checked is waiting, but not everything could be checked: the lane from account/a to account/b is not among those that are shown; account/a has more outgoing lanes than the 1 that are shown.\n") {
		t.Errorf("nothing waits in a lane that is not shown:\n%s", got)
	}
	// The lane is missing from a complete listing.
	from.Cut = false
	out.Reset()
	x.emitted(t.Context(), ref("a"), from, outcome)
	if got := out.String(); !strings.Contains(got, "account/b: acknowledged; the lane was removed afterwards.") {
		t.Errorf("a removed lane has delivered its events:\n%s", got)
	}
	from.Outgoing = shown
	from.Outgoing[0] = lane("b", 5, 5, 0)
	out.Reset()
	x.emitted(t.Context(), ref("a"), from, outcome)
	if got := out.String(); !strings.Contains(got, "may have skipped what it caused: the lane from account/a to account/c has 1 skipped event.") {
		t.Errorf("a skipped event was not applied:\n%s", got)
	}
	from.Outgoing[1] = lane("c", 1, 1, 0)
	// A truncated list of incoming lanes does not make the result incomplete, because the walk follows only
	// outgoing lanes. A truncated list of outgoing lanes does.
	by["b"].CutIncoming = true
	out.Reset()
	x.emitted(t.Context(), ref("a"), from, outcome)
	if got := out.String(); !strings.Contains(got, "\nNothing waits downstream: everything that it caused has been applied.\n") {
		t.Errorf("a destination with many sources:\n%s", got)
	}
	by["d"].Cut = true
	out.Reset()
	x.emitted(t.Context(), ref("a"), from, outcome)
	if got := out.String(); !strings.Contains(got, "could be checked: account/d has more outgoing lanes than the 0 that are shown.\n") {
		t.Errorf("an entity with many destinations:\n%s", got)
	}
	by["d"].Cut = false
	for i := range 40 { // more entities than one walk visits
		by["d"].Outgoing = append(by["d"].GetOutgoing(), lane(fmt.Sprint("e", i), 1, 1, 0))
		by[fmt.Sprint("e", i)] = &nodev1.InspectResponse{}
	}
	out.Reset()
	x.emitted(t.Context(), ref("a"), from, outcome)
	if !strings.Contains(out.String(), "not everything could be checked: more than 32 entities would have to be inspected.\n") {
		t.Errorf("a walk that was cut says:\n%s", out.String())
	}
	if id := traceID(outcome.GetTrace()); id != "0af7651916cd43dd8448eb211c80319c" {
		t.Errorf("trace %q", id)
	}
}

func (inspected) ShowLane(context.Context, *nodev1.ShowLaneRequest, ...grpc.CallOption) (*nodev1.ShowLaneResponse, error) {
	return &nodev1.ShowLaneResponse{}, nil
}

// slowlyInspected answers a second after it has inspected the entity.
type slowlyInspected struct{ inspected }

func (i slowlyInspected) Inspect(ctx context.Context, req *nodev1.InspectRequest, _ ...grpc.CallOption) (*nodev1.InspectResponse, error) {
	<-time.After(time.Second)
	return i.inspected.Inspect(ctx, req)
}

// The command is 10 s old at the first inspection, and 13 s at the last. By then, a lane that it used is removed.
func TestExplainCountsItsOwnDuration(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		outcome := &recordv1.Outcome{Decision: recordv1.Outcome_EXECUTED, Rows: 1, Emitted: []*recordv1.Emitted{{Kind: "account", Id: "b", LaneSequence: 1, Rows: 1}}}
		admin := slowlyInspected{inspected{by: map[string]*nodev1.InspectResponse{
			"a": {
				KeyAge: int64(10 * time.Second), Key: &recordv1.KeyRecord{Key: &recordv1.Key{AcceptedAt: time.Now().Add(-9 * time.Second).UnixNano()}, Outcome: outcome},
				Outgoing: []*nodev1.InspectedLane{{Destination: ref("b"), Lane: &recordv1.Lane{Numbered: 1, Confirmed: 1}}},
			},
			"b": {Entity: &recordv1.EntityRecord{SourceSequence: 1}, LanesKeptFor: int64(12500 * time.Millisecond)},
		}}}
		var out strings.Builder
		_, err := Explain(t.Context(), admin, Question{About: &recordv1.EventId{Source: ref("a")}, Key: "k"}, &out)
		if err != nil || !strings.Contains(out.String(), "(10s ago)") || !strings.Contains(out.String(), "lanes from account/b may have been removed") {
			t.Errorf("%v:\n%s", err, &out)
		}
	})
}

func TestAPendingCallIsToldOnce(t *testing.T) {
	t.Parallel()
	outcome := &recordv1.Outcome{Decision: recordv1.Outcome_EXECUTED, Rows: 3, Emitted: []*recordv1.Emitted{{Kind: "account", Id: "b", LaneSequence: 1, Rows: 3}}}
	call := &sinkv1.Call{State: sinkv1.Call_OPEN, SourceKind: "account", SourceId: "a", LaneSequence: 1, EventId: "the-id"}
	admin := inspected{by: map[string]*nodev1.InspectResponse{
		"a": {Outgoing: []*nodev1.InspectedLane{laneOf(nil)}, Key: &recordv1.KeyRecord{Key: &recordv1.Key{}, Outcome: outcome}},
		"b": {Ledger: &sinkv1.Ledger{Pending: []*sinkv1.Call{call}}},
	}}
	var out strings.Builder
	causalTrace, err := Explain(t.Context(), admin, Question{About: &recordv1.EventId{Source: ref("a")}, Key: "k"}, &out)
	if err != nil || strings.Count(out.String(), "the-id") != 1 {
		t.Fatalf("%v:\n%s", err, &out)
	}
	if lanes := causalTrace.Next[0].Next; causalTrace.State != "executed" || len(lanes) != 1 || lanes[0].State != Waiting || lanes[0].Maybe {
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
	x := &explainer{out: &strings.Builder{}, admin: inspected{by: by}}
	x.walk(t.Context(), ref("a"), by["a"], &recordv1.Outcome{Emitted: []*recordv1.Emitted{
		{Kind: "account", Id: "b", LaneSequence: 1, Rows: 1}, {Kind: "account", Id: "sink", LaneSequence: 1, Rows: 1},
	}})
	if calls := x.causalTrace.lane(ref("a"), ref("sink")).Next; len(calls) != 1 || calls[0].Name != "1" || calls[0].Text != "the receiver answered 423 Locked" {
		t.Errorf("%d calls, first %+v", len(calls), calls[0])
	}
}
