package source

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"writ/actors/account"
	"writ/base/format"
	"writ/base/model"
	"writ/connectors"
	"writ/connectors/kafka"
	"writ/connectors/postgres"
	accountv1 "writ/proto/writ/account/v1"
	nodev1 "writ/proto/writ/node/v1"
	sourcev1 "writ/proto/writ/source/v1"
)

var realReaders = Readers{Kafka: kafka.OpenReader, Postgres: postgres.OpenReader, PostgresByTxid: postgres.OpenTxidReader}

var smallLimits = Limits{Message: 800, ID: 80, Rows: 10}

const (
	fromKafka   = `"kafka": {"brokers": ["k:1"], "topic": "t"}, `
	fromWebhook = `"webhook": {"secret": "secret:s", "retry_horizon": "1h"}, `
	deposit     = `"kind": "account", "command": "Deposit"`
)

func newSources(tb testing.TB, state *nodev1.MetaState) *Sources {
	tb.Helper()
	registry, err := realReaders.NewRegistry(account.Kinds()...)
	if err != nil {
		tb.Fatal(err)
	}
	return New(Config{
		Readers:  realReaders,
		Registry: registry, Limits: smallLimits, Meta: func() *nodev1.MetaState { return state },
		Window: func(*nodev1.Contract, *model.Definition) time.Duration { return 24 * time.Hour },
	})
}

// define parses the settings of a source that is created in a format.
func define(tb testing.TB, created uint32, settings string) *definition {
	tb.Helper()
	state := &nodev1.MetaState{Sources: map[string]*nodev1.Definition{"in": {CreatedFormat: created}}}
	d, err := newSources(tb, state).parse(state, "in", "{"+settings+"}")
	if err != nil {
		tb.Fatal(err)
	}
	return d
}

const someRoutes = fromKafka + `"routes": {
	"plain": {` + deposit + `},
	"inner": {"kind": "account", "command": "deposit", "id": "/to/0", "fields": "/data", "constants": {"currency": "EUR"}},
	"picked": {` + deposit + `, "fields": {"amount_minor": "/a~1b", "currency": "/c"}},
	"*": "ignore"}`

const fiveEuros = `{"amount_minor": 5, "currency": "EUR"}`

// legacy is the result for a source of version 1, where that differs.
var translations = []struct{ key, typ, body, want, legacy string }{
	{"a", "plain", "\ufeff" + `{"amount_minor": 9007199254740993, "currency": "EUR"}`, "a 9007199254740993 EUR", ""},
	{"a", "plain", "\xff\xfe{\x00}\x00", "a 0 ", ""},
	{"", "", `{"type": "inner", "to": [7], "data": {"amount_minor" : "5"}}`, "7 5 EUR", ""},
	{"a", "picked", `{"a/b": 5, "c": "USD", "more": 1}`, "a 5 USD", ""},
	{"a", "plain", "\x00\x00\x00\x00\x07" + fiveEuros, "a 5 EUR", ""},
	{"a", "noise", "no JSON", "ignored", ""},
	{"a", "plain", "", "empty", ""},
	{"a", "plain", "\xff", "UTF-8", ""},
	{"a", "plain", `{"reference": "` + strings.Repeat("x", 200) + `"}`, "the limit is 200", ""},
	{"", "plain", "{}", "no key", ""},
	{"\xff", "plain", "{}", "UTF-8", ""},
	{strings.Repeat("x", 81), "plain", "{}", "at most 80", ""},
	{"a", "picked", `{"a/b": 5.00, "c": "USD"}`, "digits alone", ""},
	{"a", "picked", `{"c": "USD"}`, "nothing at /a~1b", ""},
	{"a", "inner", `{"to": [7.0], "data": {}}`, "whole number", ""},
	{"a", "inner", `{"to": ["a"], "data": {"amount_minor": 5, "currency": "USD"}}`, "also among the constants", ""},

	{"a", "", `{"event_type": "plain"}`, "no type", "ignored"},
	{"a", "", `{"type": null}`, "no type", "ignored"},
	{"a", "", `{"type": " "}`, "no type", "ignored"},
	{"a", "", `{"type": {"name": "plain"}}`, "no type", "ignored"},
	{"a", `"plain"`, fiveEuros, "not plain text", "ignored"},
	{"a", "plain ", fiveEuros, "not plain text", "ignored"},

	{`"a"`, "plain", fiveEuros, "not plain text", ""},
	{`{"id":1001}`, "plain", fiveEuros, "not plain text", `{"id":1001} 5 EUR`},
	{` [1001]`, "plain", fiveEuros, "not plain text", `[1001] 5 EUR`},
	{`Struct{id=1001}`, "plain", fiveEuros, "not plain text", `Struct{id=1001} 5 EUR`},
	{`{"schema":{"type":"string","optional":false},"payload":"alice"}`, "plain", fiveEuros, "not plain text", `"alice"} 5 EUR`},
	{"\x01\x02\x03\x04", "plain", fiveEuros, "not plain text", "\x04 5 EUR"},

	{"a", "picked", `{"a/b": 5, "c": null}`, "a 5 ", "nothing at /c"},
	{"a", "plain", `{"amount_minor": 5, "currency": "EUR", "added": {"x": 1}, "@type": "Payment"}`, "a 5 EUR", `leave "@type" out`},
	{"a", "inner", `{"to": ["a"], "data": {"amount_minor": 5, "added": 1, "currency": "EUR"}}`, "a 5 EUR", "also among the constants"},
	{"a", "plain", `{"AmountMinor": 5, "currency": "EUR"}`, `spelled "amount_minor"`, "unknown field"},
	{"a", "plain", `{"schema": {}, "payload": ` + fiveEuros + `}`, "none of its fields", "unknown field"},
	{"a", "plain", fmt.Sprintf("%q", fiveEuros), "a 5 EUR", "not a JSON object"},
	{"a", "inner", fmt.Sprintf(`{"to": ["a"], "data": %q}`, `{"amount_minor": 5}`), "a 5 EUR", "write an object"},
}

