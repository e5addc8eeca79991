// Package processor is a toy payment processor. It declines the card "empty", and loses its first response
// for the card "flaky". Like a real processor, it replays its response if an idempotency key is repeated, and
// refuses a request that reuses a key with a different body.
package processor

import (
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"net/http"
	"sync"
)

type call struct {
	request, response string
	status            int
}

// Processor is an http.Handler. Its zero value is ready to use.
type Processor struct {
	mu    sync.Mutex
	calls map[string]call
	taken map[string]int64
}

// Taken returns the amounts that were charged, by reference.
func (p *Processor) Taken() map[string]int64 {
	p.mu.Lock()
	defer p.mu.Unlock()
	return maps.Clone(p.taken)
}

func (p *Processor) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if r.URL.Path != "/charges" {
		http.NotFound(w, r)
		return
	}
	var charge struct {
		Reference, Card string
		Amount          int64 `json:"amount_minor,string"`
	}
	key := r.Header.Get("Idempotency-Key")
	body, err := io.ReadAll(http.MaxBytesReader(w, r.Body, 1<<16))
	if err != nil || json.Unmarshal(body, &charge) != nil || key == "" {
		http.Error(w, "send a charge with an idempotency key", http.StatusBadRequest)
		return
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.calls == nil {
		p.calls, p.taken = map[string]call{}, map[string]int64{}
	}
	first, known := p.calls[key]
	switch {
	case known && first.request != string(body):
		http.Error(w, "the key was used with another body", http.StatusUnprocessableEntity)
		return
	case known:
		w.Header().Set("Idempotent-Replayed", "true")
	case charge.Card == "empty":
		first = call{string(body), `{"error": "insufficient_funds"}`, http.StatusPaymentRequired}
	default:
		p.taken[charge.Reference] += charge.Amount
		first = call{string(body), fmt.Sprintf(`{"receipt": "ch_%d"}`, len(p.taken)), http.StatusOK}
	}
	p.calls[key] = first
	if charge.Card == "flaky" && !known {
		panic(http.ErrAbortHandler)
	}
	w.WriteHeader(first.status)
	_, _ = io.WriteString(w, first.response)
}
