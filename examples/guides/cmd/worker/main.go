// Worker runs the guides' kinds and their sink function for a cluster.
package main

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"time"

	"writ/actors/worker"
	"writ/examples/guides"
	v1 "writ/examples/guides/proto/store/v1"
)

// [START function]

// client keeps a connection for each concurrent call. http.DefaultClient would keep only two.
var client = &http.Client{Transport: &http.Transport{
	Proxy: http.ProxyFromEnvironment, MaxIdleConnsPerHost: 256, IdleConnTimeout: 4 * time.Second,
}}

// charge is registered in main, with worker.Function.
func charge(ctx context.Context, call worker.SinkCall, payment *v1.Payment) (*v1.Receipt, error) {
	body, err := json.Marshal(payment)
	if err != nil {
		return nil, err
	}
	request, err := http.NewRequestWithContext(ctx, http.MethodPost, "http://localhost:8090/charges", bytes.NewReader(body))
	if err != nil {
		return nil, err
	}
	request.Header.Set("Content-Type", "application/json")
	request.Header.Set("Idempotency-Key", call.Key)
	response, err := worker.SendHTTP(client, request)
	if err != nil {
		return nil, err
	}
	defer response.Body.Close()
	switch response.StatusCode {
	case http.StatusOK:
		receipt := &v1.Receipt{}
		return receipt, json.NewDecoder(response.Body).Decode(receipt)
	case http.StatusPaymentRequired:
		return nil, worker.Reject("CARD_DECLINED", "")
	}
	return nil, fmt.Errorf("status %d", response.StatusCode) // Writ repeats the call with the same key
}

// [END function]

// [START main]

func main() {
	worker.Main(worker.App{
		Name:      "store.v1",
		Kinds:     guides.Kinds(),
		Functions: []worker.SinkFunction{worker.Function(guides.Payments, charge)},
	})
}

// [END main]
