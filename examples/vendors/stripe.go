// Package vendors shows how a sink function uses a vendor's own library. It is a module of its own, so that Writ does
// not depend on those libraries.
package vendors

import (
	"context"
	"errors"
	"net/http"
	"time"

	"github.com/stripe/stripe-go/v84"

	"writ/actors/worker"
	"writ/examples/guides"
	v1 "writ/examples/guides/proto/store/v1"
)

// [START recipe]

// sendOnce passes requests to SendHTTP. By itself, net/http would repeat one that has an idempotency key.
type sendOnce struct{ client *http.Client }

func (s sendOnce) RoundTrip(r *http.Request) (*http.Response, error) {
	return worker.SendHTTP(s.client, r)
}

// ChargeWithStripe returns the function of a sink that has a key_window of 24 hours.
func ChargeWithStripe(url, key string) worker.SinkFunction {
	pooled := &http.Client{Transport: &http.Transport{Proxy: http.ProxyFromEnvironment, MaxIdleConnsPerHost: 256}}
	client := stripe.NewClient(key, stripe.WithBackends(stripe.NewBackendsWithConfig(&stripe.BackendConfig{
		URL:               &url,
		MaxNetworkRetries: stripe.Int64(0),
		HTTPClient:        &http.Client{Transport: sendOnce{pooled}},
	})))
	return worker.Function(guides.Payments, func(ctx context.Context, call worker.SinkCall, p *v1.Payment) (*v1.Receipt, error) {
		intent, err := client.V1PaymentIntents.Create(ctx, &stripe.PaymentIntentCreateParams{
			IdempotencyKey: &call.Key,

			Amount: &p.AmountMinor, Currency: new("eur"), PaymentMethod: &p.Card, Confirm: new(true), OffSession: new(true),
		})
		switch refusal, refused := errors.AsType[*stripe.Error](err); {
		case err == nil:
			return &v1.Receipt{Id: intent.ID}, nil
		case refused && refusal.Type == stripe.ErrorTypeCard:
			return nil, worker.Reject("CARD_DECLINED", "")
		case refused && refusal.HTTPStatusCode == http.StatusTooManyRequests:
			return nil, worker.NotYet(2*time.Second, "RATE_LIMIT", "")
		}
		return nil, err // it wraps that of SendHTTP, which tells whether a connection was made
	})
}

// [END recipe]
