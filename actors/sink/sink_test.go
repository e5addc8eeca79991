package sink

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"writ/actors/account"
	"writ/actors/apps/definitions"
	"writ/actors/apps/schema"
	"writ/actors/entity"
	"writ/base/format"
	"writ/connectors"
	"writ/connectors/httpcall"
	"writ/connectors/webhook"
	nodev1 "writ/proto/writ/node/v1"
	recordv1 "writ/proto/writ/record/v1"
	sinkv1 "writ/proto/writ/sink/v1"
)

// A call can end while the app of its emitter is removed. The app gets the answer when it is deployed again.
func TestRemovedKindStillGetsAnswers(t *testing.T) {
	t.Parallel()
	const payer entity.Name[*sinkv1.Counts] = "payer"
	k := payer.Kind()
	entity.NewSink[*sinkv1.Call, *sinkv1.Counts](payer, "fake", "{}").OnAnswer(k,
		func(*entity.Context, *sinkv1.Counts, entity.Answer[*sinkv1.Call, *sinkv1.Counts]) error { return nil })
	teller := entity.NewKind[*sinkv1.Counts]("teller")
	for _, k := range []*entity.Kind[*sinkv1.Counts]{k, teller} {
		entity.On(k, func(*entity.Context, *sinkv1.Counts, *sinkv1.Call) error { return nil })
	}
	registry, err := entity.NewRegistry(k, teller)
	if err != nil {
		t.Fatal(err)
	}
	version, err := schema.Version(registry, schema.Compiled)
	if err != nil {
		t.Fatal(err)
	}
	state := &nodev1.MetaState{SchemaHistory: &nodev1.SchemaHistory{Programs: map[string]*nodev1.ProgramHistory{"removed": version}}}
	empty, _ := entity.NewRegistry() // it has nothing to refuse
	cfg := Config{Registry: empty, State: func() *nodev1.MetaState { return state }}
	for kind, want := range map[string]bool{"payer": true, "teller": false} {
		if got := cfg.answers(&recordv1.Row{Source: &recordv1.Ref{Kind: kind}}); got != want {
			t.Errorf("%s gets an answer: %v, want %v", kind, got, want)
		}
	}
}

// careless is a user's own connector that panics with its secret.
type careless struct{ connectors.Connector }

func (careless) Close() {}

func (careless) Promise() connectors.Promise {
	return connectors.Promise{OpenMark: true, Secrets: []string{"token"}}
}

func (careless) Send(context.Context, []connectors.Event) []connectors.Result {
	panic("bad hunter2\xff")
}

// define makes a set from a file of definitions.
func define(tb testing.TB, file string) (*Set, error) {
	tb.Helper()
	registry, err := entity.NewRegistry(account.Kinds()...)
	if err != nil {
		tb.Fatal(err)
	}
	state := &nodev1.MetaState{ActiveFormat: format.Max}
	s := NewSet(Config{
		Registry: registry, Clock: time.Now, Count: func(string, connectors.Outcome, bool) {},
		State: func() *nodev1.MetaState { return state }, Secrets: func(string) (string, error) { return "hunter2", nil },
		Connectors: map[string]connectors.Open{
			"http": httpcall.Open, "webhook": webhook.Open,
			"own": func([]byte, connectors.Secrets) (connectors.Connector, error) { return careless{}, nil },
		},
	})
	tb.Cleanup(s.Close)
	texts, err := definitions.Parse([]byte(file))
	if err == nil {
		_, err = definitions.Change(state, s, &nodev1.ChangeDefinitionsRequest{Class: nodev1.Definition_SINK, Set: texts})
	}
	if err != nil && len(state.GetSinks()) > 0 {
		tb.Errorf("%s is refused, and has changed the state", file)
	}
	return s, err
}

var mistakes = map[string]string{
	`{}`:                                     "defines nothing",
	`{"a": {"own": {}}, "a": {}}`:            "duplicate",
	`{"a": {"own": {}}, "b": {}}`:            "needs one connector",
	`{"a": null}`:                            "JSON object",
	`{"a b": {"own": {}}}`:                   "a name has",
	`{"account": {"own": {}}}`:               "a kind has this name",
	`{"a": {"Webhook": {}}}`:                 `"Webhook" is not known`,
	`{"a": {"own": {}, "http": {}}}`:         "two connectors",
	`{"a": {"webhook": {}}}`:                 "url",
	`{"a": {"own": {}, "discard": "no"}}`:    "true or false",
	`{"a": {"own": {}, "rate": "25/s"}}`:     "events per second",
	`{"a": {"own": {}, "rate": 0}}`:          "leave it out",
	`{"a": {"own": {}, "concurrency": 0}}`:   "from 1 to",
	`{"a": {"own": {}, "tenants": []}}`:      "is empty",
	`{"a": {"own": {}, "tenants": ["x "]}}`:  "spaces",
	`{"a": {"own": {}, "subscribe": null}}`:  "must look like",
	`{"a": {"own": {}, "subscribe": ["x"]}}`: "must look like",

	`{"a": {"own": {}, "subscribe": {"Account": ["*"]}}}`:                       "registered: account",
	`{"a": {"own": {}, "subscribe": {"account": []}}}`:                          "name the events",
	`{"a": {"own": {}, "subscribe": {"account": ["Posted"]}}}`:                  "full name",
	`{"a": {"own": {}, "subscribe": {"account": ["writ.account.v1.Deposit"]}}}`: "is a command",
	`{"a": {"webhook": {"url": "http://a.invalid", "bearer": "hunter2"}}}`:      "secret:",
}

