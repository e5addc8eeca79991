package combined

import (
	"cmp"
	"encoding/json"
	"fmt"
	"net/http"
	"time"
)

// This file is the external system at which tours book flights. Its books judge the sagas.

const (
	airlineSink    = "airline"
	airlineAddress = "127.77.1.10:80"
)

// airlineCall is what the airline remembers of an idempotency key.
type airlineCall struct {
	booking *booking // nil if an operator has settled the call as failed before it arrived
	undo    bool
	status  int
}

func (s *sagas) setUp(w *world) {
	l, err := w.network.Listen(airlineAddress)
	w.must(err)
	go func() { _ = http.Serve(l, s) }() // it serves until the process exits
	sinks := fmt.Sprintf(`{%q: {"tenants": ["*"], "http": {"url": "http://%s/", "key_window": "24h", "declined": [402]}}}`, airlineSink, airlineAddress)
	w.insist("sinks", "set", "-f", w.writeFile("airline.json", sinks))
}

// ServeHTTP is the airline, which remembers every key.
func (s *sagas) ServeHTTP(res http.ResponseWriter, req *http.Request) {
	var body struct{ Cause, Value string }
	if json.NewDecoder(req.Body).Decode(&body) != nil {
		return // a node checks the connection
	}
	status, ticket, fate := s.book(req.Header.Get("Idempotency-Key"), body.Cause, cmp.Or(body.Value, "0") != "0") // before format 12, a zero is left out
	switch fate {
	case "replayed":
		res.Header().Set("Idempotent-Replayed", "true")
	case "slow":
		<-time.After(tourDeadline)
	case "lost", "mute":
		panic(http.ErrAbortHandler)
	}
	res.WriteHeader(status)
	_, _ = fmt.Fprintf(res, `{"cause": %q}`, ticket) // the node may be gone
}

// book enters a call into the books, unless its key is known. The ticket names the first booking with that key.
func (s *sagas) book(key, name string, undo bool) (status int, ticket, fate string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	b, call := s.bookings[name], s.calls[key]
	if fate = b.fate; !undo {
		b.askedAt = time.Now()
	} else if fate == "mute" {
		fate = ""
	}
	if fate == "down" && !undo && time.Since(b.holders[0].root.issuedAt) < tourDeadline+5*time.Second {
		fate = "mute"
	}
	if call != nil {
		if call.booking != nil && (call.booking.entry != b.entry || call.undo != undo) {
			s.w.report(violated("each cause has its own idempotency key", "%s and %s have the key %s", name, call.booking.name, key))
		}
		switch {
		case fate == "mute":
		case b.key != "" && call.booking != nil: // like most receivers, it does not say that it replays these
			name, fate = call.booking.name, ""
		default:
			fate = "replayed"
		}
		return call.status, name, fate
	}
	s.calls[key] = &airlineCall{b, undo, http.StatusOK}
	switch {
	case b.refuses(undo):
		s.calls[key].status = http.StatusPaymentRequired
	case undo && b.style == byReference && b.booked == 0:
		b.cancelled = true
	case undo:
		b.undone++
	default:
		b.booked++
	}
	if (b.booked > 1 || b.undone > b.booked) && !s.forgot(b) {
		s.w.report(violated("a saga books once, and undoes only what it has booked", "%+v with %+v", *b, *b.entry))
	}
	return s.calls[key].status, name, fate
}

// verdict returns the flags with which an operator settles a call, after asking the airline.
func (s *sagas) verdict(key string) []string {
	s.mu.Lock()
	defer s.mu.Unlock()
	if call := s.calls[key]; call != nil && call.status == http.StatusOK {
		return []string{"--happened", "--reply", fmt.Sprintf(`{"cause": %q}`, call.booking.name)}
	} else if call == nil { // it is never sent, but a restored cluster may ask again
		s.calls[key] = &airlineCall{status: http.StatusPaymentRequired}
	}
	return []string{"--failed"}
}