func resultOf(d *definition, r connectors.Record) string {
	t, err := d.translate(r, smallLimits)
	c := &accountv1.Deposit{}
	switch {
	case err != nil:
		return err.Error()
	case t.route == nil:
		return "ignored"
	case t.command.UnmarshalTo(c) != nil:
		return t.id + " " + t.route.Command
	}
	return fmt.Sprintf("%s %d %s%s key=%s", t.id, c.GetAmountMinor(), c.GetCurrency(), c.GetReference(), t.key)
}

func TestTranslate(t *testing.T) {
	t.Parallel()
	current, legacy := define(t, format.Max, someRoutes), define(t, 0, someRoutes)
	for _, tc := range translations {
		r := connectors.Record{Key: tc.key, Type: tc.typ, Body: []byte(tc.body)}
		if got := resultOf(current, r); !strings.Contains(got, tc.want) {
			t.Errorf("%q: %s", tc, got)
		}
		if tc.legacy == "" {
			tc.legacy = tc.want
		}
		if got := resultOf(legacy, r); !strings.Contains(got, tc.legacy) {
			t.Errorf("version 1, %q: %s", tc, got)
		}
	}
}

func TestLocationsAndConditions(t *testing.T) {
	t.Parallel()
	all := func(route string) string { return `"routes": {"*": {` + deposit + `, ` + route + `}}` }
	const framed = "\x00\x00\x00\x01\xf7"
	const upsertOrDelete = `"routes": {"*": [{` + deposit + `}, {"kind": "account", "command": "Withdraw", "tombstone": true}]}`
	const optional = `"fields": {"amount_minor": "/amount_minor", "reference": "/note/text"}, "optional": ["reference"]`
	const either = `"routes": {"*": [{` + deposit + `, "when": {"/n": [1, 2], "header:ce_type": "paid"}}, {"kind": "account", "command": "Withdraw", "when": {"/n": 3}}]}`
	for _, tc := range []struct{ settings, key, body, want string }{
		{`"type": "header:ce_type", "routes": {"paid": {` + deposit + `}}`, "a", fiveEuros, "a 5 EUR"},
		{`"type": "/event_type", "routes": {"paid": {` + deposit + `}}`, "a", `{"event_type": "paid", "type": "x", "amount_minor": 5}`, "a 5"},
		{`"type": "/event_type", "routes": {"paid": {` + deposit + `}, "*": "ignore"}`, "a", `{"type": "paid"}`, "no type at /event_type"},
		{`"routes": {"paid": "ignore", "": {` + deposit + `}}`, "a", fiveEuros, "a 5 EUR"},
		{`"routes": {"paid": "ignore"}`, "a", `{"type": "other"}`, "no route"},
		{all(`"id": "key:/id"`), `{"id":1001}`, fiveEuros, "1001 5 EUR"},
		{all(`"id": "key:/id"`), `Struct{id=1001}`, fiveEuros, "1001 5 EUR"},
		{all(`"id": "key:/id"`), `Struct{id=1001,shop=7}`, fiveEuros, "not JSON"},
		{all(`"id": "key:/id"`), `{"id":{"n":1}}`, fiveEuros, "a text or a whole number"},
		{all(`"id": "key:/payload"`), `{"schema":{},"payload":"alice"}`, fiveEuros, "alice 5 EUR"},
		{all(`"id": "key:json"`), `"alice"`, fiveEuros, "alice 5 EUR"},
		{all(`"id": "key"`), `{6F9619FF}`, fiveEuros, "{6F9619FF} 5 EUR"},
		{all(`"id": "header:id"`), "", fiveEuros, "e/1 5 EUR"},
		{all(`"idempotency_key": ["header:id", "/currency"]`), "a", fiveEuros, "key=e%2F1/EUR"},
		{all(`"idempotency_key": "/missing"`), "a", fiveEuros, "idempotency key is missing"},
		{all(optional), "a", fiveEuros, "a 5  key"},
		{all(optional), "a", `{"amount_minor": 5, "note": {"text": "x"}}`, "a 5 x"},
		{all(`"unknown_fields": "reject"`), "a", `{"amount_minor": 5, "added": 1}`, "unknown field"},
		{either, "a", `{"n": 2.0, "amount_minor": 5}`, "a 5"},
		{either, "a", `{"n": 3, "amount_minor": 5}`, "a writ.account.v1.Withdraw"},
		{either, "a", `{"n": 4}`, "ignored"},
		{either, "a", `{"n": null}`, "ignored"},
		{either, "a", `{"n": "2"}`, "another JSON type"},
		{either, "a", `{"m": 2}`, "nothing at /n"},
		{all(`"when": {"/refund": null}`), "a", fiveEuros, "a 5 EUR"},
		{all(`"when": {"/refund": null}`), "a", `{"refund": {}}`, "ignored"},
		{all(`"id": "key:/id"`), framed + `{"id":7}`, framed + " " + fiveEuros, "7 5 EUR"},
		{all(`"id": "key:json"`), framed + `"alice"`, framed + fmt.Sprintf("%q", fiveEuros), "alice 5 EUR"},
		{all(`"id": "key:json"`), framed + "2", fiveEuros, "Avro"}, // this is 25 in Avro
		{all(`"id": "key"`), "a", framed + "{\x06EUR", "Avro"},
		{`"type": "/op", "routes": {"c": {` + deposit + `}, "": "ignore"}`, "a", "", "ignored"},
		{`"type": "/op", "routes": {"c": {` + deposit + `}, "*": "ignore"}`, "a", "", "is a tombstone"},
		{`"routes": {"": {` + deposit + `, "fields": {}}}`, "a", "", "is a tombstone"},
		{all(`"fields": {}`), "a", "", "is a tombstone"},
		{all(`"when": {"header:ce_type": "other"}`), "a", "", "ignored"},
		{all(`"tombstone": true, "fields": {"reference": "key"}`), "a", "", "a 0 a"},
		{all(`"tombstone": true`), "a", fiveEuros, "only for tombstones"},
		{upsertOrDelete, "a", "", "a writ.account.v1.Withdraw"},
		{upsertOrDelete, "a", fiveEuros, "a 5 EUR"},
	} {
		r := connectors.Record{Key: tc.key, Body: []byte(tc.body), Headers: map[string]string{"ce_type": "paid", "id": "e/1"}}
		if got := resultOf(define(t, format.Max, fromKafka+tc.settings), r); !strings.Contains(got, tc.want) {
			t.Errorf("%q: %s", tc, got)
		}
	}
}

