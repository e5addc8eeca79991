package guides

import (
	"net/http"
	"strings"
	"testing"
	"time"

	"writ/actors/client"
	"writ/actors/entity"
	"writ/actors/entitytest"
	"writ/cmd/node/nodetest"
	v1 "writ/examples/guides/proto/store/v1"
)

// [START unit]

func TestUnpaidOrderExpires(t *testing.T) {
	entitytest.Run(t, Kinds, func(t *testing.T, w *entitytest.World) {
		entitytest.Call(t, w.Client(), Place, "o1", &v1.Place{AmountMinor: 500})
		w.Advance(15 * time.Minute)
		entitytest.Rejected(t, w.Client(), Pay, "o1", &v1.Pay{Card: "visa"}, "NOT_OPEN")
	})
}

// [END unit]

func TestCancelledOrderDoesNotExpire(t *testing.T) {
	entitytest.Run(t, Kinds, func(t *testing.T, w *entitytest.World) {
		// [START index]
		entitytest.Call(t, w.Client(), Place, "o1", &v1.Place{AmountMinor: 500})
		entitytest.Call(t, w.Client(), Place, "o2", &v1.Place{AmountMinor: 700})
		entitytest.Call(t, w.Client(), Cancel, "o1", &v1.Cancel{})
		w.Advance(time.Hour)
		page, err := client.ListPage(t.Context(), w.Client(), Orders, client.ListOptions{Index: "by_status", Value: "expired"})
		if err != nil || len(page.Entities) != 1 || page.Entities[0].ID != "o2" {
			t.Errorf("the expired orders are %v: %v", page.Entities, err)
		}
		// [END index]
	})
}

func TestDeclinedCard(t *testing.T) {
	entitytest.Run(t, Kinds, func(t *testing.T, w *entitytest.World) {
		// [START sink]
		entitytest.Serve(w, Payments, func(payment *v1.Payment) (*v1.Receipt, int) {
			if payment.Card == "expired" {
				return nil, http.StatusPaymentRequired
			}
			return &v1.Receipt{Id: "r1"}, http.StatusOK
		})
		entitytest.Call(t, w.Client(), Place, "o1", &v1.Place{AmountMinor: 500})
		order := entitytest.Call(t, w.Client(), Pay, "o1", &v1.Pay{Card: "expired"})
		entitytest.Equal(t, order, &v1.Order{Status: "declined", AmountMinor: 500})
		// [END sink]
	})
}

func TestPointsSurviveCrashes(t *testing.T) {
	// [START crashes]
	entitytest.Explore(t, Kinds, func(t *testing.T, w *entitytest.World) {
		entitytest.Call(t, w.Client(), Join, "ann", &v1.Join{})
		entitytest.Call(t, w.Client(), Add, "c1", &v1.Add{Count: 3})
		entitytest.Call(t, w.Client(), CheckOut, "c1", &v1.CheckOut{Member: "ann"})
		w.Quiesce()
		entitytest.Equal(t, entitytest.Get(t, w.Client(), Members, "ann"), &v1.Member{Points: 3})
	})
	// [END crashes]
}

func TestSubscription(t *testing.T) {
	entitytest.Run(t, Kinds, func(t *testing.T, w *entitytest.World) {
		// [START reply]
		entitytest.Rejected(t, w.Client(), Subscribe, "ann", &v1.Subscribe{Plan: "basic"}, "NO_PRICE")
		entitytest.Call(t, w.Client(), SetPrice, "basic", &v1.Plan{PriceMinor: 900})
		got := entitytest.Call(t, w.Client(), Subscribe, "ann", &v1.Subscribe{Plan: "basic"})
		entitytest.Equal(t, got, &v1.Subscription{PriceMinor: 900})
		// [END reply]

		// [START hold]
		release := w.Hold("plan")
		call := entitytest.Start(t, w.Client(), Subscribe, "ben", &v1.Subscribe{Plan: "basic"})
		w.Advance(time.Minute)
		release()
		call.Rejected("NO_QUOTE") // or call.Reply(), call.Pending()
		// [END hold]

		entitytest.Serve(w, Charges, func(*v1.Charge) (*v1.ChargeResult, int) {
			return &v1.ChargeResult{Status: "succeeded"}, http.StatusOK
		})
		entitytest.Call(t, w.Client(), BillMonthly, "ann", &v1.BillMonthly{})
		w.Advance(32 * 24 * time.Hour)
		entitytest.Call(t, w.Client(), BillAt, "ann", &v1.BillAt{Cron: "0 9 * * MON", Zone: "Europe/Berlin"})
		w.Advance(7 * 24 * time.Hour)

		// [START webhook]
		const body = `{"type": "charge.refunded", "customer": "ann", "data": {"amount_minor": 500}}`
		if err := w.Webhook("processor-hooks", "evt_1", body); err != nil {
			t.Fatal(err)
		}
		// [END webhook]
		want := &v1.Subscription{PriceMinor: 900, Invoices: 2, PaidMinor: 1300}
		entitytest.Equal(t, entitytest.Get(t, w.Client(), Subscriptions, "ann"), want)
	})
}

