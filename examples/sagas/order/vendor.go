package order

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"net/url"
	"time"

	"google.golang.org/protobuf/proto"

	"writ/actors/worker"
	v1 "writ/examples/sagas/proto/orders/v1"
)

// Vendor books a charge, a refund or a parcel for an order, once for each key.
type Vendor func(ctx context.Context, book, key, order string, request proto.Message) (*v1.Receipt, error)

// Functions returns the sink functions of [Kinds].
func Functions(post Vendor) []worker.SinkFunction {
	return []worker.SinkFunction{
		worker.Function(Charges, func(ctx context.Context, call worker.SinkCall, r *v1.Charge) (*v1.Receipt, error) {
			return post(ctx, "charges", call.Key, call.ID, r)
		}),
		worker.Function(Refunds, func(ctx context.Context, call worker.SinkCall, r *v1.Refund) (*v1.Receipt, error) {
			return post(ctx, "refunds", call.Key, call.ID, r)
		}),
		worker.Function(Shipments, func(ctx context.Context, call worker.SinkCall, r *v1.Ship) (*v1.Receipt, error) {
			return post(ctx, "parcels", call.Key, call.ID, r)
		}),
	}
}

// client keeps a connection for each concurrent call. http.DefaultClient would keep only two.
var client = &http.Client{Transport: &http.Transport{
	Proxy: http.ProxyFromEnvironment, MaxIdleConnsPerHost: 256, IdleConnTimeout: 4 * time.Second,
}}

// VendorAt returns the vendor whose HTTP API has the given URL.
func VendorAt(base string) Vendor {
	return func(ctx context.Context, book, key, order string, request proto.Message) (*v1.Receipt, error) {
		body, err := json.Marshal(request)
		if err != nil {
			return nil, err
		}
		req, err := http.NewRequestWithContext(ctx, http.MethodPost, base+"/"+book+"?order="+url.QueryEscape(order), bytes.NewReader(body))
		if err != nil {
			return nil, err
		}
		req.Header.Set("Idempotency-Key", key)
		res, err := worker.SendHTTP(client, req)
		if err != nil {
			return nil, err
		}
		defer func() { _ = res.Body.Close() }()
		var answer struct{ ID, Reason string }
		switch err := json.NewDecoder(res.Body).Decode(&answer); {
		case res.StatusCode == http.StatusTooManyRequests:
			return nil, worker.NotYet(time.Second, "BUSY", "")
		case err == nil && res.StatusCode == http.StatusPaymentRequired:
			return nil, worker.Reject(answer.Reason, "")
		case err == nil && res.StatusCode == http.StatusOK:
			return &v1.Receipt{Id: answer.ID}, nil
		}
		// The money may have moved, so Writ repeats the call with the same key.
		return nil, fmt.Errorf("the vendor answered %s", res.Status)
	}
}
