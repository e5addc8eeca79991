package main

import (
	"context"
	"encoding/json"
	"fmt"
	"log/slog"
	"net/http"
	"os"

	restate "github.com/restatedev/sdk-go"
	"github.com/restatedev/sdk-go/server"
)

// restateShop is the order of examples/sagas on Restate. It has no index and no deadline, and stores its status once.
// The directory restate has the same service in Python and JavaScript.
type restateShop struct {
	client    *http.Client
	vendorURL string
}

func serveRestateShop(port string) error {
	s := restateShop{pooledClient(), os.Getenv("VENDOR_URL")}
	stocks := restate.NewObject("stock").
		Handler("Stock", restate.NewObjectHandler(s.fill)).
		Handler("Read", restate.NewObjectHandler(s.read)).
		Handler("Reserve", restate.NewObjectHandler(s.reserve))
	orders := restate.NewObject("order").Handler("Place", restate.NewObjectHandler(s.place))
	onlyErrors := slog.NewTextHandler(os.Stderr, &slog.HandlerOptions{Level: slog.LevelError})
	slog.SetDefault(slog.New(onlyErrors))
	return server.NewRestate().WithLogger(onlyErrors, true).Bind(stocks).Bind(orders).Start(context.Background(), "127.0.0.1:"+port)
}

func (restateShop) fill(ctx restate.ObjectContext, item stock) (stock, error) {
	restate.Set(ctx, "stock", item)
	return item, nil
}

func (restateShop) read(ctx restate.ObjectContext, _ restate.Void) (stockResponse, error) {
	item, err := restate.Get[stock](ctx, "stock")
	return stockResponse{item}, err
}

// reserve returns the total price. A negative quantity releases.
func (restateShop) reserve(ctx restate.ObjectContext, quantity int64) (int64, error) {
	item, err := restate.Get[stock](ctx, "stock")
	if err != nil {
		return 0, err
	}
	if item.Count < quantity {
		return 0, restate.TerminalErrorf("SOLD_OUT")
	}
	item.Count -= quantity
	restate.Set(ctx, "stock", item)
	return item.Price * quantity, nil
}

func (s restateShop) place(ctx restate.ObjectContext, o order) (string, error) {
	reserve := restate.Object[int64](ctx, "stock", o.SKU, "Reserve")
	total, refusal := reserve.Request(o.Quantity)
	if refusal != nil {
		return "", refusal
	}
	shipped, err := s.chargeAndShip(ctx, o, total)
	if err != nil {
		return "", err
	}
	status := "shipped"
	if !shipped {
		status = declined
		_, err = reserve.Request(-o.Quantity)
	}
	restate.Set(ctx, "status", status)
	return status, err
}

func (s restateShop) chargeAndShip(ctx restate.ObjectContext, o order, total int64) (shipped bool, _ error) {
	charge, err := s.book(ctx, booking{Cents: cents(total), Card: o.Card})
	if err != nil || charge == "" {
		return false, err
	}
	parcel, err := s.book(ctx, booking{Address: o.Address})
	if err == nil && parcel == "" {
		_, err = s.book(ctx, booking{Charge: charge})
	}
	return parcel != "", err
}

// book returns the id of a receipt, which is empty if the vendor has refused.
func (s restateShop) book(ctx restate.ObjectContext, b booking) (string, error) {
	key := restate.UUID(ctx).String()
	return restate.Run(ctx, func(ctx restate.RunContext) (string, error) {
		status, body, err := postJSON(ctx, s.client, s.vendorURL, key, b)
		if err != nil {
			return "", err
		}
		if status != http.StatusOK && status != http.StatusPaymentRequired {
			return "", fmt.Errorf("the vendor answered %d", status)
		}
		var r receipt
		err = json.Unmarshal(body, &r)
		return r.ID, err
	})
}
