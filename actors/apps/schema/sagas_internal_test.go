package schema

import (
	"fmt"
	"strings"
	"testing"

	"google.golang.org/protobuf/types/known/emptypb"

	"writ/actors/entity"
	nodev1 "writ/proto/writ/node/v1"
	recordv1 "writ/proto/writ/record/v1"
	v1 "writ/test/proto/writ/testing/v1"
)

func idleStep[I any](*entity.Context, *v1.Sum, I) (*entity.Next, error) { return nil, nil }

// sagaKinds returns a saga and the destination of its request, with the named change.
func sagaKinds(t *testing.T, change string) *entity.Registry {
	t.Helper()
	const orders entity.Name[*v1.Sum] = "order"
	order, stock := orders.Kind(), entity.NewKind[*v1.Sum]("stock")
	place := entity.NewCommand[*v1.Order, *v1.Sum](orders).Saga(order, 0)
	place.Start(idleStep)
	switch change {
	case "role":
		entity.NewRecovery(place, "pay").Handle(idleStep)
	case "input":
		entity.NewStep[*v1.Told](place, "pay").Handle(idleStep)
	case "no input":
		entity.NewStep[*emptypb.Empty](place, "pay").Handle(idleStep)
	default:
		entity.NewStep[*v1.Sum](place, "pay").Handle(idleStep)
	}
	if change != "sink" {
		entity.NewSink[*v1.Told, *v1.Told](orders, "vendor", "").ForSagas(order)
	}
	options := map[string][]entity.HandleOption{"private": {entity.RequestedBy("other")}, "allowed": {entity.RequestedBy("order")}}[change]
	if change == "reply" {
		entity.Handle(stock, func(*entity.Context, *v1.Sum, *v1.Touch) (*v1.Told, error) { return nil, nil })
	} else {
		entity.Handle(stock, func(*entity.Context, *v1.Sum, *v1.Touch) (*v1.Sum, error) { return nil, nil }, options...)
	}
	registry, err := entity.NewRegistry(order, stock)
	if err != nil {
		t.Fatal(err)
	}
	return registry
}

func TestChangesThatOpenSagasCannotTake(t *testing.T) {
	version, err := Version(sagaKinds(t, ""), Compiled)
	if err != nil {
		t.Fatal(err)
	}
	history, err := Load(nil).With(Compiled, version)
	if err != nil {
		t.Fatal(err)
	}
	breaking := func(c Cluster, change string) (text string) {
		c.History = history
		report, err := c.Judge(Compiled, sagaKinds(t, change))
		if err != nil {
			t.Fatal(err)
		}
		for _, found := range report.Changes {
			if len(found.Misreads) > 0 {
				t.Errorf("%s: a node would refuse to serve: %v", change, found)
			} else if found.Breaks {
				text = fmt.Sprint(text, found)
			}
		}
		return text
	}
	open := []*nodev1.SagaCount{{
		Kind: "order", Command: "writ.testing.v1.Order", Count: 3,
		NeededSteps: []string{"pay"}, NeededRequests: []string{"stock/writ.testing.v1.Touch", "vendor/writ.testing.v1.Told"},
	}}
	for change, want := range map[string]string{
		"": "", "no input": "", "allowed": "",
		"role": "from step to recovery", "input": "takes a writ.testing.v1.Told", "sink": `to sink "vendor" is not declared`,
		"private": "would refuse its request", "reply": "is no longer a writ.testing.v1.Sum",
	} {
		if got := breaking(Cluster{Sagas: open}, change); !strings.Contains(got, want) || want == "" && got != "" {
			t.Errorf("%s: got %q, want %q", change, got, want)
		}
		if got := breaking(Cluster{}, change); got != "" {
			t.Errorf("%s breaks without an open saga: %s", change, got)
		}
	}
	if got := breaking(Cluster{SagasUnread: true}, "role"); !strings.Contains(got, `the permission "view"`) {
		t.Errorf("sagas that cannot be counted are taken for none: %q", got)
	}
}

func TestParentsMessageToItsChildNeedsNoHandler(t *testing.T) {
	var c Cluster
	c.AddWaiting(nil, []*nodev1.OutboxRow{{Row: &recordv1.Row{
		Event: &recordv1.Payload{Type: "writ.record.v1.SagaControl"}, Request: &recordv1.Request{Command: true, Control: &recordv1.SagaControl{}},
	}}})
	if len(c.waiting) > 0 {
		t.Errorf("a deploy would have to handle %v", c.waiting)
	}
}
