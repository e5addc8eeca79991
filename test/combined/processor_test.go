package combined

import (
	"encoding/json"
	"io"
	"math/rand/v2"
	"net/http"
	"sync"
	"time"

	"writ/actors/entity"
	v1 "writ/test/proto/writ/combined/v1"
)

const processorAddress = "127.77.1.1:80"

// behavior is how the processor treats the charges of one cause.
type behavior int

const (
	accept           behavior = iota
	decline                   // answer 402
	answerLate                // book, and answer after the reply's deadline
	loseFirstAnswers          // book, and close the connection, sometimes for several seconds
	failFirstAttempt          // answer 500 without booking
	answerUnreadably          // book, and answer with a body that does not fit the declared type
)

// processor is an external payment processor. It books a charge unless it remembers the idempotency key, and
// reports a violation if a cause is booked twice.
type processor struct {
	w       *world
	witness *witness
	// keyWindow is how long the processor remembers a key. If it is short, outages leave calls
	// whose outcome an operator has to settle.
	keyWindow time.Duration

	mu        sync.Mutex
	downUntil time.Time
	slowAt    time.Time              // when the latest slow call began
	attempts  map[string][]time.Time // by key
	causes    map[string]string      // the causes of the keys that are booked or declined
	decidedAt map[string]time.Time   // by key
	booked    map[string]int64       // by cause
}

func newProcessor(a *application) *processor {
	return &processor{
		w: a.w, witness: &a.witness, keyWindow: pick(random(a.w.seed, "key window"), 24*time.Hour, 24*time.Hour, 10*time.Second),
		attempts: map[string][]time.Time{}, causes: map[string]string{}, decidedAt: map[string]time.Time{}, booked: map[string]int64{},
	}
}

func (p *processor) start() {
	l, err := p.w.network.Listen(processorAddress)
	p.w.must(err)
	go func() { _ = http.Serve(l, p) }() // it serves until the process exits
}

// stopProcessor makes the processor refuse all calls for a while. That excuses nothing else.
func stopProcessor(w *world, r *rand.Rand) {
	p, duration := w.application.processor, between(r, time.Second, time.Minute)
	w.describe("the processor is down for %v", duration)
	p.mu.Lock()
	defer p.mu.Unlock()
	p.downUntil = time.Now().Add(duration)
}

func (p *processor) behavior(cause string) behavior {
	switch r := random(p.w.seed, cause); {
	case r.IntN(2) == 0:
		return accept
	case r.IntN(10) == 0 && p.w.seed%2 == 0:
		return answerUnreadably
	default:
		return pick(r, decline, answerLate, answerLate, loseFirstAnswers, failFirstAttempt)
	}
}

// checkAnswer requires that a handler gets what the processor has decided.
func (p *processor) checkAnswer(a entity.Answer[*v1.Charge, *v1.Receipt]) error {
	cause := a.Request.GetCause()
	paid := a.Declined == nil && (a.Settled || a.Reply.GetStatus() == v1.Receipt_STATUS_PAID)
	if declined := p.behavior(cause) == decline; declined != (a.Declined != nil) || !declined && (!paid || p.bookings(cause) == 0) {
		return violated("a handler gets the receiver's answer", "%s is booked %d times, and has the answer %+v", cause, p.bookings(cause), a)
	}
	return nil
}

// firstAttempt returns when the processor first got a key, or the start of the run if it never has.
func (p *processor) firstAttempt(key string) time.Time {
	p.mu.Lock()
	defer p.mu.Unlock()
	return append(p.attempts[key], p.w.start)[0]
}

// wasDown reports whether a node's check of the processor may still fail.
func (p *processor) wasDown() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return time.Since(p.downUntil) < noticeTime
}

// wasSlow reports whether a call may count as running. The wait for it is no problem, however old its event is.
func (p *processor) wasSlow() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return time.Since(p.slowAt) < noticeTime
}

func (p *processor) ServeHTTP(res http.ResponseWriter, req *http.Request) {
	var charge struct {
		Cause string
		Step  uint64 `json:",string"`
	}
	if req.Method != http.MethodPost || json.NewDecoder(req.Body).Decode(&charge) != nil {
		return // a node checks the connection
	}
	p.witness.mu.Lock()
	if s := p.witness.step(charge.Step); s != nil && !p.w.was(unrelatedCuts, s.at, time.Now()) { // the sink's shard may have kept a lost step's call
		p.witness.confirm(s)
	}
	p.witness.mu.Unlock()
	p.mu.Lock()
	down := time.Now().Before(p.downUntil)
	p.mu.Unlock()
	if down {
		res.WriteHeader(http.StatusServiceUnavailable)
		return
	}
	how := p.behavior(charge.Cause)
	key := req.Header.Get("Idempotency-Key")
	first, replayed := p.receive(key, charge.Cause, how)
	if replayed {
		res.Header().Set("Idempotent-Replayed", "true")
	}
	body := `{"status": "STATUS_PAID"}`
	switch {
	case how == decline:
		res.WriteHeader(http.StatusPaymentRequired)
		body = "{}"
	case how == answerLate && first:
		p.mu.Lock()
		p.slowAt = time.Now()
		p.mu.Unlock()
		<-time.After(2 * replyDeadline)
	case how == loseFirstAnswers && time.Since(p.firstAttempt(key)) <= pick(random(p.w.seed, "lost "+charge.Cause), 0, 8*time.Second):
		panic(http.ErrAbortHandler)
	case how == failFirstAttempt && first:
		res.WriteHeader(http.StatusInternalServerError)
	case how == answerUnreadably:
		body = `{"status": "paid"}`
	}
	_, _ = io.WriteString(res, body) // the node may be gone
}

// receive decides a charge. It reports whether this is the key's first attempt, and whether an
// earlier attempt has decided it within the key window.
func (p *processor) receive(key, cause string, how behavior) (first, replayed bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.attempts[key] = append(p.attempts[key], time.Now())
	first, replayed = len(p.attempts[key]) == 1, time.Since(p.decidedAt[key]) <= p.keyWindow
	p.w.debugf("the processor gets %s with the key %s", cause, key)
	switch {
	case p.causes[key] != "" && p.causes[key] != cause:
		p.w.report(violated("each cause has its own idempotency key", "%s and %s have the key %s", cause, p.causes[key], key))
	case replayed, first && how == failFirstAttempt:
	case how == decline:
		p.causes[key], p.decidedAt[key] = cause, time.Now()
	default:
		p.causes[key], p.decidedAt[key] = cause, time.Now()
		if p.booked[cause]++; p.booked[cause] > 1 {
			p.w.report(violated("an external receiver books each cause once", "%s is booked again with the key %s, %v after its first attempt", cause, key, time.Since(p.attempts[key][0])))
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