// Whatever a record holds, it is accounted for, in a batch that can be committed.
func FuzzRecord(f *testing.F) {
	for _, tc := range translations {
		f.Add(tc.key, tc.typ, []byte(tc.body))
	}
	keyed := strings.Replace(someRoutes, `"*": "ignore"`, `"*": {`+deposit+`, "id": "key:/id", "idempotency_key": "header:h", "when": {"/n": [1, null]}}`, 1)
	r := &reading{sources: New(Config{Limits: smallLimits}), definition: define(f, format.Max, keyed)}
	f.Fuzz(func(t *testing.T, key, typ string, body []byte) {
		b := &sourcev1.Batch{Positions: map[string]string{}}
		r.add(b, connectors.Record{Name: "r", Key: key, Type: typ, Body: body, Headers: map[string]string{"h": key}})
		if _, err := proto.Marshal(b); err != nil || len(b.GetCommands())+len(b.GetProblems())+int(b.GetIgnored()) != 1 {
			t.Errorf("%v: %v", b, err)
		}
	})
}

func TestWrongDefinitions(t *testing.T) {
	t.Parallel()
	route := func(settings string) string { return `"routes": {"*": {` + deposit + `, ` + settings + `}}` }
	state := &nodev1.MetaState{ActiveFormat: format.Max}
	for _, tc := range [][2]string{
		{fromKafka + `"routes": {}`, "what each type"},
		{fromKafka + `"routes": {"*": {"kind": "writ.intake", "command": "Batch"}}`, "registered: account, statement"},
		{fromKafka + `"routes": {"*": {"kind": "account", "command": "Pay"}}`, "v1.Deposit"},
		{fromKafka + `"routes": {"invoice.*": "ignore"}`, "one type exactly"},
		{fromKafka + `"routes": {"*": "Ignore"}`, `exactly "ignore"`},
		{fromKafka + `"routes": {"*": []}`, "empty"},
		{fromKafka + `"routes": {"*": [{` + deposit + `}, {` + deposit + `}]}`, "never apply"},
		{fromKafka + route(`"id": "data.id"`), "JSON pointer"},
		{fromKafka + route(`"id": "header: id"`), "header:NAME"},
		{fromKafka + route(`"idempotency_key": ""`), "say where"},
		{fromKafka + route(`"fields": {"amount": "/a"}`), "its fields: amount_minor"},
		{fromKafka + route(`"constants": {"amount_minor": 1.5}`), "whole number"},
		{fromKafka + route(`"constants": {"curency": "EUR"}`), "unknown field"},
		{fromKafka + route(`"optional": ["reference"]`), `names in "fields"`},
		{fromKafka + route(`"when": {"/a": {"not": 1}}`), "values they must have"},
		{fromKafka + route(`"when": {"status": "paid"}`), "JSON pointer"},
		{fromKafka + route(`"tombstone": true, "id": "/a"`), "no body"},
		{fromKafka + `"idempotency_key": "/a", ` + route(`"tombstone": true`), "no body"},
		{fromWebhook + route(`"tombstone": true`), "only Kafka"},
		{fromWebhook + route(`"id": "key"`), "no key"},
		{fromWebhook + `"key_window": "1h", ` + route(`"id": "/a"`), "kind's window"},
		{`"webhook": {"secret": "secret:s", "retry_horizon": "1h", "signature": "hmac", "header": "X-Sig"}, ` + route(`"id": "/a"`), "have no id"},
		{`"postgres": {"url": "secret:s", "table": "t"}, ` + route(`"id": "header:id"`), "no headers"},
	} {
		if _, err := newSources(t, state).Describe("in", "{"+tc[0]+"}", state); !strings.Contains(fmt.Sprint(err), tc[1]) {
			t.Errorf("%s: %v; want %q", tc[0], err, tc[1])
		}
	}
}

