package combined

import (
	"cmp"
	"fmt"
	"net/http"
	"strings"
	"sync"
	"time"

	"writ/actors/entity"
	nodev1 "writ/proto/writ/node/v1"
	sinkv1 "writ/proto/writ/sink/v1"
	v1 "writ/test/proto/writ/combined/v1"
)

const (
	carrierSink                            = "carrier"
	carrierAddress                         = "127.77.1.9:80"
	shipperKind      entity.Name[*v1.Desk] = "shipper"
	shipmentDeadline                       = 30 * time.Second
	// shipmentTime is how long the carrier takes for a call that it accepts.
	shipmentTime = 2 * time.Second
)

// shipments sends requests with a deadline to a carrier that knows no idempotency keys, so that every interrupted
// call parks. The carrier turns some requests away for a while, and so backups catch them waiting.
type shipments struct {
	defaults
	w *world

	mu  sync.Mutex
	all map[string]*shipment // by the key of the call
}

type shipment struct {
	emitted, booked, expired time.Time
}

func newShipments(w *world) *shipments { return &shipments{w: w, all: map[string]*shipment{}} }

// update changes a shipment, and returns a copy.
func (s *shipments) update(key string, change func(*shipment)) shipment {
	s.mu.Lock()
	defer s.mu.Unlock()
	change(s.all[key])
	return *s.all[key]
}

func (s *shipments) kinds(release) []entity.Definer {
	k := shipperKind.Kind()
	entity.Handle(k, func(c *entity.Context, _ *v1.Desk, cmd *v1.Request) (*v1.Request, error) {
		s.mu.Lock()
		defer s.mu.Unlock()
		// Each run makes a request of its own, as does a command that is executed again after a restore.
		key := fmt.Sprint("shipment-", len(s.all))
		s.all[key] = &shipment{emitted: time.Now()}
		c.EmitWith(entity.To(carrierSink, key), cmd, entity.EmitOptions{Key: key, Deadline: c.Time().Add(shipmentDeadline)})
		return cmd, nil
	})
	entity.On(k, func(c *entity.Context, _ *v1.Desk, a *sinkv1.Answer) error {
		got := s.update(c.Source().ID, func(of *shipment) {
			if a.GetExpired() {
				of.expired = time.Now()
			}
		})
		if a.GetExpired() {
			s.w.count(requestExpired)
		}
		if a.GetExpired() != got.booked.IsZero() {
			s.w.report(violated("a request is reported as not sent exactly if it has had no effect", "%+v has the answer %v", got, a))
		}
		return nil
	})
	return []entity.Definer{k}
}

func (s *shipments) setUp(w *world) {
	l, err := w.network.Listen(carrierAddress)
	w.must(err)
	go func() { _ = http.Serve(l, s) }() // it serves until the process exits
	sinks := fmt.Sprintf(`{%q: {"tenants": ["*"], "http": {"url": "http://%s/", "unknown": "park"}}}`, carrierSink, carrierAddress)
	w.insist("sinks", "set", "-f", w.writeFile("carrier.json", sinks))
}

func (s *shipments) ServeHTTP(res http.ResponseWriter, req *http.Request) {
	key, _, _ := strings.Cut(req.Header.Get("Idempotency-Key"), "@")
	if key == "" {
		return // a node checks the connection
	}
	busyFor := pick(random(s.w.seed, key), 0, 0, shipmentDeadline/2, shipmentDeadline)
	got := s.update(key, func(of *shipment) {
		if time.Since(of.emitted) >= busyFor {
			of.booked = time.Now()
		}
	})
	switch {
	case !got.expired.IsZero() && !s.w.was(rolledBack, got.emitted, time.Now()):
		s.w.report(violated("an expired request is never sent", "%s: %+v", key, got))
	case got.booked.IsZero():
		res.Header().Set("Retry-After", "20")
		res.WriteHeader(http.StatusTooEarly)
	default:
		<-time.After(shipmentTime)
	}
}

func (s *shipments) clients(w *world) []func(*user) {
	return []func(*user){func(u *user) {
		cause := w.newCause("ship")
		w.submit(newRequest(entity.Ref{Tenant: tenants()[0], Kind: string(shipperKind), ID: idOf(u.IntN(4))}, cause, &v1.Request{Cause: cause}), callTimeout)
		u.wait(2 * shipmentTime)
	}}
}

// repair settles all unknown calls from one file. Only a fault or a restore excuses such a call.
func (s *shipments) repair(w *world, lanes []*nodev1.LaneInfo) {
	if !stuckFor(lanes, "UNKNOWN_EFFECT") {
		return
	}
	if strings.Contains(w.writ("sinks", "settle", carrierSink).stderr, "whose record is lost") {
		w.writ("lanes", "replay", "--destination", carrierSink, "--reason", "UNKNOWN_EFFECT", "--yes")
	}
	calls, _ := list[sinkv1.Call](w, "sinks", "settle", carrierSink) // the next repair lists them again
	var file strings.Builder
	for _, call := range calls {
		key, _, _ := strings.Cut(call.GetEventId(), "@")
		got, verdict := s.update(key, func(*shipment) {}), "happened"
		if got.booked.IsZero() {
			verdict = "not-happened"
		}
		until := cmp.Or(got.booked, got.emitted.Add(shipmentDeadline)).Add(2 * shipmentTime)
		if call.GetRestored() == 0 && !w.was(anyFault|clockWrong|rolledBack, got.emitted.Add(-recoveryTime), until) {
			w.report(violated("a planned operation makes no short call unknown", "%v: %+v", call, got))
		}
		fmt.Fprintf(&file, "{\"event_id\": %q, \"attempts\": %d, \"verdict\": %q}\n", call.GetEventId(), call.GetAttempts(), verdict)
	}
	if len(calls) > 0 {
		w.writ("sinks", "settle", carrierSink, "--skip-missing", "--file", w.writeFile("verdicts", file.String()))
	}
}
