package source

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/anypb"

	"writ/actors/account"
	"writ/actors/entity"
	"writ/connectors"
	accountv1 "writ/proto/writ/account/v1"
	sourcev1 "writ/proto/writ/source/v1"
)

var smallLimits = Limits{Message: 800, ID: 10, Rows: 10}

func withRoutes(routes string) (*definition, error) {
	registry, err := NewRegistry(account.Kinds()...)
	if err != nil {
		return nil, err
	}
	return New(Config{Registry: registry}).parse("in", `{"postgres": {"url": "secret:db", "table": "t"}, "routes": `+routes+`}`)
}

const someRoutes = `{
	"plain": {"kind": "account", "command": "Deposit"},
	"inner": {"kind": "account", "command": "deposit", "id": "/to/0", "fields": "/data", "constants": {"currency": "EUR"}},
	"picked": {"kind": "account", "command": "Deposit", "fields": {"amount_minor": "/a~1b", "currency": "/c"}},
	"noise": "ignore"}`

var translations = []struct{ key, typ, body, want string }{
	{"a", "plain", "\ufeff" + `{"amount_minor": 9007199254740993, "currency": "EUR"}`, "a 9007199254740993 EUR"},
	{"a", "plain", "\xff\xfe{\x00}\x00", "a 0 "},
	{"", "", `{"type": "inner", "to": [7], "data": {"amount_minor" : "5"}}`, "7 5 EUR"},
	{"a", "picked", `{"a/b": 5, "c": "USD", "more": 1}`, "a 5 USD"},
	{"a", "noise", "no JSON", "<nil>"},
	{"a", "other", "{}", "no route"},
	{"a", "plain", "", "empty"},
	{"a", "plain", "\xff", "UTF-8"},
	{"a", "plain", `{"reference": "` + strings.Repeat("x", 200) + `"}`, "the most is 200"},
	{"", "plain", "{}", "no key"},
	{`"a"`, "plain", "{}", "no plain text"},
	{"\xff", "plain", "{}", "UTF-8"},
	{"more than ten", "plain", "{}", "at most 10"},
	{"a", "picked", `{"a/b": 5.00, "c": "USD"}`, "digits alone"},
	{"a", "picked", `{"a/b": null, "c": "USD"}`, "nothing at /a~1b"},
	{"a", "inner", `{"to": [7.0], "data": {}}`, "whole number"},
	{"a", "inner", `{"to": ["a"], "data": {"currency": "USD"}}`, "also among the constants"},
}

func TestTranslate(t *testing.T) {
	t.Parallel()
	d, err := withRoutes(someRoutes)
	if err != nil {
		t.Fatal(err)
	}
	for _, tc := range translations {
		c, err := d.translate(connectors.Record{Key: tc.key, Type: tc.typ, Body: []byte(tc.body)}, smallLimits)
		got, deposit := fmt.Sprint(err), &accountv1.Deposit{}
		if c.GetCommand().UnmarshalTo(deposit) == nil {
			got = fmt.Sprintf("%s %d %s", c.GetId(), deposit.GetAmountMinor(), deposit.GetCurrency())
		}
		if !strings.Contains(got, tc.want) {
			t.Errorf("%q: %s", tc, got)
		}
	}
}

// Whatever a record holds, it is accounted for, in a batch that can be committed.
func FuzzRecord(f *testing.F) {
	d, err := withRoutes(someRoutes)
	if err != nil {
		f.Fatal(err)
	}
	for _, tc := range translations {
		f.Add(tc.key, tc.typ, []byte(tc.body))
	}
	r := &reading{sources: New(Config{Limits: smallLimits}), definition: d}
	f.Fuzz(func(t *testing.T, key, typ string, body []byte) {
		b := &sourcev1.Batch{Positions: map[string]string{}}
		r.add(b, connectors.Record{Name: "r", Key: key, Type: typ, Body: body})
		if _, err := proto.Marshal(b); err != nil || len(b.GetCommands())+len(b.GetProblems())+int(b.GetIgnored()) != 1 {
			t.Errorf("%v: %v", b, err)
		}
	})
}

