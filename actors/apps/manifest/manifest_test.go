package manifest_test

import (
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"

	"writ/actors/apps/manifest"
	"writ/actors/entity"
	v1 "writ/test/proto/writ/combined/v1"
)

const valid = `{"app":"bank.v1","protos":{"bank.proto":"syntax = \"proto3\"; package bank.v1; import \"google/protobuf/any.proto\"; ` +
	`message Deposit { int64 cents = 1; } message Balance { int64 cents = 1; string owner = 2; }"},` +
	`"kinds":[{"name":"piggy","state":"bank.v1.Balance","commands":[{"message":"bank.v1.Deposit"}],"indexes":[{"name":"owner","field":"owner"}],` +
	`"journals":[{"name":"history","message":"bank.v1.Deposit","retain_last":3}],"sinks":[{"name":"mail","request":"bank.v1.Deposit","answered":true}],` +
	`"schedules":[{"name":"daily","id":"bank","command":"bank.v1.Deposit","cron":"0 3 * * *"}],"window":"3600s"}]}`

func TestParse(t *testing.T) {
	t.Parallel()
	app, err := manifest.Parse([]byte(valid))
	if err != nil {
		t.Fatal(err)
	}
	def := app.Kinds(nil)[0].Definition()
	if def.Window().Hours() != 1 || def.Journal("history").MaxEntries != 3 || len(def.Schedules()) != 1 || !def.WantsAnswer("mail", "bank.v1.Deposit") {
		t.Errorf("the definition lacks a part of the manifest: %+v", def)
	}
	state, err := def.DecodeState("bank.v1.Balance", []byte("\x12\x03ann"))
	if err != nil {
		t.Fatal(err)
	}
	if indexed, err := def.Indexed(state); err != nil || !strings.HasSuffix(string(indexed), "ann") {
		t.Errorf("indexed as %q, %v", indexed, err)
	}
}

func TestParseRefuses(t *testing.T) {
	t.Parallel()
	for _, tc := range []struct{ old, next, want string }{
		{`"window"`, `"upgrades"`, "feature that workers lack"},
		{`"app":"bank.v1"`, `"app":"a b"`, "the app's name"},
		{`"name":"piggy"`, `"name":"writ.intake"`, "reserved"},
		{`"state":"bank.v1.Balance"`, `"state":"Balance"`, "is not defined in the manifest"},
		{`"state":"bank.v1.Balance"`, `"state":"writ.combined.v1.Account"`, "is not defined in the manifest"},
		{`string owner`, `google.protobuf.Any owner`, "use a oneof"},
		{`google/protobuf/any.proto`, `manifest_test.go`, "the manifest's protos"},
		{`"field":"owner"`, `"field":"owner.name"`, "no singular field"},
		{`0 3 * * *`, `soon`, "Cron"},
		{`"3600s"`, `"-1s"`, "negative"},
	} {
		if _, err := manifest.Parse([]byte(strings.Replace(valid, tc.old, tc.next, 1))); err == nil || !strings.Contains(err.Error(), tc.want) {
			t.Errorf("with %s: %v, want %q", tc.next, err, tc.want)
		}
	}
}

func TestDescribeRefusesWhatWorkersLack(t *testing.T) {
	t.Parallel()
	k := entity.NewKind[*v1.Session]("session")
	entity.On(k, func(*entity.Context, *v1.Session, *v1.Visit) error { return nil })
	entity.Index(k, "cause", (*v1.Session).GetCause)
	entity.Upgrade(k, func(*v1.Account) *v1.Session { return &v1.Session{} })
	_, err := manifest.Describe("app", []entity.Definer{k}, nil)
	if err == nil || !strings.Contains(err.Error(), "entity.IndexField") || !strings.Contains(err.Error(), "entity.Upgrade") {
		t.Error(err)
	}
}

// FuzzParse checks that a manifest that is accepted can also be loaded from its stored form.
func FuzzParse(f *testing.F) {
	f.Add([]byte(valid))
	f.Fuzz(func(t *testing.T, line []byte) {
		app, err := manifest.Parse(line)
		if err != nil {
			return
		}
		if again, err := manifest.Load(app.Hash, app.Manifest); err != nil || !proto.Equal(again.Manifest, app.Manifest) {
			t.Errorf("the stored form does not load: %v", err)
		}
	})
}
