package kinds_test

import (
	"errors"
	"maps"
	"net/http"
	"slices"
	"testing"
	"time"

	"writ/actors/client"
	"writ/actors/entity"
	"writ/actors/entitytest"
	"writ/examples/billing/kinds"
	v1 "writ/examples/billing/proto/billing/v1"
	"writ/examples/billing/report"
)

const day = 24 * time.Hour

var billing = kinds.Options{Dunning: []time.Duration{day, 3 * day}}.Kinds

// begin serves the processor, and defines a plan of 10 EUR per month and 2 cents per unit.
func begin(t *testing.T, w *entitytest.World) (*client.Client, *entitytest.Receiver) {
	t.Helper()
	processor := entitytest.Serve(w, kinds.Charges, func(charge *v1.Charge) (*v1.Receipt, int) {
		if charge.GetCard() == "empty" {
			return &v1.Receipt{}, http.StatusPaymentRequired
		}
		return &v1.Receipt{Receipt: "for " + charge.GetReference()}, http.StatusOK
	})
	entitytest.Call(t, w.Client(), kinds.DefinePlan, "pro", &v1.DefinePlan{Plan: &v1.Plan{MonthlyMinor: 1000, UnitMinor: 2, Currency: "EUR"}})
	return w.Client(), processor
}

func subscribe(t *testing.T, w *entitytest.World, id, card string) {
	t.Helper()
	if s := entitytest.Call(t, w.Client(), kinds.Subscribe, id, &v1.Subscribe{PlanId: "pro", Card: card}); s.GetPlan().GetMonthlyMinor() != 1000 {
		t.Fatalf("the reply lacks the plan's price: %v", s)
	}
	w.Quiesce()
}

func webhook(t *testing.T, w *entitytest.World, id, body string) {
	t.Helper()
	if err := w.Webhook("processor-hooks", id, body); err != nil {
		t.Fatal(err)
	}
}

func wantRevenue(t *testing.T, w *entitytest.World, want map[string]int64) {
	t.Helper()
	w.Quiesce()
	if got, err := report.Revenue(t.Context(), w.Client(), "EUR"); err != nil || !maps.Equal(got, want) {
		t.Errorf("the revenue is %v, %v; want %v", got, err, want)
	}
}

func wantPastDue(t *testing.T, c *client.Client, want ...string) {
	t.Helper()
	if got, err := report.PastDue(t.Context(), c); err != nil || !slices.Equal(got, want) {
		t.Errorf("past due are %v, %v; want %v", got, err, want)
	}
}

func TestUsageIsBilledOnceWithTheNextMonth(t *testing.T) {
	if testing.Short() {
		t.Skip("runs once for each commit that can crash")
	}
	entitytest.Explore(t, billing, func(t *testing.T, w *entitytest.World) {
		c, processor := begin(t, w)
		subscribe(t, w, "ann", "visa")
		use := &v1.Use{Id: "u1", Units: 50}
		entitytest.Call(t, c, kinds.Use, "ann", use)
		entitytest.Call(t, c, kinds.Use, "ann", use)
		w.Advance(32 * day)
		entitytest.Equal(t, entitytest.Ask(t, c, kinds.GetUsage, "ann", &v1.GetUsage{Month: 1}), &v1.Usage{Uses: []*v1.Use{use}})
		wantRevenue(t, w, map[string]int64{"2000-01-01": 1000, "2000-02-01": 1100})
		if n := len(processor.Received()); n != 2 {
			t.Errorf("%d charges, want 2", n)
		}
	})
}

func TestRenewalKeepsTheEndOfTheMonth(t *testing.T) {
	entitytest.Run(t, billing, func(t *testing.T, w *entitytest.World) {
		c, _ := begin(t, w)
		w.Advance(30 * day)
		subscribe(t, w, "ann", "visa")
		w.Advance(61 * day)
		entitytest.Call(t, c, kinds.Unsubscribe, "ann", &v1.Unsubscribe{})
		w.Advance(61 * day)
		wantRevenue(t, w, map[string]int64{"2000-01-31": 1000, "2000-02-29": 1000, "2000-03-31": 1000})
	})
}

func TestDunning(t *testing.T) {
	entitytest.Run(t, billing, func(t *testing.T, w *entitytest.World) {
		c, _ := begin(t, w)
		subscribe(t, w, "bob", "empty")
		w.Advance(time.Hour)
		subscribe(t, w, "ann", "empty")
		w.Advance(2 * day)
		wantPastDue(t, c, "bob", "ann")
		webhook(t, w, "evt_1", `{"type": "card.updated", "customer": "ann", "data": {"card": "visa"}}`)
		w.Advance(3 * day)
		wantPastDue(t, c)
		entitytest.Rejected(t, c, kinds.Use, "bob", &v1.Use{Units: 1}, "NOT_SUBSCRIBED")
		wantRevenue(t, w, map[string]int64{"2000-01-03": 1000})
	})
}

func TestEveryMonthOfAnOutageIsCharged(t *testing.T) {
	entitytest.Run(t, billing, func(t *testing.T, w *entitytest.World) {
		begin(t, w)
		release := w.Hold(kinds.Charges.Name())
		subscribe(t, w, "ann", "visa")
		w.Outage(70 * day)
		release()
		w.Advance(time.Minute)
		wantRevenue(t, w, map[string]int64{"2000-03-11": 3000})
	})
}

func TestRepeatedRefundCountsOnce(t *testing.T) {
	entitytest.Run(t, billing, func(t *testing.T, w *entitytest.World) {
		begin(t, w)
		subscribe(t, w, "ann", "visa")
		for range 2 {
			webhook(t, w, "evt_1", `{"type": "charge.refunded", "customer": "ann", "data": {"month": 1, "amount_minor": 300, "reason": "goodwill"}}`)
		}
		wantRevenue(t, w, map[string]int64{"2000-01-01": 700})
	})
}

func TestRefusals(t *testing.T) {
	entitytest.Run(t, billing, func(t *testing.T, w *entitytest.World) {
		c, _ := begin(t, w)
		subscribe(t, w, "ann", "visa")
		entitytest.Rejected(t, c, kinds.Subscribe, "bob", &v1.Subscribe{PlanId: "max"}, "NO_SUCH_PLAN")
		if again := entitytest.Rejected(t, c, kinds.Subscribe, "ann", &v1.Subscribe{PlanId: "pro"}, "SUBSCRIBED"); again.Details()["plan"] != "pro" {
			t.Errorf("the details are %v", again.Details())
		}
		if _, _, err := client.Call(t.Context(), c, kinds.Renew, "ann", "k", &v1.Renew{}); err == nil {
			t.Error("a client could send Renew")
		}
		err := w.Webhook("processor-hooks", "evt_1", `{"type": "charge.refunded", "customer": "ann", "data": {"month": 1, "amount_minor": 1001}}`)
		if rejection, ok := errors.AsType[*entity.Rejection](err); !ok || rejection.Reason != "NOT_PAID" {
			t.Errorf("a refund of more than was paid: %v", err)
		}
		wantRevenue(t, w, map[string]int64{"2000-01-01": 1000})
	})
}