func TestMistakesInDefinitions(t *testing.T) {
	t.Parallel()
	for file, want := range mistakes {
		if _, err := define(t, file); err == nil || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "hunter2") {
			t.Errorf("%s: %v, want %q", file, err, want)
		}
	}
}

// What is accepted must open from the form in which it is stored.
func FuzzDefinitions(f *testing.F) {
	f.Add("\ufeff" + `{"a": {"webhook": {"url": "http://a.invalid"}, "subscribe": {"account": ["*"]}}}` + "\r\n")
	for file := range mistakes {
		f.Add(file)
	}
	f.Fuzz(func(t *testing.T, file string) {
		s, _ := define(t, file)
		for _, status := range s.Statuses() {
			if len(status.GetProblems()) > 0 {
				t.Error(status.GetProblems())
			}
		}
	})
}

func (s *Set) begin(l *sinkv1.Ledger, rows []*recordv1.Row) Step {
	return s.Next(Lane{Ledger: l, Rows: rows})
}

func posted(by string) []*recordv1.Row {
	return []*recordv1.Row{{
		Source: &recordv1.Ref{Tenant: "default", Kind: "account", Id: by}, Destination: &recordv1.Ref{Tenant: "default", Kind: "a", Id: "all"},
		Epoch: 1, Sequence: 2, LaneSequence: 1, Event: &recordv1.Payload{Type: "writ.account.v1.Posted"},
	}}
}

// Receivers remember ids across upgrades of Writ.
func TestEventIDNeverChanges(t *testing.T) {
	t.Parallel()
	if got := eventID("c", 1, posted("alice")[0]); got != "8f9b7946-d4d8-890c-875a-a1fa03ba5339" {
		t.Error(got)
	}
}

func TestFullLedgerForgetsNoOpenCall(t *testing.T) {
	t.Parallel()
	s, _ := define(t, `{"a": {"own": {}}}`)
	ledger := &sinkv1.Ledger{Pending: []*sinkv1.Call{{SourceId: "harmless"}}}
	for i := range maxPending {
		ledger = s.begin(ledger, posted(fmt.Sprint(i))).Ledger
	}
	if step := s.begin(ledger, posted("one more")); step.Trouble == nil || step.Attempt != nil || step.Ledger != nil {
		t.Errorf("a call without room: %+v", step)
	}
	for i := range maxPending {
		if step := s.begin(ledger, posted(fmt.Sprint(i))); step.Refusal.GetKind() != nodev1.Refusal_UNKNOWN_EFFECT {
			t.Fatalf("call %d is forgotten: %+v", i, step)
		}
	}
}

func TestConnectorThatPanics(t *testing.T) {
	t.Parallel()
	s, _ := define(t, `{"a": {"own": {}}}`)
	step := s.begin(nil, posted("alice"))
	step.Attempt.Send(t.Context())
	call := step.Attempt.End(step.Ledger).Ledger.GetPending()[0]
	if !call.GetInDoubt() || call.GetReason() != "the connector panicked: bad secret:token?" {
		t.Error(call)
	}
}

func TestEventOfANewerNodeWaits(t *testing.T) {
	t.Parallel()
	s, _ := define(t, `{"a": {"own": {}}}`)
	rows := posted("alice")
	rows[0].Event.Data = []byte{15 << 3, 1}
	if step := s.begin(nil, rows); step.Refusal.GetKind() != nodev1.Refusal_UNKNOWN_KIND {
		t.Errorf("an unknown field would be dropped: %+v", step)
	}
}

func TestBreaker(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var b breaker
		want := func(waits ...time.Duration) {
			t.Helper()
			for _, want := range waits {
				if wait, _ := b.admit(&Turn{class: failed}); wait != want {
					t.Fatalf("wait %v, want %v", wait, want)
				}
			}
		}
		for range maxFailures {
			want(0)
			b.record(failed, connectors.Trouble.Because("down"))
		}
		want(0, probeEvery)
		if wait, _ := b.admit(&Turn{class: recent}); wait > 0 {
			t.Error("a new event waits behind the probes of failing lanes")
		}
		want(2 * probeEvery)
		b.record(recent, connectors.Result{Outcome: connectors.Taken})
		want(0, 0)
	})
}

// Lanes store the reason for which they were parked as text, so rewording it would strand them.
func TestReasonOfAnUndefinedSinkIsStable(t *testing.T) {
	t.Parallel()
	s, _ := define(t, `{"other": {"own": {}}}`)
	rows := posted("alice")
	to, refused := rows[0].GetDestination().GetKind(), s.begin(nil, rows).Refusal
	for reason, want := range map[string]bool{
		refused.GetKind().String() + ": " + refused.GetReason():         true,
		`UNKNOWN_KIND: the kind "` + to + `" is not defined on node n1`: true,
		`REJECTED: the kind "` + to + `" is not defined on node n1`:     false,
		`UNKNOWN_KIND: kind "` + to + `" of node n1 does not handle it`: false,
	} {
		if got := AwaitsDefinition(to, &recordv1.Lane{Status: recordv1.Lane_PARKED, Reason: reason}); got != want {
			t.Errorf("%s: got %t", reason, got)
		}
	}
}
