package entitytest

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"writ/actors/apps/manifest"
	"writ/base/format"
	"writ/connectors"
	nodev1 "writ/proto/writ/node/v1"
	sinkv1 "writ/proto/writ/sink/v1"
)

// Receiver simulates the external system behind a sink. It deduplicates by
// event id: an event that is redelivered after a crash gets its original
// response.
type Receiver struct {
	answer func(connectors.Event) *sinkv1.Answer

	mu       sync.Mutex
	received []connectors.Event
	results  map[string]connectors.Result
}

func newReceiver(answer func(connectors.Event) *sinkv1.Answer) *Receiver {
	return &Receiver{answer: answer, results: map[string]connectors.Result{}}
}

// Sink defines a sink and returns its simulated receiver. Call it before a handler emits to that sink. The
// function "answer" is called once for each event, on a goroutine other than the test's. Only the fields
// Taken, Status, Headers and Body of its result are used. If the function is nil or returns nil, the event is
// accepted with status 200. To simulate an unavailable receiver, use [World.Hold].
func (w *World) Sink(name string, answer func(connectors.Event) *sinkv1.Answer) *Receiver {
	w.t.Helper()
	r, registry := newReceiver(answer), w.node.Load().registry
	if _, served := w.external.receivers.LoadOrStore(name, r); served || registry.Kind(name) != nil {
		w.t.Fatalf("sink %q: a kind or a sink has this name already", name)
	}
	w.external.sinks[name] = cmp.Or(w.external.sinks[name], `{"tenants": ["*"]}`)
	w.external.publish(registry)
	if w.external.functions.enabled() {
		w.retrySinks()
	}
	return r
}

// Received returns the events that have arrived, each once, in the form that a connector gets. [Emitted]
// returns them as protobuf messages.
func (r *Receiver) Received() []connectors.Event {
	r.mu.Lock()
	defer r.mu.Unlock()
	return slices.Clone(r.received)
}

func (r *Receiver) receive(e *connectors.Event) connectors.Result {
	r.mu.Lock()
	result, known := r.results[e.ID]
	r.mu.Unlock()
	if known {
		again := *result.Answer
		again.Replayed, result.Answer = true, &again
		return result
	}
	a := &sinkv1.Answer{Taken: true, Status: http.StatusOK}
	if r.answer != nil {
		if own := r.answer(*e); own != nil {
			a = own
		}
	}
	result.Outcome = connectors.Taken
	if !a.GetTaken() {
		result = connectors.Refused.Because("the receiver has refused with status %d", a.GetStatus())
	}
	result.Answer = &connectors.Answer{Status: int(a.GetStatus()), Headers: a.GetHeaders(), Body: a.GetBody()}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.received, r.results[e.ID] = append(r.received, *e), result
	return result
}

// external holds the sinks and sources of a world, which survive crashes and deploys.
type external struct {
	state     atomic.Pointer[nodev1.MetaState]
	receivers sync.Map // the *Receiver of each sink
	declined  sync.Map // the statuses that each sink lists as "declined"
	functions *functions
	injector  *injector

	// Only the test's goroutine uses these fields.
	sinks   map[string]string // the JSON definitions that the test has given, by sink name
	sources *nodev1.MetaState
}

func newExternal(log *runLog, in *injector) *external {
	o := &external{functions: &functions{runLog: log}, injector: in, sinks: map[string]string{}, sources: &nodev1.MetaState{ActiveFormat: format.Max}}
	o.state.Store(&nodev1.MetaState{ClusterId: nodeName})
	return o
}

func (o *external) open(settings []byte, _ connectors.Secrets) (connectors.Connector, error) {
	c := connector{external: o}
	err := json.Unmarshal(settings, &c.receiverSettings)
	return c, err
}

// receiverSettings configures the connector of a simulated receiver.
type receiverSettings struct {
	Sink string
	// Recorded makes the sink record each attempt before it sends it, as for a receiver that takes idempotency keys.
	Recorded bool
	Worker   json.RawMessage
}

type connector struct {
	receiverSettings
	external *external
}

func (c connector) Promise() connectors.Promise {
	if !c.Recorded {
		return connectors.Promise{}
	}
	s := cmp.Or(workerSettingsOf(c.Worker), &workerSettings{})
	return connectors.Promise{
		OpenMark: true, SendsKey: true, KeyWindow: s.KeyWindow.Or(never), Timeout: s.Timeout.Or(connectors.DefaultTimeout),
		ReceiverByID: s.Receivers == manifest.ReceiverByID, GiveUpAfter: time.Duration(s.GiveUpAfter),
	}
}

func (connector) Check(context.Context) error { return nil }
func (connector) Close()                      {}

func (c connector) Send(ctx context.Context, events []connectors.Event) (results []connectors.Result) {
	// Turn a panic in the test's answer function into a permanent failure, because the sink would otherwise
	// retry forever.
	defer func() {
		if p := recover(); p != nil {
			results = []connectors.Result{connectors.Unfit(fmt.Errorf("the test's answer panicked: %v", p))}
		}
	}()
	served, _ := c.external.receivers.Load(c.Sink)
	r, _ := served.(*Receiver)
	return connectors.OneByOne(ctx, events, func(e *connectors.Event) connectors.Result {
		return c.external.injector.call(e, func() connectors.Result {
			if c.external.functions.enabled() {
				return c.external.functions.send(ctx, e, r, workerSettingsOf(c.Worker))
			}
			return cmp.Or(r, newReceiver(nil)).receive(e)
		})
	})
}
