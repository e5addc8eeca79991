// Command chaos is the load and the check for "writ chaos".
package main

import (
	"context"
	"fmt"
	"log"
	"os"
	"strings"

	"writ/actors/client"

	"example.com/PROJECT/kinds"
	ticketsv1 "example.com/PROJECT/proto/tickets/v1"
)

// size is the number of shows, and of guests. Each guest books each show.
const size = 20

func main() {
	log.SetFlags(0)
	steps := map[string]func(context.Context, *client.Client, string) error{"load": sellOut, "check": check}
	if len(os.Args) != 2 || steps[os.Args[1]] == nil {
		log.Fatal("usage: chaos load, or chaos check")
	}
	cl, err := client.New(client.Config{Addresses: strings.Split(os.Getenv("WRIT_ADDR"), ",")})
	if err != nil {
		log.Fatal(err)
	}
	defer cl.Close()
	for n := range size {
		if err := steps[os.Args[1]](context.Background(), cl, fmt.Sprint(n)); err != nil {
			log.Fatal(err)
		}
	}
}

func sellOut(ctx context.Context, cl *client.Client, show string) error {
	_, _, err := client.Call(ctx, cl, kinds.Offer, show, "stalls", &ticketsv1.Offer{Seats: size})
	for n := 0; n < size && err == nil; n++ {
		guest := fmt.Sprint(n)
		_, _, err = client.Call(ctx, cl, kinds.Book, show, guest, &ticketsv1.Book{Guest: guest, Seats: 1})
	}
	return err
}

func check(ctx context.Context, cl *client.Client, name string) error {
	show, _, err := client.Get(ctx, cl, kinds.Shows, name)
	if err != nil {
		return err
	}
	guest, _, err := client.Get(ctx, cl, kinds.Guests, name)
	if err == nil && (show.Free != 0 || guest.Tickets != size) {
		err = fmt.Errorf("show %s has %d free seats, and guest %[1]s has %[3]d tickets", name, show.Free, guest.Tickets)
	}
	return err
}
