package entitytest

import (
	"context"
	"fmt"
	"net/http"
	"slices"
	"sync"
	"sync/atomic"

	"google.golang.org/protobuf/proto"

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

// Sink defines a sink, which must exist before a handler emits to it. answer is
// called once for each event, on a goroutine other than the test's. Only Taken,
// Status, Headers and Body of its result are used. If answer or its result is
// nil, the event is accepted with status 200. To simulate an unavailable
// receiver, use [World.Hold].
func (w *World) Sink(name string, answer func(connectors.Event) *sinkv1.Answer) *Receiver {
	w.t.Helper()
	state := proto.CloneOf(w.outside.state.Load())
	if state.GetSinks()[name] != nil || w.node.Load().registry.Kind(name) != nil {
		w.t.Fatalf("sink %q: a kind or a sink has this name already", name)
	}
	r := &Receiver{answer: answer, results: map[string]connectors.Result{}}
	number := fmt.Sprint(len(state.GetSinks()))
	w.outside.receivers.Store(number, r)
	proto.Merge(state, &nodev1.MetaState{Sinks: map[string]*nodev1.Definition{
		name: {Revision: 1, Json: `{"tenants": ["*"], "receiver": ` + number + `}`},
	}})
	w.outside.state.Store(state)
	return r
}

// Received are the events that have arrived, each once, as a connector gets them. [Emitted]
// has them as messages.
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
	if result.Outcome = connectors.Taken; !a.GetTaken() {
		result = connectors.Refused.Because("the receiver has refused with status %d", a.GetStatus())
	}
	result.Answer = &connectors.Answer{Status: int(a.GetStatus()), Headers: a.GetHeaders(), Body: a.GetBody()}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.received, r.results[e.ID] = append(r.received, *e), result
	return result
}

// outside is the sinks of a world, which outlive its nodes.
type outside struct {
	state     atomic.Pointer[nodev1.MetaState]
	receivers sync.Map // by their settings
}

func newOutside() *outside {
	o := &outside{}
	o.state.Store(&nodev1.MetaState{ClusterId: nodeName})
	return o
}

func (o *outside) open(settings []byte, _ connectors.Secrets) (connectors.Connector, error) {
	r, _ := o.receivers.Load(string(settings))
	return connector{r.(*Receiver)}, nil
}

type connector struct {
	receiver *Receiver
}

func (connector) Promise() connectors.Promise { return connectors.Promise{} }
func (connector) Check(context.Context) error { return nil }
func (connector) Close()                      {}

func (c connector) Send(ctx context.Context, events []connectors.Event) (results []connectors.Result) {
	defer func() { // a sink would try again for ever
		if p := recover(); p != nil {
			results = []connectors.Result{connectors.Unfit(fmt.Errorf("the test's answer panicked: %v", p))}
		}
	}()
	return connectors.OneByOne(ctx, events, c.receiver.receive)
}
