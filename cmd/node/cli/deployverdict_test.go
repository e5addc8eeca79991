package cli

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/emptypb"

	"writ/actors/client"
	"writ/actors/entity"
	"writ/actors/worker"
	"writ/test/helpers/virtual"
	testingv1 "writ/test/proto/writ/testing/v1"
)

// shopWith returns a version of an app, with the named changes.
func shopWith(changes ...string) worker.App {
	type state = *testingv1.Sum
	const orders entity.Name[state] = "order"
	has := func(change string) bool { return slices.Contains(changes, change) }
	if has("other state") {
		k := entity.NewKind[*testingv1.Told]("order")
		entity.Handle(k, func(_ *entity.Context, s, _ *testingv1.Told) (*testingv1.Told, error) { return s, nil })
		return worker.App{Name: "shop", Kinds: []entity.Definer{k}}
	}
	var options []entity.KindOption
	if has("short window") {
		options = append(options, entity.Window(2*time.Hour))
	}
	k := orders.Kind(options...)
	entity.Handle(k, func(c *entity.Context, s state, act *testingv1.Act) (state, error) {
		if act.GetWhat() == "emit" {
			c.Emit(entity.To("order", "receiver"), &testingv1.Told{})
		} else {
			c.SetTimer("reminder", entity.Timer{After: time.Hour, Command: &testingv1.Touch{}})
		}
		return s, nil
	})
	if !has("no reminder") {
		entity.Handle(k, func(_ *entity.Context, s state, _ *testingv1.Touch) (state, error) { return s, nil })
	}
	if !has("no event") {
		entity.On(k, func(*entity.Context, state, *testingv1.Told) error { return nil })
	}
	place := entity.NewCommand[*testingv1.Order, state](orders).Saga(k, 0)
	step := func(name string) entity.Step[state, *emptypb.Empty] {
		s := entity.NewStep[*emptypb.Empty](place, name)
		s.Handle(func(*entity.Context, state, *emptypb.Empty) (*entity.Next, error) { return nil, nil })
		return s
	}
	wake := step(map[bool]string{false: "wake", true: "other"}[has("other step")])
	if has("more steps") {
		step("wrap")
	}
	place.Start(func(*entity.Context, state, *testingv1.Order) (*entity.Next, error) {
		return entity.Sleep(time.Hour, wake), nil
	})
	return worker.App{Name: "shop", Kinds: []entity.Definer{k}}
}

// startSleepingSaga leaves a saga open in the entity order/ID.
func (c *roleCluster) startSleepingSaga(id string) {
	c.t.Helper()
	c.as("app", "submit --kind order --key saga --command writ.testing.v1.Order --data {} --timeout 2s --id", id)
	expectOutput(c.t, c.as("view", "sagas list"), 0, "order/"+id)
}

func TestEveryTokenGetsTheSameVerdict(t *testing.T) { virtual.Test(t, testSameVerdict) }

func testSameVerdict(t *testing.T) {
	c := newRoleCluster(t).start()
	c.serve(shopWith())

	// No saga is open, so a rollback may remove a step.
	c.as("deploy", "deploy --min-workers 0 --file", c.manifest(shopWith("more steps"))).says(t, 0, "0 breaking changes, 0 warnings")
	c.as("deploy", "deploy --min-workers 0 --back shop").says(t, 0, "No saga needs it now", "0 breaking changes")

	expectOutput(t, c.as("lanes", "lanes pause --destination order --yes"), 0, "")
	cl := c.client()
	for _, id := range []string{"secret1", "secret2", "secret3", "secret4", "secret5"} {
		for _, what := range []string{"emit", "remind"} {
			_, err := cl.Submit(t.Context(), "order", id, what, &testingv1.Act{What: what}, client.SubmitOptions{})
			noError(t, err)
		}
	}
	c.startSleepingSaga("secret6")
	expectOutput(t, c.as("jobs", "entities send --tenant acme --kind order --command writ.testing.v1.Touch --rate 1 --detach --name secret7"), 0, "")
	expectOutput(t, c.as("jobs", "jobs pause secret7 --tenant acme"), 0, "")

	for change, want := range map[string][]string{
		"no reminder":  {"does not handle this command", "5 timers", "1 unfinished job"},
		"no event":     {"does not handle this event", "5 waiting events"},
		"other step":   {`step "wake" is not in this version`, "1 open saga"},
		"other state":  {"6 states"},
		"short window": {"24h0m0s", "2h0m0s"},
	} {
		file := c.manifest(shopWith(change))
		pipeline, admin := c.as("deploy", "deploy --dry-run --file", file), c.as("admin", "deploy --dry-run --file", file)
		pipeline.says(t, admin.status, want...)
		if pipeline.out != admin.out || strings.Contains(pipeline.String(), "secret") {
			t.Errorf("%s: the pipeline gets %v\nbut an administrator gets %v", change, pipeline, admin)
		}
	}

	c.as("deploy", "apps remove shop --yes").says(t, 1, "needed by 1 open saga")
	lean := c.manifest(shopWith("no reminder"))
	c.as("deploy", "deploy --min-workers 0 --file", lean).says(t, 1, "BREAKS", "nothing was deployed")
	c.as("deploy", "deploy --min-workers 0 --force --file", lean).says(t, 0, "BREAKS", "is at version")
}

func TestAPipelineRemovesAnAppWithoutOpenSagas(t *testing.T) {
	virtual.Test(t, func(t *testing.T) {
		c := newRoleCluster(t).start()
		expectOutput(t, c.as("deploy", "deploy --min-workers 0 --file", c.manifest(shopWith())), 0, "")
		c.as("deploy", "apps remove shop --yes").says(t, 0, "is removed")
	})
}

func TestAPipelineSeesNoIDsInItsVerdict(t *testing.T) { virtual.Test(t, testVerdictWithoutIDs) }

func testVerdictWithoutIDs(t *testing.T) {
	version := func(fieldType, indexes string) string {
		source := `syntax = "proto3"; package c; import "writ/schema/v1/options.proto"; option (writ.schema.v1.declares_types) = true;
			message Do {} message State { string fee = 1 [(writ.schema.v1.field).type = ` + fieldType + `]; }`
		return manifestFile(t, fmt.Sprintf(`{"app": "shop", "protos": {"c.proto": %q}, `+
			`"kinds": [{"name": "order", "state": "c.State", "commands": [{"message": "c.Do"}], "indexes": [%s]}]}`, source, indexes))
	}
	const byFee = `{"name": "by_fee", "field": "fee"}`
	c := newRoleCluster(t).start()
	expectOutput(t, c.as("deploy", "deploy --min-workers 0 --file", version("PLAIN", byFee)), 0, "")
	expectOutput(t, c.as("admin", `entities repair --entity order/secret1 --if-version 0 --state {"fee":"secret2"}`), 0, "repaired")
	// Without workers, the job cannot finish.
	expectOutput(t, c.as("jobs", "entities send --tenant acme --kind order --command c.Do --index by_fee --value secret2 --detach --name secret3"), 0, "")

	file := version("DECIMAL", "")
	c.as("admin", "deploy --dry-run --file", file).says(t, 1, "2 breaking changes", "order/secret1", "job secret3 of tenant acme")
	res := c.as("deploy", "deploy --dry-run --file", file)
	res.says(t, 1, "2 breaking changes", "1 stored message", `selects entities by the index "by_fee"`)
	if strings.Contains(res.String(), "secret") || strings.Contains(res.String(), "acme") {
		t.Errorf("a token without view sees %v", res)
	}
	awaitText(t, func() string { return c.as("view", "security log").out }, "CheckApp", "*/order/")
}
