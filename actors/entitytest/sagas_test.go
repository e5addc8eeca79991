package entitytest_test

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"

	"writ/actors/entity"
	"writ/actors/entitytest"
	"writ/actors/worker"
	"writ/examples/sagas/order"
	v1 "writ/examples/sagas/proto/orders/v1"
)

func placeOrder(t *testing.T, w *entitytest.World, vendor order.Vendor) {
	t.Helper()
	w.RunFunctions(order.Functions(vendor)...)
	entitytest.Call(t, w.Client(), order.Restock, "tea", &v1.Stock{Count: 1})
	entitytest.Start(t, w.Client(), order.Place, "o1", &v1.Place{Sku: "tea", Quantity: 1})
}

func TestExploreFailuresReachesEachEnd(t *testing.T) {
	var calls string // the vendor's, by their first letter. Each attempt makes two.
	var starts, crashes int
	ends := map[string]bool{}
	entitytest.ExploreFailures(t, func() []entity.Definer { starts++; return order.Kinds() }, func(t *testing.T, w *entitytest.World) {
		calls, starts = "", 0
		placeOrder(t, w, func(_ context.Context, book, key, _ string, _ proto.Message) (*v1.Receipt, error) {
			calls += book[:1]
			return &v1.Receipt{Id: key}, nil
		})
	}, func(t *testing.T, w *entitytest.World) {
		crashes += starts
		if starts == 0 {
			failure := entitytest.Get(t, w.Client(), order.Orders, "o1").GetFailure()
			ends[fmt.Sprintf("%s/%s/%d/%d", failure, calls, len(entitytest.Emitted[*v1.Ship](w)), len(entitytest.Emitted[*v1.Release](w)))] = true
		}
	})
	want := strings.Fields(`/ccccpp/1/0 /ccpp/1/0 /ccpppp/1/0
		REQUEST_DECLINED//0/1 REQUEST_DECLINED/ccrr/1/1 REQUEST_SKIPPED//0/0
		SAGA_DEADLINE//0/0 SAGA_DEADLINE//0/1 SAGA_DEADLINE/ccrr/0/1 SAGA_DEADLINE/ccrr/1/1 SAGA_DEADLINE/ccrrrr/0/1`)
	if got := slices.Sorted(maps.Keys(ends)); !slices.Equal(got, want) || crashes < 50 {
		t.Errorf("there were %d crashes, and the other runs ended as\n%v, want\n%v", crashes, got, want)
	}
}

func TestFunctionThatForgetsItsKey(t *testing.T) {
	entitytest.Run(t, order.Kinds, func(t *testing.T, w *entitytest.World) {
		w.ExpectFault("is not idempotent")
		booked := 0
		placeOrder(t, w, func(context.Context, string, string, string, proto.Message) (*v1.Receipt, error) {
			booked++
			return &v1.Receipt{Id: fmt.Sprint(booked)}, nil
		})
	})
}

func TestAtMostOnceFunctionIsNotRepeated(t *testing.T) {
	carrier := entity.NewSink[*v1.Ship, *v1.Receipt](order.Orders, "carrier", `{"worker": {"unknown": "park"}}`)
	kinds := func() []entity.Definer {
		k := order.Orders.Kind()
		order.Place.Handle(k, func(c *entity.Context, o *v1.Order, _ *v1.Place) (*v1.Order, error) {
			carrier.Emit(c, c.ID(), &v1.Ship{})
			return o, nil
		})
		carrier.OnAnswer(k, func(_ *entity.Context, o *v1.Order, a entity.Answer[*v1.Ship, *v1.Receipt]) error {
			o.Tracking = a.Reply.GetId()
			return nil
		})
		return []entity.Definer{k}
	}
	var parcels string
	entitytest.ExploreFailures(t, kinds, func(t *testing.T, w *entitytest.World) {
		parcels = ""
		w.RunFunctions(worker.Function(carrier, func(context.Context, worker.SinkCall, *v1.Ship) (*v1.Receipt, error) {
			parcels += "p"
			return &v1.Receipt{Id: "p"}, nil
		}))
		entitytest.Call(t, w.Client(), order.Place, "o1", &v1.Place{})
	}, func(t *testing.T, w *entitytest.World) {
		entitytest.Equal(t, entitytest.Get(t, w.Client(), order.Orders, "o1"), &v1.Order{Tracking: parcels})
	})
}
