package schemaguard

import (
	"context"
	"fmt"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/proto"

	"writ/actors/apps/manifest"
	"writ/actors/apps/schema"
	"writ/actors/entity"
	"writ/base/format"
	nodev1 "writ/proto/writ/node/v1"
	testingv1 "writ/test/proto/writ/testing/v1"
)

func newState(active uint32) *nodev1.MetaState {
	return &nodev1.MetaState{ActiveFormat: active, Shards: []*nodev1.ShardPlacement{{}}, Nodes: map[string]*nodev1.NodeEntry{"n1": {}, "n2": {}}}
}

// start runs a node's guard for a while of virtual time.
func start(t *testing.T, state *nodev1.MetaState, acceptAll bool, kind entity.Definer) *Guard {
	t.Helper()
	return startAs(t, "n1", state, acceptAll, kind)
}

func startAs(t *testing.T, node string, state *nodev1.MetaState, acceptAll bool, kind entity.Definer) *Guard {
	t.Helper()
	kind.Definition().App = "a" // only an app's messages need not be linked
	registry, err := entity.NewRegistry(kind)
	kind.Definition().App = schema.Compiled
	if err != nil {
		t.Fatal(err)
	}
	g, err := New(Config{
		Node: node, Registry: registry, AcceptAll: acceptAll, Changed: func() {}, Logger: slog.New(slog.DiscardHandler),
		Count: func(context.Context, string) (*nodev1.KindStorage, error) { return nil, nil },
		State: func() (*nodev1.MetaState, bool) { return proto.CloneOf(state), true },
		Store: func(_ context.Context, req *nodev1.RecordKindsRequest) (*nodev1.RecordKindsResponse, error) {
			return nil, Apply(state, req)
		},
	})
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithTimeout(t.Context(), 3*time.Second)
	defer cancel()
	g.Run(ctx)
	return g
}

func TestLastingFailureIsLogged(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var log strings.Builder
		g := start(t, newState(format.Max), false, sum())
		g.cfg.Logger = slog.New(slog.NewTextHandler(&log, nil))
		g.cfg.State = func() (*nodev1.MetaState, bool) { return newState(format.Max), true }
		g.cfg.Store = func(context.Context, *nodev1.RecordKindsRequest) (*nodev1.RecordKindsResponse, error) {
			return nil, context.DeadlineExceeded
		}
		ctx, cancel := context.WithTimeout(t.Context(), 5*warnAfter/2)
		defer cancel()
		g.Run(ctx)
		if strings.Count(log.String(), "keeps failing") != 2 {
			t.Errorf("want two warnings:\n%s", &log)
		}
	})
}

func sum() entity.Definer  { return withState[*testingv1.Sum]("k") }
func told() entity.Definer { return withState[*testingv1.Told]("k") }

func upgraded() entity.Definer {
	k := withState[*testingv1.Told]("k")
	entity.Upgrade(k, func(*testingv1.Sum) *testingv1.Told { return &testingv1.Told{} })
	return k
}

// withFields returns a kind whose state and command have the given fields.
func withFields(t *testing.T, fields string) entity.Definer {
	t.Helper()
	app, err := manifest.Parse([]byte(`{"app":"a","protos":{"a.proto":"syntax = 'proto3'; package a; import 'writ/schema/v1/options.proto'; message M { ` + fields + ` }"},
		"kinds":[{"name":"k","state":"a.M","commands":[{"message":"a.M"}]}]}`))
	if err != nil {
		t.Fatal(err)
	}
	return app.Kinds(nil)[0]
}

func TestDeploysAndRollbacks(t *testing.T) {
	t.Parallel()
	type step struct {
		kind   entity.Definer
		accept bool
		reason string
	}
	with := func(fields, reason string) step { return step{kind: withFields(t, fields), reason: reason} }
	for name, steps := range map[string][]step{
		"states": {
			{kind: sum()},
			{kind: told(), reason: "its state changes"},
			{kind: upgraded()},
			{kind: sum(), reason: "its state changes"},
			{kind: told()},
			{kind: withState[*testingv1.Act]("k"), accept: true},
			{kind: told(), reason: "its state changes"},
		},
		"fields": {
			with("int32 n = 1;", ""), with("int32 n = 1; int64 debt = 17;", ""), with("int32 n = 1;", ""), with("int32 n = 1; int64 bonus = 17;", "was debt"),
			with("int32 n = 1; int64 debt = 17;", ""), with("int64 m = 1;", ""), with("int32 m = 1;", "alters the stored values"), with("int64 m = 2;", "moves to number 2"),
		},
		"reserved numbers": {
			with("enum E { NONE = 0; VIP = 1; } E e = 1; int64 debt = 2;", ""), with("enum E { NONE = 0; reserved 1; } E e = 1; reserved 2, 3;", ""),
			with("enum E { NONE = 0; } E e = 1; int64 bonus = 2;", "field 2"), with("enum E { NONE = 0; } E e = 1; int64 old = 3;", "a reserved number"),
			with("enum E { NONE = 0; VIP = 1; } E e = 1; int64 debt = 2;", ""),
		},
	} {
		synctest.Test(t, func(t *testing.T) {
			state := newState(format.Max)
			for i, s := range steps {
				g := start(t, state, s.accept, s.kind)
				if admitted := s.reason == ""; g.Admitted() != admitted || (g.Check("k") == nil) != admitted || g.Check("other") != nil || !strings.Contains(g.Reason(), s.reason) {
					t.Fatalf("%s, step %d: admitted is %v: %s", name, i, g.Admitted(), g.Reason())
				}
				if _, err := g.Accept(t.Context(), &nodev1.AcceptKindsRequest{Changes: []string{"another"}}); (err == nil) != (s.reason == "") {
					t.Errorf("accepting a change that the operator has not seen: %v", err)
				}
			}
		})
	}
}

