package combined

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"time"

	"writ/actors/entity"
	"writ/actors/worker"
	nodev1 "writ/proto/writ/node/v1"
	sinkv1 "writ/proto/writ/sink/v1"
	v1 "writ/test/proto/writ/combined/v1"
)

const scanKind entity.Name[*v1.Desk] = "scan"

const (
	scannerSink = "scanner"
	// scannerConcurrency leaves no remainder on one, three or four nodes, so that one more function exceeds it.
	scannerConcurrency = 12
	scannerTimeout     = 3 * time.Second
)

// scans calls a function whose vendor has outages. A function that begins during one hangs until its worker is killed.
// Each scan has its own entity, whose id is its cause.
type scans struct {
	defaults
	w    *world
	sent []*request

	mu     sync.Mutex
	outage *outage // nil while the vendor works
}

type outage struct {
	hung   int
	killed chan struct{}
}

func (*scans) kinds(release) []entity.Definer { return nil }

// addTo adds the kind and its function to an app.
func (s *scans) addTo(app *worker.App) {
	k := scanKind.Kind(entity.Window(deskWindow))
	scanner := entity.NewSink[*v1.Do, *v1.Mark](scanKind, scannerSink, fmt.Sprintf(`{"worker": {"key_window": "24h", "timeout": %q}}`, scannerTimeout))
	entity.Handle(k, func(c *entity.Context, d *v1.Desk, cmd *v1.Do) (*v1.Mark, error) {
		tally(&d.Requested, c.ID(), 1)
		scanner.Emit(c, c.ID(), cmd)
		return &v1.Mark{}, nil
	})
	scanner.OnAnswer(k, func(c *entity.Context, d *v1.Desk, _ entity.Answer[*v1.Do, *v1.Mark]) error {
		tally(&d.Approved, c.ID(), 1)
		return nil
	})
	app.Kinds = append(app.Kinds, k)
	app.Functions = append(app.Functions, worker.Function(scanner, s.scan))
}

func (*scans) setUp(w *world) {
	w.insist("sinks", "set", "-f", w.writeFile("scanner.json", fmt.Sprintf(`{%q: {"tenants": ["*"], "concurrency": %d}}`, scannerSink, scannerConcurrency)))
}

// scan is the sink's function. It ignores its timeout, and that it is unwanted.
func (s *scans) scan(context.Context, worker.SinkCall, *v1.Do) (*v1.Mark, error) {
	s.mu.Lock()
	o := s.outage
	if o == nil {
		s.mu.Unlock()
		return &v1.Mark{}, nil
	}
	o.hung++
	if o.hung > scannerConcurrency {
		s.w.report(violated("hung functions count toward a sink's concurrency", "%d functions run, and it is %d", o.hung, scannerConcurrency))
	}
	s.mu.Unlock()
	<-o.killed
	return nil, errors.New("its process has ended")
}

// setOutage begins or ends an outage, and returns the number of functions that have hung in the previous one.
func (s *scans) setOutage(o *outage) (hung int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.outage != nil {
		hung = s.outage.hung
	}
	s.outage = o
	return hung
}

// hangFunctions fills the scanner's slots with functions that hang, and restarts each node while further calls wait. It
// then kills the workers, as the list of problems advises.
func hangFunctions(w *world, r *rand.Rand) {
	s, o := w.application.scans, &outage{killed: make(chan struct{})}
	w.endFaults() // a node knows nothing of the functions in a worker that it cannot reach
	w.awaitReady(w.nodes...)
	s.setOutage(o)
	for range 3 * scannerConcurrency {
		cause := w.newCause("scan")
		q := newRequest(entity.Ref{Tenant: tenants()[0], Kind: string(scanKind), ID: cause}, cause, &v1.Do{Cause: cause})
		s.sent = append(s.sent, q)
		w.operations.Go(func() { w.submit(q, stopTime) })
	}
	w.pass(between(r, time.Second, 4*scannerTimeout))
	for _, i := range r.Perm(len(w.nodes)) {
		if m := w.nodes[i]; len(w.nodes) > 1 && r.IntN(2) == 0 {
			w.restart(m)
		} else {
			w.takeDown(r, between(r, 0, 5*time.Second), m)
		}
		w.pass(between(r, 10*time.Second, 30*time.Second))
	}
	killWorkers(w, r)
	hung := s.setOutage(nil)
	close(o.killed)
	w.describe("%d functions have hung", hung)
	if hung == scannerConcurrency {
		w.count(concurrencyUsedUp)
	}
}

// repair replays what the app's removal has parked, and settles unknown calls as failed, because they are harmless.
func (*scans) repair(w *world, lanes []*nodev1.LaneInfo) {
	w.replayAfterRemoval(lanes, scannerSink, string(scanKind))
	if stuckFor(lanes, "settle "+scannerSink) {
		calls, _ := list[sinkv1.Call](w, "sinks", "settle", scannerSink) // the next repair lists them again
		for _, call := range calls {
			w.writ("sinks", "settle", scannerSink, call.GetEventId(), "--failed")
		}
	}
}

func (s *scans) check(w *world) error {
	for _, q := range s.sent {
		desk, _, err := get(w, scanKind, q.Tenant, q.ID)
		if err != nil {
			return err
		}
		begun, answered := desk.GetRequested()[q.cause], desk.GetApproved()[q.cause]
		w.checkEffects(q, begun)
		if answered != begun && !w.was(rolledBack, q.issuedAt, time.Now()) { // an operator may have lost its call, or its answer
			w.report(violated("a call whose function has hung gets exactly one answer", "%v has %d", q, answered))
		}
	}
	return nil
}
