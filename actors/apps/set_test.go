package apps_test

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"

	"writ/actors/apps"
	"writ/actors/apps/manifest"
	"writ/base/format"
	"writ/base/model"
	nodev1 "writ/proto/writ/node/v1"
)

func request(t *testing.T, name, kind string, schema int, replaces string) *nodev1.DeployRequest {
	t.Helper()
	app, err := manifest.Parse(fmt.Appendf(nil, `{"app":%q,"protos":{"a.proto":"syntax = \"proto3\"; package a; message M {}"},`+
		`"kinds":[{"name":%q,"state":"a.M","events":["a.M"],"schema":%d}]}`, name, kind, schema))
	if err != nil {
		t.Fatal(err)
	}
	version, err := apps.Stored(app)
	if err != nil {
		t.Fatal(err)
	}
	return &nodev1.DeployRequest{App: name, Change: &nodev1.DeployRequest_Version{Version: version}, MinWorkers: 1, Replaces: replaces}
}

func TestSetFollowsTheMetaState(t *testing.T) {
	t.Parallel()
	builder := apps.Builder{NewRegistry: model.NewRegistry}
	rules := apps.Rules{Builder: builder, Check: func(*nodev1.MetaState, *model.Registry) error { return nil }}
	registry, _ := model.NewRegistry() // no kinds are valid
	set, state := apps.NewSet(builder, registry, nil), &nodev1.MetaState{ActiveFormat: format.Max}
	change := func(req *nodev1.DeployRequest, want string) {
		t.Helper()
		state.Version++
		if err := rules.Change(state, req); (err == nil) != (want == "") || !strings.Contains(fmt.Sprint(err), want) {
			t.Fatalf("%v, want %q", err, want)
		}
	}
	first := request(t, "bank", "piggy", 1, "")
	change(first, "")

	// The node lags. It must not call the kind unknown, whether or not it can catch up.
	cutOff := model.Errorf(model.NotExecuted, "no leader")
	registry.CatchUp = func() error { return cutOff }
	if _, err := registry.Find("piggy"); !errors.Is(err, cutOff) {
		t.Fatal(err)
	}
	registry.CatchUp = func() error { set.Sync(state); return set.Lacking() }
	piggy, err := registry.Find("piggy")
	if err != nil {
		t.Fatal(err)
	}

	change(request(t, "other", "piggy", 1, ""), "belongs to the app bank")
	change(request(t, "bank", "piggy", 2, ""), "somebody else")
	change(request(t, "bank", "piggy", 2, first.GetVersion().GetHash()), "")
	change(request(t, "other", "jar", 1, ""), "")
	if !set.Sync(state) || registry.Kind("jar") == nil || registry.Kind("piggy") != piggy {
		t.Fatal("another app and a waiting deploy must leave the definition as it is")
	}
	state.Version++
	if err := rules.Switch(state, "bank"); err != nil || !set.Sync(state) || registry.Kind("piggy").Schema() != 2 {
		t.Fatalf("the switch has no effect: %v", err)
	}

	state.Version++
	state.Apps["other"].Current = &nodev1.AppVersion{Hash: "of a newer version", Manifest: []byte{0xff}}
	_, err = registry.Find("absent")
	if e, ok := errors.AsType[*model.Error](err); !ok || e.Reason != model.NotExecuted || registry.Kind("piggy") == nil || set.Problems()["other"] == "" {
		t.Errorf("with an app that cannot be loaded: %v, %v", err, set.Problems())
	}
}

func TestHugeManifestIsNotDecoded(t *testing.T) {
	t.Parallel()
	undecodable := make([]byte, manifest.MaxLine+1)
	if _, err := apps.Load(&nodev1.AppVersion{Manifest: undecodable}, nil); !strings.Contains(fmt.Sprint(err), "the limit is") {
		t.Errorf("got %v, want a refusal of its size", err)
	}
}

func TestLimitOfApps(t *testing.T) {
	t.Parallel()
	registry, _ := model.NewRegistry() // no kinds are valid
	set, state := apps.NewSet(apps.Builder{NewRegistry: model.NewRegistry}, registry, nil), &nodev1.MetaState{Apps: map[string]*nodev1.App{}}
	rules := apps.Rules{Builder: set.Builder, Check: func(*nodev1.MetaState, *model.Registry) error { return nil }}
	for _, c := range []struct {
		deployed int
		refusal  string
	}{{499, ""}, {500, "501 apps"}} {
		for i := len(state.GetApps()); i < c.deployed; i++ {
			name := fmt.Sprint("app", i)
			state.Apps[name] = &nodev1.App{Current: request(t, name, name, 1, "").GetVersion()}
		}
		state.SchemaHistory = &nodev1.SchemaHistory{}
		state.Version++
		set.Sync(state)
		err := rules.Change(proto.CloneOf(state), request(t, "new", "new", 1, ""))
		if len(registry.Kinds()) != c.deployed || (err == nil) != (c.refusal == "") || !strings.Contains(fmt.Sprint(err), c.refusal) {
			t.Errorf("%+v: %d kinds, %v", c, len(registry.Kinds()), err)
		}
	}
}
