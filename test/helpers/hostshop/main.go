// Command hostshop is the app of the test on hosts. Each order makes its worker call https://vendor/ once.
//
//	hostshop                      runs the worker
//	hostshop order BYTES ID...    places orders of a size, and fails unless each is executed exactly once
//	hostshop load                 places an order each second, and prints each id with its result
package main

import (
	"context"
	"encoding/hex"
	"errors"
	"fmt"
	"log"
	"math/rand/v2"
	"net/http"
	"os"
	"strconv"
	"strings"
	"sync"
	"time"

	"writ/actors/client"
	"writ/actors/entity"
	"writ/actors/worker"
	v1 "writ/examples/guides/proto/store/v1"
)

const (
	orders      entity.Name[*v1.Order] = "order"
	callTimeout                        = 20 * time.Second
)

func place() entity.Command[*v1.Order, *v1.Pay, *v1.Order] {
	return entity.NewCommand[*v1.Pay, *v1.Order](orders)
}

func main() {
	if len(os.Args) == 1 || os.Args[1] != "order" && os.Args[1] != "load" {
		work()
		return
	}
	getTLS, err := client.TLSFromFiles(os.Getenv("WRIT_CA"), "", "")
	if err != nil {
		log.Fatal(err)
	}
	c, err := client.New(client.Config{Addresses: []string{os.Getenv("WRIT_ADDR")}, Token: os.Getenv("WRIT_TOKEN"), GetTLS: getTLS, CallTimeout: callTimeout})
	if err != nil {
		log.Fatal(err)
	}
	if os.Args[1] == "load" {
		for at := range time.Tick(time.Second) {
			id := fmt.Sprint("load-", at.UnixMilli())
			go func() { _, _ = fmt.Fprintln(os.Stdout, id, order(c, id, 0) == nil) }()
		}
	}
	size, _ := strconv.Atoi(os.Args[2])
	errs := make([]error, len(os.Args[3:]))
	var running sync.WaitGroup
	for i, id := range os.Args[3:] {
		running.Go(func() { errs[i] = order(c, id, size) })
	}
	running.Wait()
	if err := errors.Join(errs...); err != nil {
		log.Fatal(err)
	}
}

func order(c *client.Client, id string, size int) error {
	var seed [32]byte
	copy(seed[:], id)
	noise := make([]byte, 1+size/2)
	_, _ = rand.NewChaCha8(seed).Read(noise) // it never fails
	card := hex.EncodeToString(noise)
	placed, _, err := client.Call(context.Background(), c, place(), id, id, &v1.Pay{Card: card})
	if err == nil && placed.GetReceipt() != card {
		err = fmt.Errorf("%s was executed twice", id)
	}
	return err
}

func work() {
	kind := orders.Kind()
	charge := entity.NewSink[*v1.Payment, *v1.Receipt](orders, "charge", `{"worker": {"unknown": "park"}}`)
	charge.WithoutAnswer(kind)
	place().Handle(kind, func(c *entity.Context, state *v1.Order, pay *v1.Pay) (*v1.Order, error) {
		state.Receipt += pay.GetCard()
		charge.Emit(c, c.ID(), &v1.Payment{Card: c.ID()})
		return state, nil
	})
	vendor := &http.Client{Transport: &http.Transport{}}
	call := worker.Function(charge, func(ctx context.Context, _ worker.SinkCall, payment *v1.Payment) (*v1.Receipt, error) {
		request, _ := http.NewRequestWithContext(ctx, http.MethodPost, "https://vendor/", strings.NewReader(payment.GetCard()))
		response, err := worker.SendHTTP(vendor, request)
		if err != nil {
			return nil, err
		}
		return &v1.Receipt{}, response.Body.Close()
	})
	worker.Main(worker.App{Name: "shop", Kinds: []entity.Definer{kind}, Functions: []worker.SinkFunction{call}})
}
