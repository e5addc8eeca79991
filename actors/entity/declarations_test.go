package entity_test

import (
	"fmt"
	"strings"
	"testing"

	"writ/actors/entity"
	testingv1 "writ/test/proto/writ/testing/v1"
)

const tills entity.Name[*testingv1.Sum] = "till"

// tillWith has the commands Act and Order, with these options.
func tillWith(act, order entity.HandleOption) *entity.Kind[*testingv1.Sum] {
	k := tills.Kind()
	entity.Handle(k, func(_ *entity.Context, s *testingv1.Sum, _ *testingv1.Act) (*testingv1.Sum, error) { return s, nil }, act)
	entity.Handle(k, func(_ *entity.Context, s *testingv1.Sum, _ *testingv1.Order) (*testingv1.Sum, error) { return s, nil }, order)
	return k
}

func TestRoutesBecomeSettings(t *testing.T) {
	t.Parallel()
	hooks := entity.NewSource("hooks", `{"routes": {"*": "ignore"}}`)
	registry, err := entity.NewRegistry(tillWith(hooks.Route("paid", ""), hooks.Route("paid", `{"when": {"/n": 9007199254740993}}`)))
	const want = `{"routes":{"*":"ignore","paid":[{"command":"writ.testing.v1.Order","kind":"till","when":{"/n":9007199254740993}},{"command":"writ.testing.v1.Act","kind":"till"}]}}`
	if err != nil || registry.Sources()["hooks"] != want {
		t.Fatal(registry, err)
	}
}

func TestInvalidDeclarations(t *testing.T) {
	t.Parallel()
	hooks, plain := entity.NewSource("hooks", `{"routes": {"*": "ignore"}}`), entity.Private()
	sinks := func(name string, settings ...string) entity.Definer {
		k := tillWith(plain, plain)
		entity.NewSink[*testingv1.Act, *testingv1.Told](tills, name, settings[0]).WithoutAnswer(k)
		for _, more := range settings[1:] {
			entity.NewSink[*testingv1.Order, *testingv1.Told](tills, name, more).WithoutAnswer(k)
		}
		return k
	}
	for want, k := range map[string]entity.Definer{
		"<nil>":                  sinks("bank", "", `{"rate": 1}`),
		"different settings":     sinks("bank", `{"rate": 2}`, `{"rate": 1}`),
		"is defined twice":       sinks("bank", "", "", ""),
		"a kind has this name":   sinks("till", ""),
		"begin with a letter":    sinks(".bank", ""),
		"not valid JSON":         sinks("bank", `{"rate": 1} x`),
		"write a JSON object":    sinks("bank", `null`),
		`leave out "kind"`:       tillWith(hooks.Route("paid", `{"kind": "x"}`), plain),
		"both in its settings":   tillWith(hooks.Route("*", ""), plain),
		`2 routes without "when`: tillWith(hooks.Route("paid", ""), hooks.Route("paid", "")),
	} {
		if _, err := entity.NewRegistry(k); !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("got %v, want %s", err, want)
		}
	}
}
