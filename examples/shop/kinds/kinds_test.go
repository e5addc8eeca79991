package kinds_test

import (
	"errors"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"writ/actors/client"
	"writ/actors/entitytest"
	"writ/examples/shop/kinds"
	shopv1 "writ/proto/writ/shop/v1"
)

var shop = kinds.Shop{PayWithin: 15 * time.Minute}

// basket has two of each, at 450.
func basket(skus ...string) *shopv1.Place {
	place := &shopv1.Place{}
	for _, sku := range skus {
		place.Lines = append(place.Lines, &shopv1.Line{Sku: sku, Quantity: 2, PriceMinor: 450})
	}
	return place
}

func TestPaidOrderLeavesTheShelf(t *testing.T) {
	t.Parallel()
	entitytest.Explore(t, shop.Kinds, func(t *testing.T, w *entitytest.World) {
		c := w.Client()
		entitytest.Call(t, c, kinds.Count, "tea", &shopv1.Count{OnHand: 5})
		entitytest.Call(t, c, kinds.Place, "o1", basket("tea"))
		entitytest.Call(t, c, kinds.Pay, "o1", &shopv1.Pay{Payment: "card"})
		w.Advance(time.Hour)
		entitytest.Equal(t, entitytest.Get(t, c, kinds.Stocks, "tea"), &shopv1.Stock{OnHand: 3})
		entitytest.Equal(t, entitytest.Get(t, c, kinds.Sales, kinds.SalesID), &shopv1.Totals{Paid: 1, AmountMinor: 900})
	})
}

func TestOneLineSoldOutReleasesTheOthers(t *testing.T) {
	if testing.Short() {
		t.Skip("slow")
	}
	t.Parallel()
	entitytest.Explore(t, shop.Kinds, func(t *testing.T, w *entitytest.World) {
		c := w.Client()
		entitytest.Call(t, c, kinds.Count, "tea", &shopv1.Count{OnHand: 5})
		entitytest.Call(t, c, kinds.Place, "o1", basket("tea", "cups"))
		rejected := entitytest.Rejected(t, c, kinds.Pay, "o1", &shopv1.Pay{}, "ENDED")
		if why := rejected.Details()["why"]; why != "sold out: cups" {
			t.Errorf("cancelled because %q", why)
		}
		w.Quiesce()
		entitytest.Equal(t, entitytest.Get(t, c, kinds.Stocks, "tea"), &shopv1.Stock{OnHand: 5})
	})
}

func TestUnpaidOrderKeepsItsStockForAWhile(t *testing.T) {
	t.Parallel()
	entitytest.Run(t, shop.Kinds, func(t *testing.T, w *entitytest.World) {
		c := w.Client()
		entitytest.Call(t, c, kinds.Count, "tea", &shopv1.Count{OnHand: 5})
		entitytest.Call(t, c, kinds.Place, "o1", basket("tea"))
		w.Advance(14 * time.Minute)
		entitytest.Rejected(t, c, kinds.Count, "tea", &shopv1.Count{OnHand: 1}, "LESS_THAN_RESERVED")
		w.Advance(time.Minute)
		entitytest.Call(t, c, kinds.Count, "tea", &shopv1.Count{OnHand: 1})
		if log := w.Logged(); len(log) != 1 || !strings.Contains(log[0], "status=CANCELLED") {
			t.Errorf("logged %q", log)
		}
	})
}

func TestCorrectedOrderKeepsItsKey(t *testing.T) {
	t.Parallel()
	entitytest.Run(t, shop.Kinds, func(t *testing.T, w *entitytest.World) {
		_, _, err := client.Call(t.Context(), w.Client(), kinds.Place, "o1", "key", basket("", "tea", "tea"))
		invalid, ok := errors.AsType[*client.Error](err)
		if !ok || !slices.Equal(slices.Sorted(maps.Keys(invalid.Fields())), []string{"lines[0].sku", "lines[2].sku"}) {
			t.Errorf("got %v", err)
		}
		if _, _, err := client.Call(t.Context(), w.Client(), kinds.Place, "o1", "key", basket("tea")); err != nil {
			t.Error(err)
		}
	})
}

func TestDaysCloseAlsoAfterAnOutage(t *testing.T) {
	t.Parallel()
	entitytest.Run(t, shop.Kinds, func(t *testing.T, w *entitytest.World) {
		c := w.Client()
		entitytest.Call(t, c, kinds.Place, "o1", basket("tea"))
		w.Advance(36 * time.Hour)
		entitytest.Call(t, c, kinds.Place, "o2", basket("tea"))
		w.Quiesce()
		w.Outage(72 * time.Hour)
		second := &shopv1.Report{From: "2000-01-02", To: "2000-01-03"}
		entitytest.Equal(t, entitytest.Ask(t, c, kinds.Report, kinds.SalesID, second), &shopv1.Totals{Cancelled: 1})
		entitytest.Equal(t, entitytest.Ask(t, c, kinds.Report, kinds.SalesID, &shopv1.Report{}), &shopv1.Totals{Cancelled: 2})
	})
}
