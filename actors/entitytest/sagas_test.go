package entitytest_test

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"

	"writ/actors/client"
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

// twoCards is an order without a deadline, which tries a second card if the first is declined, and then ships.
func twoCards() []entity.Definer {
	k := order.Orders.Kind()
	order.Charges.ForSagas(k)
	order.Refunds.ForSagas(k)
	order.Shipments.ForSagas(k)
	place := order.Place.Saga(k, 0)
	retry, ship, done := entity.NewRecovery(place, "retry"), entity.NewStep[*v1.Receipt](place, "ship"), entity.NewStep[*v1.Receipt](place, "done")
	place.Start(func(c *entity.Context, _ *v1.Order, _ *v1.Place) (*entity.Next, error) {
		return order.Charges.Request("o", &v1.Charge{Card: place.Command(c).GetCard()}).Harmless().Then(ship).Otherwise(retry), nil
	})
	retry.Handle(func(*entity.Context, *v1.Order, *entity.Rejection) (*entity.Next, error) {
		return order.Charges.Request("o", &v1.Charge{}).Undo(order.Refunds.Request("o", &v1.Refund{})).Then(ship), nil
	})
	ship.Handle(func(*entity.Context, *v1.Order, *v1.Receipt) (*entity.Next, error) {
		return order.Shipments.Request("o", &v1.Ship{}).Irreversible().Then(done), nil
	})
	done.Handle(func(_ *entity.Context, o *v1.Order, _ *v1.Receipt) (*entity.Next, error) { return place.Finish(o), nil })
	return []entity.Definer{k}
}

func TestExploreFailuresUndoesARecovery(t *testing.T) {
	refunds := 0
	entitytest.ExploreFailures(t, twoCards, func(t *testing.T, w *entitytest.World) {
		w.RunFunctions(order.Functions(func(context.Context, string, string, string, proto.Message) (*v1.Receipt, error) {
			return &v1.Receipt{}, nil
		})...)
		entitytest.Start(t, w.Client(), order.Place, "o1", &v1.Place{})
	}, func(_ *testing.T, w *entitytest.World) { refunds += len(entitytest.Emitted[*v1.Refund](w)) })
	if refunds == 0 {
		t.Error("no run has refunded the second card")
	}
}

func TestExploreFailuresNeedsARequest(t *testing.T) {
	t.Parallel()
	out := mustFail(t, func() {
		entitytest.ExploreFailures(t, order.Kinds, func(*testing.T, *entitytest.World) {}, func(*testing.T, *entitytest.World) {})
	})
	if !strings.Contains(out, "no request was made") {
		t.Error(out)
	}
}

func TestPartsOfAnotherSaga(t *testing.T) {
	kinds := func() []entity.Definer {
		k := order.Orders.Kind()
		place, cancel := order.Place.Saga(k, 0), order.Cancel.Saga(k, 0)
		own, foreign := entity.NewStep[*v1.Receipt](place, "done"), entity.NewStep[*v1.Receipt](cancel, "done")
		finish := func(_ *entity.Context, o *v1.Order, _ *v1.Receipt) (*entity.Next, error) { return place.Finish(o), nil }
		own.Handle(finish)
		foreign.Handle(finish)
		place.Start(func(*entity.Context, *v1.Order, *v1.Place) (*entity.Next, error) { return entity.Wait(0, foreign), nil })
		cancel.Start(func(c *entity.Context, _ *v1.Order, _ *v1.Cancel) (*entity.Next, error) {
			return cancel.Finish(&v1.Order{Status: place.Command(c).GetSku()}), nil
		})
		return []entity.Definer{k}
	}
	entitytest.Run(t, kinds, func(t *testing.T, w *entitytest.World) {
		for fault, command := range map[string]proto.Message{"belongs to another saga": &v1.Place{}, "only the handlers of saga": &v1.Cancel{}} {
			w.ExpectFault(fault)
			if _, err := w.Client().Submit(t.Context(), "order", "o1", fault, command, client.SubmitOptions{}); err == nil {
				t.Errorf("%T has succeeded", command)
			}
		}
	})
}

func TestExploreFailuresNamesWhatNeverRan(t *testing.T) {
	t.Parallel()
	out := mustFail(t, func() {
		entitytest.ExploreFailuresWith(t, twoCards, func(t *testing.T, w *entitytest.World) {
			w.RunFunctions(order.Functions(func(context.Context, string, string, string, proto.Message) (*v1.Receipt, error) {
				return nil, worker.Reject("DECLINED", "")
			})...)
			entitytest.Start(t, w.Client(), order.Place, "o1", &v1.Place{})
		}, func(*testing.T, *entitytest.World) {}, entitytest.ExploreOptions{MustFinish: true})
	})
	for _, want := range []string{"never ran: step done, step ship, undo orders.v1.Refund of step retry\n", "no run has finished saga orders.v1.Place"} {
		if !strings.Contains(out, want) {
			t.Errorf("%q is not in:\n%s", want, out)
		}
	}
}

func TestExploreFailuresSparesTheSetup(t *testing.T) {
	setup := func(t *testing.T, w *entitytest.World) {
		w.RunFunctions(order.Functions(func(context.Context, string, string, string, proto.Message) (*v1.Receipt, error) {
			return &v1.Receipt{}, nil
		})...)
		entitytest.Call(t, w.Client(), order.Place, "first", &v1.Place{})
	}
	entitytest.ExploreFailuresWith(t, twoCards, func(t *testing.T, w *entitytest.World) {
		entitytest.Start(t, w.Client(), order.Place, "o1", &v1.Place{})
	}, func(*testing.T, *entitytest.World) {}, entitytest.ExploreOptions{Setup: setup, MustFinish: true})
}

func TestSagaThatDeletesItsEntityCountsAsFinished(t *testing.T) {
	kinds := func() []entity.Definer {
		k := order.Orders.Kind()
		order.Shipments.ForSagas(k)
		place := order.Place.Saga(k, 0)
		done := entity.NewStep[*v1.Receipt](place, "done")
		place.Start(func(*entity.Context, *v1.Order, *v1.Place) (*entity.Next, error) {
			return order.Shipments.Request("o", &v1.Ship{}).Irreversible().Then(done), nil
		})
		done.Handle(func(c *entity.Context, o *v1.Order, _ *v1.Receipt) (*entity.Next, error) {
			c.Delete()
			return place.Finish(o), nil
		})
		return []entity.Definer{k}
	}
	entitytest.ExploreFailuresWith(t, kinds, func(t *testing.T, w *entitytest.World) {
		w.RunFunctions(worker.Function(order.Shipments, func(context.Context, worker.SinkCall, *v1.Ship) (*v1.Receipt, error) { return &v1.Receipt{}, nil }))
		entitytest.Start(t, w.Client(), order.Place, "o1", &v1.Place{})
	}, func(*testing.T, *entitytest.World) {}, entitytest.ExploreOptions{MustFinish: true})
}
