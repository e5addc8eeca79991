// Customer pays for one order of the shop, leaves another unpaid, and waits until the shop
// has cancelled that one.
package main

import (
	"context"
	"flag"
	"fmt"
	"log"
	"strings"
	"time"

	"writ/actors/client"
	"writ/examples/shop/kinds"
	shopv1 "writ/proto/writ/shop/v1"
)

func main() {
	addresses := flag.String("addr", "127.0.0.1:7400", "nodes of the shop, separated by commas")
	flag.Parse()
	c, err := client.New(client.Config{Addresses: strings.Split(*addresses, ",")})
	if err != nil {
		log.Fatal(err)
	}
	if err := visit(context.Background(), c, client.NewKey()[:6], func(line string) { fmt.Println(line) }); err != nil {
		log.Fatal(err)
	}
}

// visit acts as one customer. It needs no random idempotency keys, because a key is scoped to its entity and
// command, and each order is placed and paid only once.
func visit(ctx context.Context, c *client.Client, name string, say func(string)) error {
	if _, _, err := client.Call(ctx, c, kinds.Count, "tea", name, &shopv1.Count{OnHand: 100}); err != nil {
		return err
	}
	bought, forgotten := name+"-1", name+"-2"
	basket := &shopv1.Place{Lines: []*shopv1.Line{{Sku: "tea", Quantity: 2, PriceMinor: 450}}}
	for _, id := range []string{bought, forgotten} {
		if _, _, err := client.Call(ctx, c, kinds.Place, id, "place", basket); err != nil {
			return err
		}
	}
	// The order answers "not yet" until its stock is reserved. client.Call retries automatically until then.
	if _, _, err := client.Call(ctx, c, kinds.Pay, bought, "pay", &shopv1.Pay{Payment: "card"}); err != nil {
		return err
	}
	for order, err := range client.List(ctx, c, kinds.Orders, client.ListOptions{Index: "status", Value: shopv1.Order_PAID.String()}) {
		if err != nil {
			return err
		}
		say(order.ID + " is paid")
	}

	say("waiting for the end of " + forgotten)
	ctx, cancel := context.WithTimeout(ctx, 30*time.Minute)
	defer cancel()
	order, err := client.Await(ctx, c, kinds.Orders, forgotten, func(o *shopv1.Order) bool { return o.GetStatus() == shopv1.Order_CANCELLED })
	if err != nil {
		return err
	}
	say(forgotten + " is cancelled: " + order.GetWhy())
	return nil
}
