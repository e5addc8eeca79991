package combined

import (
	"encoding/json"
	"io"
	"net/http"
	"sync"
	"time"
)

const processorAddress = "127.77.1.1:80"

// behavior is how the processor treats the charges of one cause.
type behavior int

const (
	accept           behavior = iota
	decline                   // answer 402
	answerLate                // book, and answer after the reply's deadline
	loseFirstAnswer           // book, and close the connection
	failFirstAttempt          // answer 500 without booking
	answerUnreadably          // book, and answer with a body that does not fit the declared type
)

// processor is an external payment processor. It books a charge once for each idempotency key, and
// reports a violation if a cause is booked twice.
type processor struct {
	w *world

	mu       sync.Mutex
	attempts map[string]int    // by key
	causes   map[string]string // the causes of the keys that are booked or declined
	booked   map[string]int64  // by cause
}

func startProcessor(w *world) *processor {
	p := &processor{w: w, attempts: map[string]int{}, causes: map[string]string{}, booked: map[string]int64{}}
	l, err := w.network.Listen(processorAddress)
	w.must(err)
	go func() { _ = http.Serve(l, p) }() // it serves until the process exits
	return p
}

func (p *processor) behavior(cause string) behavior {
	if r := random(p.w.seed, cause); r.IntN(2) == 0 {
		return pick(r, decline, answerLate, answerLate, loseFirstAnswer, loseFirstAnswer, failFirstAttempt, failFirstAttempt, answerUnreadably)
	}
	return accept
}

func (p *processor) ServeHTTP(res http.ResponseWriter, req *http.Request) {
	var charge struct{ Cause string }
	if req.Method != http.MethodPost || json.NewDecoder(req.Body).Decode(&charge) != nil {
		return // a node checks the connection
	}
	how := p.behavior(charge.Cause)
	first, replayed := p.receive(req.Header.Get("Idempotency-Key"), charge.Cause, how)
	if replayed {
		res.Header().Set("Idempotent-Replayed", "true")
	}
	body := `{"status": "STATUS_PAID"}`
	switch {
	case how == decline:
		res.WriteHeader(http.StatusPaymentRequired)
		body = "{}"
	case how == answerLate && first:
		<-time.After(2 * replyDeadline)
	case how == loseFirstAnswer && first:
		panic(http.ErrAbortHandler)
	case how == failFirstAttempt && first:
		res.WriteHeader(http.StatusInternalServerError)
	case how == answerUnreadably:
		body = `{"status": "paid"}`
	}
	_, _ = io.WriteString(res, body) // the node may be gone
}

// receive decides a charge. It reports whether this is the key's first attempt, and whether an
// earlier attempt has decided it.
func (p *processor) receive(key, cause string, how behavior) (first, replayed bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.attempts[key]++
	first, replayed = p.attempts[key] == 1, p.causes[key] != ""
	p.w.debugf("the processor gets %s with the key %s", cause, key)
	switch {
	case replayed && p.causes[key] != cause:
		p.w.report(violated("each cause has its own idempotency key", "%s and %s have the key %s", cause, p.causes[key], key))
	case replayed, first && how == failFirstAttempt:
	case how == decline:
		p.causes[key] = cause
	default:
		p.causes[key] = cause
		if p.booked[cause]++; p.booked[cause] > 1 {
			p.w.report(violated("an external receiver books each cause once", "%s is booked again with the key %s", cause, key))
		}
	}
	return first, replayed
}

func (p *processor) bookings(cause string) int64 {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.booked[cause]
}

// verdict looks a key up for an operator, and returns the flag for "writ sinks settle".
func (p *processor) verdict(key string) string {
	p.mu.Lock()
	defer p.mu.Unlock()
	switch cause := p.causes[key]; {
	case cause == "":
		return "--not-happened"
	case p.behavior(cause) == decline:
		return "--failed"
	}
	return "--happened"
}
