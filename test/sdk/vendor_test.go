package sdk

import (
	"encoding/json"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
)

// vendor books charges, refunds and parcels, once per idempotency key.
type vendor struct {
	// charged is called after a charge is booked. If it returns false, the response is lost.
	charged func(order string) (respond bool)
	// outage is the status with which the vendor turns every request away, or 0.
	outage              atomic.Int32
	turnedAway, repeats atomic.Int32

	mu    sync.Mutex
	keys  map[string]string   // the order of each booked key
	books map[string][]string // by order
}

func (v *vendor) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	var fields struct{ Card, Address, Charge string }
	if err := json.NewDecoder(r.Body).Decode(&fields); err != nil {
		panic(http.ErrAbortHandler)
	}
	book, order, key := r.URL.Path[1:], r.URL.Query().Get("order"), r.Header.Get("Idempotency-Key")
	switch status := v.outage.Load(); {
	case status != 0:
		v.turnedAway.Add(1)
		w.WriteHeader(int(status))
	case fields.Card == "expired" || fields.Address == "nowhere":
		w.WriteHeader(http.StatusPaymentRequired)
	case !v.book(book, order, key, fields.Charge):
		v.repeats.Add(1)
	case book == "charges" && !v.charged(order):
		panic(http.ErrAbortHandler)
	}
	_ = json.NewEncoder(w).Encode(map[string]string{"id": key, "reason": "NO_" + strings.ToUpper(book)})
}

// book reports whether the key is new.
func (v *vendor) book(book, order, key, charge string) bool {
	v.mu.Lock()
	defer v.mu.Unlock()
	if v.keys[key] != "" {
		return false
	}
	if book == "refunds" && v.keys[charge] != order {
		book = "a refund of another charge"
	}
	v.keys[key], v.books[order] = order, append(v.books[order], book)
	return true
}

func (v *vendor) booked(order string) string {
	v.mu.Lock()
	defer v.mu.Unlock()
	return strings.Join(v.books[order], " ")
}