func TestTillClosesAtNight(t *testing.T) {
	entitytest.Run(t, Kinds, func(t *testing.T, w *entitytest.World) {
		entitytest.Call(t, w.Client(), Sell, "main", &v1.Sale{AmountMinor: 800})
		w.Advance(24 * time.Hour)
		entitytest.Equal(t, entitytest.Get(t, w.Client(), Tills, "main"), &v1.Till{})
	})
}

func TestRevenueIsRebuilt(t *testing.T) {
	// [START rebuild]
	before := func() []entity.Definer { return append(Kinds(), Revenue(1, time.UTC)) }
	after := func() []entity.Definer { return append(Kinds(), Revenue(2, time.FixedZone("EST", -5*3600))) }

	entitytest.Run(t, before, func(t *testing.T, w *entitytest.World) {
		entitytest.Call(t, w.Client(), Sell, "main", &v1.Sale{AmountMinor: 800}) // at 00:00 UTC on 1 January 2000
		w.Deploy(after)
		entitytest.Equal(t, entitytest.Get(t, w.Client(), Days, "1999-12-31"), &v1.Day{RevenueMinor: 800})
	})
	// [END rebuild]
}

func TestStateIsConvertedBothWays(t *testing.T) {
	first := func() []entity.Definer {
		// [START upgrade-1]
		const Customers entity.Name[*v1.Customer] = "customer"
		k := Customers.Kind()
		entity.Upgrade(k, func(p *v1.Profile) *v1.Customer { return &v1.Customer{Name: p.Given + " " + p.Family} })
		// [END upgrade-1]
		entity.NewEvent[*v1.Join](Customers).On(k, func(*entity.Context, *v1.Customer, *v1.Join) error { return nil })
		return []entity.Definer{k}
	}
	second := func() []entity.Definer {
		// [START upgrade-2]
		const Customers entity.Name[*v1.Profile] = "customer"
		k := Customers.Kind()
		entity.Upgrade(k, func(c *v1.Customer) *v1.Profile {
			given, family, _ := strings.Cut(c.Name, " ")
			return &v1.Profile{Given: given, Family: family}
		})
		// [END upgrade-2]
		entity.NewEvent[*v1.Join](Customers).On(k, func(*entity.Context, *v1.Profile, *v1.Join) error { return nil })
		return []entity.Definer{k}
	}
	entitytest.Run(t, first, func(t *testing.T, w *entitytest.World) {
		customer, profile := &v1.Customer{Name: "Ann Lee"}, &v1.Profile{Given: "Ann", Family: "Lee"}
		w.Put(entity.To("customer", "old"), customer)
		w.Deploy(second)
		entitytest.Equal(t, entitytest.Get(t, w.Client(), entity.Name[*v1.Profile]("customer"), "old"), profile)
		w.Put(entity.To("customer", "new"), profile)
		w.Deploy(first)
		entitytest.Equal(t, entitytest.Get(t, w.Client(), entity.Name[*v1.Customer]("customer"), "new"), customer)
	})
}

func TestDeliveryNeedsAFee(t *testing.T) {
	entitytest.Run(t, Kinds, func(t *testing.T, w *entitytest.World) {
		got := entitytest.Call(t, w.Client(), Arrange, "d1", &v1.Delivery{Fee: "4.90"})
		entitytest.Equal(t, got, &v1.Delivery{Fee: "4.90", Status: "open"})
		_, _, err := client.Call(t.Context(), w.Client(), Arrange, "d1", "k", &v1.Delivery{})
		if err == nil || !strings.Contains(err.Error(), "fee: is required") {
			t.Errorf("a delivery without a fee: %v", err)
		}
	})
}

func TestCartSurvivesItsLeader(t *testing.T) {
	if testing.Short() {
		t.Skip("SKIP: slow")
	}
	// [START nodes]
	cluster := nodetest.Start(t, 3, Kinds)
	entitytest.Call(t, cluster.Client(), Add, "c1", &v1.Add{Count: 2})
	leader := cluster.Leader(Carts.To("c1"))
	cluster.Kill(leader)
	entitytest.Equal(t, entitytest.Get(t, cluster.Client(), Carts, "c1"), &v1.Cart{Items: 2})
	cluster.Restart(leader)
	cluster.Audit()
	// [END nodes]
}

func TestCatalogOutlastsTheHopLimit(t *testing.T) {
	entitytest.Run(t, Kinds, func(t *testing.T, w *entitytest.World) {
		entitytest.Serve(w, Renderer, func(request *v1.Render) (*v1.Rendered, int) {
			if request.Page == 13 {
				return nil, http.StatusUnprocessableEntity
			}
			return &v1.Rendered{}, http.StatusOK
		})
		begun := entitytest.Call(t, w.Client(), Publish, "spring", &v1.Publish{Pages: 700})
		entitytest.Equal(t, begun, &v1.Catalog{Pages: 700, Sent: 20})
		w.Quiesce()
		want := &v1.Catalog{Pages: 700, Sent: 700, Answered: 700, Declined: 1}
		entitytest.Equal(t, entitytest.Get(t, w.Client(), Catalogs, "spring"), want)
	})
}