func TestWrongRoutes(t *testing.T) {
	t.Parallel()
	const deposit = `{"*": {"kind": "account", "command": "Deposit", `
	for routes, want := range map[string]string{
		`{}`: "what each type",
		`{"*": {"kind": "writ.intake", "command": "Batch"}}`: "registered: account, statement",
		`{"*": {"kind": "account", "command": "Pay"}}`:       "v1.Deposit",
		`{"invoice.*": "ignore"}`:                            "one type exactly",
		deposit + `"id": "data.id"}}`:                        "JSON pointer",
		deposit + `"fields": {"amount": "/a"}}}`:             "its fields: amount_minor",
		deposit + `"constants": {"amount_minor": 1.5}}}`:     "whole number",
	} {
		if _, err := withRoutes(routes); !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("%s: %v; want %q", routes, err, want)
		}
	}
}

func TestBatchIsTakenOnce(t *testing.T) {
	t.Parallel()
	c, s := entity.NewContext(entity.Ref{}, entity.Ref{}, time.Now()), &sourcev1.Intake{}
	batch := &sourcev1.Batch{Commands: []*sourcev1.Command{{}}}
	_, first := takeBatch(c, s, batch)
	if _, second := takeBatch(c, s, batch); first != nil || second == nil || len(c.Emitted()) != 1 {
		t.Errorf("%v, then %v, with %d events", first, second, len(c.Emitted()))
	}
}

func TestRejectedCommandLeavesNothing(t *testing.T) {
	t.Parallel()
	k := entity.NewKind[*accountv1.Balance]("careless")
	entity.Handle(k, func(c *entity.Context, s *accountv1.Balance, d *accountv1.Deposit) (*accountv1.Balance, error) {
		s.AmountMinor++
		c.Emit(entity.To("careless", "b"), d)
		c.CancelTimer("t")
		c.Delete()
		c.Log().Info("done")
		entity.Table[*accountv1.Deposit]("t").Put(c, "k", d)
		return nil, c.Reject(entity.OutOfRange, "NO", "source %q", c.Source().ID)
	})
	command, _ := anypb.New(&accountv1.Deposit{})
	intake := entity.Ref{Kind: intakeKind, ID: "in"}
	c, s := entity.NewContext(entity.Ref{}, intake, time.Now()), &accountv1.Balance{AmountMinor: 7}
	err := execute(k.Definition(), c, s, &sourcev1.Command{Command: command})
	if err != nil || s.GetAmountMinor() != 7 || c.Deleted() || len(c.Timers())+len(c.Entries())+len(c.Logged()) > 0 || len(c.Emitted()) != 1 {
		t.Fatalf("%v: state %v, context %+v", err, s, c)
	}
	if e := c.Emitted()[0]; e.To != intake || !strings.HasSuffix(e.Event.(*sourcev1.Problem).GetReason(), `NO: source ""`) {
		t.Errorf("the intake is told %v", e)
	}
}

func TestInvalidCommandIsListedAndAnEarlyOneWaits(t *testing.T) {
	t.Parallel()
	k := entity.NewKind[*accountv1.Balance]("strict")
	entity.Handle(k, func(c *entity.Context, s *accountv1.Balance, _ *accountv1.Deposit) (*accountv1.Balance, error) {
		if s.GetAmountMinor() == 0 {
			return nil, c.NotYet(time.Second, "SHUT", "not open")
		}
		return nil, c.Invalid("currency", "is empty")
	})
	command, _ := anypb.New(&accountv1.Deposit{})
	c, carried := entity.NewContext(entity.Ref{}, entity.Ref{Kind: intakeKind, ID: "in"}, time.Now()), &sourcev1.Command{Command: command}
	if err := execute(k.Definition(), c, &accountv1.Balance{}, carried); entity.ReasonOf(err) != entity.NotYet {
		t.Error(err)
	}
	err := execute(k.Definition(), c, &accountv1.Balance{AmountMinor: 1}, carried)
	if e := c.Emitted(); err != nil || len(e) != 1 || !strings.HasSuffix(e[0].Event.(*sourcev1.Problem).GetReason(), "currency: is empty") {
		t.Error(e, err)
	}
}

func TestNewRouteWarnsOfSecondExecution(t *testing.T) {
	t.Parallel()
	registry, err := NewRegistry(account.Kinds()...)
	if err != nil {
		t.Fatal(err)
	}
	const deposit = `{"kind": "account", "command": "Deposit", "id": `
	const start = `{"webhook": {"secret": "secret:s", "retry_horizon": "1h"}, "routes": {"*": ` + deposit + `"/a"}`
	for id, want := range map[string]int{`"/a"`: 0, `"/b"`: 1} {
		if got := New(Config{Registry: registry}).Consequences("in", start+"}}", start+`, "paid": `+deposit+id+"}}}"); len(got) != want {
			t.Errorf("id %s: %q; want %d consequences", id, got, want)
		}
	}
}