func TestStoredDefinitionKeepsItsVersion(t *testing.T) {
	t.Parallel()
	state := &nodev1.MetaState{ActiveFormat: format.Max, Sources: map[string]*nodev1.Definition{"old": {}, "new": {CreatedFormat: format.Max}}}
	for _, tc := range []struct {
		name, version string
		warns         bool
	}{{"old", "", true}, {"old", `"version": 2, `, false}, {"new", "", false}, {"undefined", "", false}} {
		d, err := newSources(t, state).parse(state, tc.name, "{"+tc.version+someRoutes+"}")
		if err != nil || d.legacy != tc.warns || (d.legacyRisks() != nil) != tc.warns {
			t.Errorf("%+v: %v, %q", tc, err, d.legacyRisks())
		}
	}
}

func TestChangeWarnsOfSecondExecution(t *testing.T) {
	t.Parallel()
	const start = `{` + fromWebhook + `"routes": {"*": {` + deposit + `, "id": "/a"}`
	for settings, want := range map[string]int{`"id": "/a"`: 0, `"id": "/a", "fields": "/b"`: 0, `"id": "/b"`: 1, `"id": "/a", "idempotency_key": "/k"`: 1} {
		if got := newSources(t, nil).Consequences("in", start+"}}", start+`, "paid": {`+deposit+", "+settings+"}}}"); len(got) != want {
			t.Errorf("%s: %q; want %d consequences", settings, got, want)
		}
	}
}
