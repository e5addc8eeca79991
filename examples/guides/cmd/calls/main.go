// Calls uses the guides' kinds on the cluster of "writ dev", and prints the results.
package main

import (
	"context"
	"errors"
	"fmt"
	"log"
	"time"

	"writ/actors/client"
	"writ/examples/guides"
	v1 "writ/examples/guides/proto/store/v1"
	accountv1 "writ/proto/writ/account/v1"
)

func main() {
	if err := run(context.Background()); err != nil {
		log.Fatal(err)
	}
}

func run(ctx context.Context) error {
	// [START call]
	cl, err := client.New(client.Config{Addresses: []string{"localhost:7400", "localhost:7410", "localhost:7420"}})
	if err != nil {
		return err
	}
	defer func() { _ = cl.Close() }()

	cart, _, err := client.Call(ctx, cl, guides.Add, "c1", "request-1", &v1.Add{Count: 2})
	if err != nil {
		return err
	}
	fmt.Println("items:", cart.Items)
	// [END call]

	overfill(ctx, cl)
	return errors.Join(addMany(ctx, cl), read(ctx, cl), find(ctx, cl), deposit(ctx, cl), pay(ctx, cl), sell(ctx, cl))
}

func overfill(ctx context.Context, cl *client.Client) {
	// [START errors]
	key, issuedAt := client.NewKey(), time.Now() // store both before the first attempt

	_, _, err := client.Call(ctx, cl, guides.Add, "c1", key, &v1.Add{Count: 500}, client.SubmitOptions{IssuedAt: issuedAt})
	var rejected *client.RejectedError
	switch {
	case err == nil:
		fmt.Println("executed")
	case client.IsUnknown(err): // check this first
		fmt.Println("retry later with", key, issuedAt)
	case errors.As(err, &rejected):
		fmt.Println("rejected:", rejected.Reason)
	default:
		fmt.Println("not executed:", err)
	}
	// [END errors]
}

func addMany(ctx context.Context, cl *client.Client) error {
	// [START many]
	events := []struct {
		id, cart string
		count    int64
	}{{"event-1", "c2", 1}, {"event-2", "c3", 2}, {"event-3", "c4", 500}}

	stream := cl.Stream(ctx, 256) // at most 256 commands are in progress
	defer stream.Close()          // this waits for their results
	for _, e := range events {
		done := func(_ *client.Outcome, err error) {
			if rejected, ok := errors.AsType[*client.RejectedError](err); ok {
				fmt.Println("failed:", e.cart, rejected.Reason)
			} else if err != nil {
				fmt.Println("failed:", e.cart, err)
			}
		}
		if err := stream.Submit("cart", e.cart, e.id, &v1.Add{Count: e.count}, client.SubmitOptions{}, done); err != nil {
			return err
		}
	}
	// [END many]
	return nil
}

func find(ctx context.Context, cl *client.Client) error {
	// [START find]
	_, found, err := client.Find(ctx, cl, guides.Members, "nobody")
	if err != nil {
		return err
	}
	if !found {
		fmt.Println("no such member")
	}
	// [END find]
	return nil
}

func read(ctx context.Context, cl *client.Client) error {
	if _, _, err := client.Call(ctx, cl, guides.Wish, "ann", "wish-1", &v1.Wish{Product: "tea", Count: 1}); err != nil {
		return err
	}
	// [START read]
	member, _, err := client.Get(ctx, cl, guides.Members, "ann")
	if err != nil {
		return err
	}
	page, _, err := client.Ask(ctx, cl, guides.ListWishes, "ann", &v1.ListWishes{})
	if err != nil {
		return err
	}
	fmt.Println("points:", member.Points, "wishes:", len(page.Wishes))
	// [END read]
	return nil
}

func deposit(ctx context.Context, cl *client.Client) error {
	// [START untyped]
	command := &accountv1.Deposit{AmountMinor: 500, Currency: "EUR"}
	outcome, err := cl.Submit(ctx, "account", "carol", "order-1", command, client.SubmitOptions{})
	if err != nil {
		return err
	}
	fmt.Println("version:", outcome.Version)
	// [END untyped]
	return nil
}

func pay(ctx context.Context, cl *client.Client) error {
	for i, card := range []string{"visa", "expired"} {
		id := fmt.Sprint("o", i+1)
		if _, _, err := client.Call(ctx, cl, guides.Place, id, "place", &v1.Place{AmountMinor: 500}); err != nil {
			return err
		}
		if _, _, err := client.Call(ctx, cl, guides.Pay, id, "pay", &v1.Pay{Card: card}); err != nil {
			return err
		}
	}
	// [START watch]
	order, err := client.Await(ctx, cl, guides.Orders, "o2", func(s *v1.Order) bool {
		return s.Status == "paid" || s.Status == "declined"
	})
	if err != nil {
		return err
	}
	fmt.Println("o2:", order.Status)
	// [END watch]

	// [START list]
	paid := client.ListOptions{Index: "by_status", Value: "paid", States: true}
	for order, err := range client.List(ctx, cl, guides.Orders, paid) {
		if err != nil {
			return err
		}
		fmt.Println("paid:", order.ID, order.State.Receipt)
	}
	// [END list]
	return nil
}

func sell(ctx context.Context, cl *client.Client) error {
	if _, _, err := client.Call(ctx, cl, guides.Sell, "main", "sale-1", &v1.Sale{AmountMinor: 800}); err != nil {
		return err
	}
	// [START journal]
	for entry, err := range client.ReadJournal(ctx, cl, guides.Sales, "main") {
		if err != nil {
			return err
		}
		fmt.Println("sale:", entry.Event.AmountMinor)
	}
	// [END journal]
	return nil
}