// A node that restarts with the old binary during a deploy must not drop what the new one writes.
func TestRemovedFieldIsDroppedOnceNoNodeHasIt(t *testing.T) {
	t.Parallel()
	const enum = "enum E { NONE = 0; %s } E e = 1;"
	old, next := withFields(t, fmt.Sprintf(enum, "")), withFields(t, fmt.Sprintf(enum, "VIP = 1;")+"int64 debt = 2;")
	for _, data := range []string{"\x08\x01", "\x10\x07"} { // the new value, and the new field
		synctest.Test(t, func(t *testing.T) {
			state := newState(format.Max)
			for i, step := range []struct {
				node    string
				kind    entity.Definer
				removed string
				drops   bool
			}{{"n2", next, "", false}, {"n1", old, "", false}, {"n2", old, "", true}, {"n2", next, "", false}, {"n1", old, "n2", true}} {
				delete(state.GetNodes(), step.removed)
				g, m := startAs(t, step.node, state, false, step.kind), old.Definition().NewState()
				if err := proto.Unmarshal([]byte(data), m); err != nil || g.DropRemoved("k", "k", m) != step.drops || step.drops && len(m.ProtoReflect().GetUnknown()) > 0 {
					t.Fatalf("step %d of %q: %v, %v", i, data, m, err)
				}
			}
		})
	}
}

func TestOnlyTheEmittersEnumValueMakesAMessageWait(t *testing.T) {
	t.Parallel()
	var history *schema.History
	var message proto.Message
	for app, values := range map[string]string{"orders": "", "stock": "", "ads": "VIP = 1;"} {
		parsed, err := manifest.Parse(fmt.Appendf(nil, `{"app":%q,"protos":{"a.proto":"syntax = 'proto3'; package a; message M { enum E { NONE = 0; %s } E e = 1; }"},
			"kinds":[{"name":%[1]q,"state":"a.M","events":["a.M"]}]}`, app, values))
		if err != nil {
			t.Fatal(err)
		}
		registry, err := entity.NewRegistry(parsed.Kinds(nil)...)
		if err != nil {
			t.Fatal(err)
		}
		version, err := schema.Version(registry, app)
		if err == nil {
			history, err = history.With(app, version)
		}
		if err == nil && app == "orders" {
			message = registry.Kind(app).NewState()
			err = proto.Unmarshal([]byte("\x08\x01"), message)
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	for emitter, handled := range map[string]bool{"orders": true, "stock": true, "unknown": true, "ads": false} {
		if history.DropRemoved("orders", emitter, message) != handled {
			t.Errorf("a message from %s is handled: %v", emitter, !handled)
		}
	}
}

func TestHistoryIsBounded(t *testing.T) {
	t.Parallel()
	state := newState(format.Max)
	for i := range 8 {
		kinds := map[string]*nodev1.KindHistory{fmt.Sprint(i): {Stored: []string{strings.Repeat("m", schema.MaxBytes/4)}}}
		req := &nodev1.RecordKindsRequest{Node: "n1", Revision: uint64(i), Version: &nodev1.ProgramHistory{Fingerprint: uint64(i + 1), Kinds: kinds}}
		if err := Apply(state, req); err != nil || proto.Size(state.GetSchemaHistory()) > schema.MaxBytes || state.GetSchemaHistory().GetIncomplete() != (i >= 3) {
			t.Fatalf("version %d: %d bytes, %v", i, proto.Size(state), err)
		}
	}
}

// withState returns a kind that has the state S, and a command that does nothing.
func withState[S proto.Message](name string) *entity.Kind[S] {
	k := entity.NewKind[S](name)
	entity.Handle(k, func(_ *entity.Context, _ S, cmd *testingv1.Touch) (*testingv1.Touch, error) { return cmd, nil })
	return k
}
