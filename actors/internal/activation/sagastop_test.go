package activation

import (
	"testing"

	"writ/actors/entity"
	v1 "writ/test/proto/writ/testing/v1"
)

func TestASagaCausesCallsThroughUndeclaredRequests(t *testing.T) {
	kind := func(app, name string, emitsTo ...string) *entity.Kind[*v1.Told] {
		k := entity.NewKind[*v1.Told](name)
		entity.NewCommand[*v1.Told, *v1.Told](entity.Name[*v1.Told](name)).
			Handle(k, func(_ *entity.Context, state, _ *v1.Told) (*v1.Told, error) { return state, nil })
		k.Definition().App = app
		k.Definition().EmitsTo = emitsTo
		return k
	}
	payment := kind("shop", "payment")
	entity.NewSink[*v1.Told, *v1.Told](entity.Name[*v1.Told]("payment"), "bank", "{}").ForSagas(payment)
	registry, err := entity.NewRegistry(payment, kind("shop", "order"), kind("travel", "trip", "order"), kind("", "compiled"),
		kind("games", "match", "score"), kind("scores", "score", "match"), kind("agents", "agent", "*"))
	if err != nil {
		t.Fatal(err)
	}
	for name, want := range map[string]bool{"payment": true, "order": true, "trip": true, "compiled": true, "agent": true, "match": false} {
		if got := causesCalls(registry, registry.Kind(name)); got != want {
			t.Errorf("kind %s causes calls: %t, want %t", name, got, want)
		}
	}
}
