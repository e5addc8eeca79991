package client_test

import (
	"context"
	"fmt"
	"log"

	"writ/actors/account"
	"writ/actors/client"
	accountv1 "writ/proto/writ/account/v1"
)

// A copy of all balances that stays up to date. To survive restarts, store the cursor in one
// transaction with the copy.
func ExampleWatch() {
	cl, err := client.New(client.Config{Addresses: []string{"localhost:7400"}})
	if err != nil {
		log.Fatal(err)
	}
	balances, cursor := map[string]int64{}, ""
	for batch, err := range client.Watch(context.Background(), cl, account.Accounts, client.WatchOptions{Cursor: cursor, Existing: true}) {
		if err != nil {
			log.Fatal(err, "; go on at ", cursor)
		}
		for _, e := range batch.Entities {
			balances[e.ID] = e.State.GetAmountMinor()
			if e.Deleted {
				delete(balances, e.ID)
			}
		}
		cursor = batch.Cursor
	}
}

func ExampleAwait() {
	cl, err := client.New(client.Config{Addresses: []string{"localhost:7400"}})
	if err != nil {
		log.Fatal(err)
	}
	settled, err := client.Await(context.Background(), cl, account.Accounts, "alice", func(b *accountv1.Balance) bool { return b.GetPendingTransfers() == 0 })
	fmt.Println(settled.GetAmountMinor(), err)
}
