package order

import (
	"context"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"writ/actors/entity"
	"writ/actors/entitytest"
	v1 "writ/examples/sagas/proto/orders/v1"
)

var tea = &v1.Place{Sku: "tea", Quantity: 2, Card: "visa", Address: "1 Main St"}

// [START explore]

// books is a fake of the vendor. It holds the keys of each book's entries.
type books map[string]map[string]bool

func (b books) post(_ context.Context, book, key, _ string, _ proto.Message) (*v1.Receipt, error) {
	b[book][key] = true
	return &v1.Receipt{Id: key}, nil
}

func TestOrderIsCompleteOrUndone(t *testing.T) {
	var vendor books
	setup := func(t *testing.T, w *entitytest.World) {
		vendor = books{"charges": {}, "refunds": {}, "parcels": {}}
		w.RunFunctions(Functions(vendor.post)...)
		entitytest.Call(t, w.Client(), Restock, "tea", &v1.Stock{Count: 5, Price: 450})
	}
	entitytest.ExploreFailuresWith(t, Kinds, func(t *testing.T, w *entitytest.World) {
		entitytest.Start(t, w.Client(), Place, "o1", tea)
	}, func(t *testing.T, w *entitytest.World) {
		status := entitytest.Get(t, w.Client(), Orders, "o1").Status
		left := entitytest.Get(t, w.Client(), Stock, "tea").Count
		got := [3]int{len(vendor["charges"]) - len(vendor["refunds"]), len(vendor["parcels"]), int(left)}
		if got != map[string][3]int{"shipped": {1, 1, 3}, "failed": {0, 0, 5}}[status] {
			t.Errorf("the order is %s, with payments, parcels and stock %v", status, got)
		}
	}, entitytest.ExploreOptions{Setup: setup, MustFinish: true})
}

// [END explore]

func TestCarrierIsDown(t *testing.T) {
	entitytest.Run(t, Kinds, func(t *testing.T, w *entitytest.World) {
		vendor := books{"charges": {}, "refunds": {}}
		// [START outage]
		w.RunFunctions(Functions(vendor.post)...)
		entitytest.Call(t, w.Client(), Restock, "tea", &v1.Stock{Count: 5, Price: 450})
		w.Hold("carrier")
		placing := entitytest.Start(t, w.Client(), Place, "o1", tea)
		w.Advance(15 * time.Minute)
		placing.Rejected(entity.SagaDeadline)
		// [END outage]
		if len(vendor["refunds"]) != 1 {
			t.Errorf("the vendor has %v", vendor)
		}
	})
}

func TestCancel(t *testing.T) {
	entitytest.Shuffle(t, Kinds, func(t *testing.T, w *entitytest.World) {
		vendor := books{"charges": {}, "refunds": {}}
		w.RunFunctions(Functions(vendor.post)...)
		entitytest.Call(t, w.Client(), Restock, "tea", &v1.Stock{Count: 5, Price: 450})
		release := w.Hold("payments")
		placing := entitytest.Start(t, w.Client(), Place, "o1", tea)
		w.Quiesce()
		entitytest.Call(t, w.Client(), Cancel, "o1", &v1.Cancel{})
		release()
		placing.Rejected(entity.SagaCancelled)
		if len(vendor["refunds"]) != len(vendor["charges"]) || entitytest.Get(t, w.Client(), Stock, "tea").Count != 5 {
			t.Errorf("the order is not undone: the vendor has %v", vendor)
		}
	})
}
