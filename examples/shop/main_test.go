package main

import (
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"writ/actors/client"
	"writ/actors/entitytest"
	"writ/cmd/node/nodetest"
	"writ/examples/shop/kinds"
	shopv1 "writ/proto/writ/shop/v1"
)

func TestNothingIsSoldTwiceWhenANodeIsKilled(t *testing.T) {
	t.Parallel()
	const customers, each, onHand = 6, 10, 50
	cluster := nodetest.Start(t, 3, kinds.Shop{PayWithin: time.Hour}.Kinds)
	c := cluster.Client()
	entitytest.Call(t, c, kinds.Count, "tea", &shopv1.Count{OnHand: onHand})

	var paid atomic.Int64
	var shopping sync.WaitGroup
	defer shopping.Wait()
	for customer := range customers {
		shopping.Go(func() {
			for i := range each {
				if buy(t, c, fmt.Sprint(customer, "-", i)) {
					paid.Add(1)
				}
			}
		})
	}
	if _, err := client.Await(t.Context(), c, kinds.Stocks, "tea", func(s *shopv1.Stock) bool { return s.GetOnHand() < onHand }); err != nil {
		t.Fatal(err)
	}
	leader := cluster.Leader(kinds.Stocks.To("tea"))
	cluster.Kill(leader)
	t.Logf("%s was killed after %d payments", leader, paid.Load())
	shopping.Wait()
	cluster.Restart(leader)
	cluster.Audit()

	entitytest.Equal(t, entitytest.Get(t, c, kinds.Stocks, "tea"), &shopv1.Stock{})
	listed, err := client.Count(t.Context(), c, kinds.Orders, client.ListOptions{Index: "status", Value: shopv1.Order_PAID.String()})
	if err != nil {
		t.Fatal(err)
	}
	sold := entitytest.Get(t, c, kinds.Sales, kinds.SalesID).GetPaid() +
		entitytest.Ask(t, c, kinds.Report, kinds.SalesID, &shopv1.Report{}).GetPaid() // midnight may have passed
	if paid.Load() != onHand || listed.Entities != onHand || sold != onHand {
		t.Errorf("of %d on the shelf, customers have paid %d, the index has %d, the sales have %d", onHand, paid.Load(), listed.Entities, sold)
	}
}

// buy reports whether there was tea left.
func buy(t *testing.T, c *client.Client, order string) bool {
	t.Helper()
	_, _, err := client.Call(t.Context(), c, kinds.Place, order, "place", &shopv1.Place{Lines: []*shopv1.Line{{Sku: "tea", Quantity: 1}}})
	if err == nil {
		_, _, err = client.Call(t.Context(), c, kinds.Pay, order, "pay", &shopv1.Pay{})
	}
	if rejected, ok := errors.AsType[*client.RejectedError](err); err != nil && (!ok || rejected.Details()["why"] != "sold out: tea") {
		t.Errorf("order %s: %v", order, err)
	}
	return err == nil
}
