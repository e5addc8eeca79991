package main

import (
	"bytes"
	"context"
	"encoding/json"
	"encoding/pem"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"strconv"
	"sync"
)

const (
	// unreachable is the address to which the vendor refuses to ship.
	unreachable = "nowhere"
	keyHeader   = "Idempotency-Key"
)

// booking is a request to the vendor: the JSON form of the example's message Charge, Refund or Ship.
type booking struct {
	Cents   json.Number `json:"cents,omitempty"` // the http connector quotes it, and a sink function does not
	Card    string      `json:"card,omitempty"`
	Charge  string      `json:"charge,omitempty"` // the receipt of the charge to refund
	Address string      `json:"address,omitempty"`
}

// receipt is the vendor's response. Its ID is empty if the vendor has refused.
type receipt struct {
	ID     string `json:"id"`
	Reason string `json:"reason,omitempty"`
}

func cents(n int64) json.Number { return json.Number(strconv.FormatInt(n, 10)) }

func (b booking) receipt() receipt { return receipt{ID: "r-" + b.Card + b.Charge + b.Address} }

// vendor is the payment service and the carrier. It runs beside the clients, so its CPU time counts for no system.
type vendor struct {
	server *httptest.Server

	mu    sync.Mutex
	books map[string]booking // by idempotency key
}

func startVendor(secure bool) *vendor {
	v := &vendor{books: map[string]booking{}}
	if secure {
		v.server = httptest.NewTLSServer(v)
	} else {
		v.server = httptest.NewServer(v)
	}
	return v
}

// authorities returns the vendor's certificate after Debian's authorities, which a real worker would load too.
func (v *vendor) authorities() []byte {
	all, _ := os.ReadFile("/etc/ssl/certs/ca-certificates.crt") // other systems keep them elsewhere
	if own := v.server.Certificate(); own != nil {
		all = append(all, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: own.Raw})...)
	}
	return all
}

// ServeHTTP books a request, once for each idempotency key.
func (v *vendor) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	var b booking
	if !decode(w, r, &b) {
		return
	}
	if b.Address == unreachable {
		respond(w, http.StatusPaymentRequired, receipt{Reason: declined})
		return
	}
	v.mu.Lock()
	v.books[r.Header.Get(keyHeader)] = b
	v.mu.Unlock()
	respond(w, http.StatusOK, b.receipt())
}

// check passes if the books hold exactly the wanted entries.
func (v *vendor) check(want []booking) error {
	v.mu.Lock()
	defer v.mu.Unlock()
	surplus := map[booking]int{}
	for _, b := range v.books {
		surplus[b]++
	}
	for _, b := range want {
		surplus[b]--
	}
	for b, n := range surplus {
		if n != 0 {
			return fmt.Errorf("the vendor's books are off by %+d entries of %+v", n, b)
		}
	}
	return nil
}

// pooledClient returns an HTTP client that keeps a connection for each concurrent call, and uses no proxy.
func pooledClient() *http.Client {
	return &http.Client{Transport: &http.Transport{MaxIdleConnsPerHost: clients}}
}

// postJSON sends a value with an idempotency key, and returns the response.
func postJSON[T order | stock | booking | deployment](ctx context.Context, client *http.Client, url, key string, value T) (status int, body []byte, _ error) {
	text, err := json.Marshal(value)
	if err != nil {
		return 0, nil, err
	}
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, url, bytes.NewReader(text))
	if err != nil {
		return 0, nil, err
	}
	req.Header.Set("Content-Type", "application/json")
	req.Header.Set(keyHeader, key)
	return send(client, req)
}

func send(client *http.Client, req *http.Request) (status int, body []byte, _ error) {
	res, err := client.Do(req)
	if err != nil {
		return 0, nil, err
	}
	defer res.Body.Close()
	body, err = io.ReadAll(res.Body)
	return res.StatusCode, body, err
}

// decode reads a request's JSON body. If that fails, it responds with the error and returns false.
func decode[T order | stock | booking](w http.ResponseWriter, r *http.Request, value *T) bool {
	err := json.NewDecoder(r.Body).Decode(value)
	if err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
	}
	return err == nil
}

func respond[T receipt | outcome | stockResponse](w http.ResponseWriter, status int, value T) {
	w.Header().Set("Content-Type", "application/json")
	w.WriteHeader(status)
	_ = json.NewEncoder(w).Encode(value) // the client reports a broken response
}
