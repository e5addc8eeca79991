package client_test

import (
	"context"
	"errors"
	"fmt"
	"log"
	"time"

	"writ/actors/account"
	"writ/actors/client"
	accountv1 "writ/proto/writ/account/v1"
)

func ExampleCall() {
	cl, err := client.New(client.Config{Addresses: []string{"n1:7400", "n2:7400", "n3:7400"}})
	if err != nil {
		log.Fatal(err)
	}
	key, issuedAt := client.NewKey(), time.Now() // store both before the first attempt
	deposit := &accountv1.Deposit{AmountMinor: 500, Currency: "EUR"}
	balance, outcome, err := client.Call(context.Background(), cl, account.Deposit, "alice", key, deposit,
		client.SubmitOptions{IssuedAt: issuedAt})
	var rejected *client.RejectedError
	switch {
	case err == nil:
		fmt.Println(balance.GetAmountMinor(), outcome.Version, outcome.Replayed)
	case client.IsUnknown(err):
		fmt.Println("retry later with", key, issuedAt)
	case errors.As(err, &rejected):
		fmt.Println("rejected:", rejected.Reason)
	default:
		fmt.Println("not executed:", err)
	}
}

func ExampleGet() {
	cl, err := client.New(client.Config{Addresses: []string{"localhost:7400"}})
	if err != nil {
		log.Fatal(err)
	}
	balance, state, err := client.Get(context.Background(), cl, account.Accounts, "alice")
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println(balance.GetAmountMinor(), "at version", state.Version)
}
