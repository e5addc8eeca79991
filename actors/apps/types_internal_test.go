package apps

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"google.golang.org/protobuf/encoding/protojson"

	"writ/actors/apps/manifest"
	"writ/actors/apps/schema"
	"writ/base/fieldtype"
	"writ/base/format"
	"writ/base/model"
	nodev1 "writ/proto/writ/node/v1"
)

// withFields returns an app whose state has the given fields, in which <…> stands for the option.
func withFields(fields string) (*Version, error) {
	source := `syntax = "proto3"; package a; import "writ/schema/v1/options.proto"; message S {` +
		strings.NewReplacer(" <", " [(writ.schema.v1.field) = {", ">;", "}];").Replace(fields) + "}"
	app, err := manifest.Parse(fmt.Appendf(nil, `{"app": "a", "protos": {"a.proto": %q}, "kinds": [{"name": "k", "state": "a.S", "events": ["a.S"]}]}`, source))
	if err != nil {
		return nil, err
	}
	return &Version{App: app, Definitions: app.Kinds(nil)}, nil
}

func TestWrongDeclarations(t *testing.T) {
	for fields, want := range map[string]string{
		`int64 f = 1 <type: DECIMAL>;`:                             "stored as a string",
		`string f = 1 <type: DATE, default: "today">;`:             "its default must be a date",
		`bytes f = 1 <type: JSON>;`:                                "stored as a string",
		`string f = 1 <type: JSON, default: "{}">;`:                "has no default",
		`string f = 1 <default: "a">;`:                             "can have a default",
		`string f = 1 <members: {value: "a", former_names: "a"}>;`: "occurs twice",
		`S f = 1 <default_if_unset: true>;`:                        "contain itself",
	} {
		if _, err := withFields(fields); !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("%s: %v, want %s", fields, err, want)
		}
	}
}

func TestInputErrorsNameTheField(t *testing.T) {
	v, err := withFields(`repeated S lines = 1; map<string, string> due = 2 <type: DATE>; optional int64 n = 3 <type: SAFE_INTEGER, required: true>;
		oneof pay { bool card = 4 <required: true>; bool cash = 5; }`)
	if err != nil {
		t.Fatal(err)
	}
	for input, want := range map[string]string{
		`{"n": 0, "cash": false}`:                  "<nil>",
		`{"n": 0, "card": true, "lines": [{}]}`:    "lines[0].n: is required; lines[0].pay: is required",
		`{"due": {"x": "soon"}}`:                   "due[x]: must be a date",
		`{"n": "-9007199254740992", "card": true}`: "n: must be between",
	} {
		m := v.Message("a.S").New().Interface()
		if err := protojson.Unmarshal([]byte(input), m); err != nil {
			t.Fatal(err)
		}
		if got := fmt.Sprint(fieldtype.Error(fieldtype.CheckInput(m))); !strings.HasPrefix(got, want) {
			t.Errorf("%s: %s, want %s", input, got, want)
		}
	}
}

// Formats before 7 have stored a manifest without using its types. Deploys are judged by them, and the next one
// turns them on.
func TestTypesOfAnOldDeploy(t *testing.T) {
	check := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	builder, state := Builder{NewRegistry: model.NewRegistry}, &nodev1.MetaState{ActiveFormat: format.Max}
	rules := Rules{builder, func(*nodev1.MetaState, *model.Registry) error { return nil }}
	served, err := builder.Build()
	check(err)
	set := NewSet(builder, served, nil)
	deploy := func(member, want string, typed bool) {
		t.Helper()
		v, err := withFields(fmt.Sprintf("string f = 1 <members: {value: %q}>;", member))
		check(err)
		registry, err := builder.Build(v)
		check(err)
		current := state.GetApps()["a"].GetCurrent()
		report, stored, err := v.Judge(schema.Cluster{History: schema.Load(state.GetSchemaHistory()), Format: state.GetActiveFormat()}, registry, current)
		check(err)
		stored.Typed = typed
		if v.Replaces(current) && (len(report.Changes) == 0 || !report.Changes[0].Breaks) {
			check(rules.Change(state, &nodev1.DeployRequest{App: "a", Change: &nodev1.DeployRequest_Version{Version: stored}, Replaces: current.GetHash(), MinWorkers: 1}))
		}
		state.Version++
		set.Sync(state)
		if got := fieldtype.Rewrites(served.Kind("k").NewState().ProtoReflect().Descriptor()); got != typed || !strings.Contains(fmt.Sprint(report.Changes), want) {
			t.Fatalf("typed: %t, changes: %v", got, report.Changes)
		}
	}
	deploy("x", "", false)
	deploy("y", `loses the member "x"`, false)
	deploy("x", "[]", true)
}

func TestOnlyJSONInputIsWarnedOfMissingDefaults(t *testing.T) {
	check := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	builder, state := Builder{NewRegistry: model.NewRegistry}, &nodev1.MetaState{ActiveFormat: format.Max}
	rules := Rules{builder, func(*nodev1.MetaState, *model.Registry) error { return nil }}
	judge := func(given bool) (*schema.Report, *nodev1.AppVersion) {
		field := fmt.Sprintf(`int64 n = 1 [(writ.schema.v1.field) = {given: %t}];`, given)
		enum := fmt.Sprintf(`string e = 2 [(writ.schema.v1.field) = {given: %t, members: {value: "x"}, default: "x"}];`, given)
		source := fmt.Sprintf(`syntax = "proto3"; package a; import "writ/schema/v1/options.proto";
			message State {%[1]s} message Event {%[1]s} message Request {%[1]s} message Query {%[1]s} message Line {%[1]s}
			message Command { repeated Line lines = 1; } message Receipt {%[1]s %[2]s}`, field, enum)
		app, err := manifest.Parse(fmt.Appendf(nil, `{"app": "a", "protos": {"a.proto": %q}, "kinds": [{"name": "k", "state": "a.State", "events": ["a.Event"],
			"commands": [{"message": "a.Command", "reply": "a.State"}], "queries": [{"message": "a.Query", "reply": "a.State"}],
			"sinks": [{"name": "s", "request": "a.Request", "reply": "a.Receipt"}]}]}`, source))
		check(err)
		v := &Version{App: app, Definitions: app.Kinds(nil)}
		registry, err := builder.Build(v)
		check(err)
		report, stored, err := v.Judge(schema.Cluster{History: schema.Load(state.GetSchemaHistory()), Format: format.Max}, registry, state.GetApps()["a"].GetCurrent())
		check(err)
		return report, stored
	}
	_, stored := judge(false)
	check(rules.Change(state, &nodev1.DeployRequest{App: "a", Change: &nodev1.DeployRequest_Version{Version: stored}, MinWorkers: 1}))
	report, _ := judge(true)
	var got []string
	for _, change := range report.Changes {
		got = append(got, change.Subject+": "+change.Text)
	}
	want := []string{
		"a.Line: field 1 (n) has no default, so commands and queries in JSON must give it",
		"a.Query: field 1 (n) has no default, so commands and queries in JSON must give it",
		"a.Receipt: field 2 (e) has no default, so a sink's reply must give it",
	}
	if !slices.Equal(got, want) {
		t.Errorf("the changes are %q, want %q", got, want)
	}
}
