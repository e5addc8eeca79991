package actors_test

import (
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"writ/actors"
	"writ/actors/apps/definitions"
	"writ/actors/entity"
	"writ/actors/sink"
	"writ/base/format"
	"writ/base/record"
	"writ/connectors"
	"writ/connectors/httpcall"
	"writ/connectors/webhook"
	nodev1 "writ/proto/writ/node/v1"
	recordv1 "writ/proto/writ/record/v1"
	sinkv1 "writ/proto/writ/sink/v1"
)

// Definitions of the sink "out". URL stands for the receiver's.
const (
	keyedSink   = `{"http": {"url": "URL", "key_window": "24h", "timeout": "2m"}}`
	keylessSink = `{"http": {"url": "URL", "unknown": "park", "timeout": "2m"}}`
	hookSink    = `{"webhook": {"url": "URL", "timeout": "2m"}}`
)

// The kind of asker handles answers, and that of teller does not.
var asker, teller, outlet = ref("asker", "1"), ref("teller", "1"), ref("out", "1")

// sinkWorld is a world of one shard with the sink "out", and the HTTP server that it calls.
type sinkWorld struct {
	*world
	sinks *sink.Set
	url   string
	meta  atomic.Pointer[nodev1.MetaState]
	ahead atomic.Int64 // of the sinks' clock

	mu      sync.Mutex
	keys    []string // of all requests
	bodies  map[string]string
	answers map[int64]*sinkv1.Answer // by the asker's count of them
}

// receiver answers the nth request, counted from 1, with a status. 0 breaks the connection.
type receiver func(n int, reply http.ResponseWriter, r *http.Request) int

func newSinkWorld(t *testing.T, definition string, receive receiver, change ...func(*actors.Config)) *sinkWorld {
	t.Helper()
	w := &sinkWorld{bodies: map[string]string{}, answers: map[int64]*sinkv1.Answer{}}
	server := httptest.NewUnstartedServer(http.HandlerFunc(func(reply http.ResponseWriter, r *http.Request) {
		if r.Method == http.MethodGet { // another test's client, which polls a port that its own server has released
			http.NotFound(reply, r)
			return
		}
		status := receive(w.note(reply, r), reply, r)
		if status == 0 {
			panic(http.ErrAbortHandler)
		}
		reply.WriteHeader(status)
		_, _ = io.WriteString(reply, strings.Repeat("receipt ", 200))
	}))
	t.Cleanup(func() {
		w.sinks.Close()
		server.Close()
	})
	asks := emitter("asker")
	entity.On(asks, func(_ *entity.Context, s *num, a *sinkv1.Answer) error {
		w.mu.Lock()
		defer w.mu.Unlock()
		w.answers[s.GetValue()/1000] = a
		s.Value += 1000
		return nil
	})
	delays := kind("delayer", hooks{command: func(c *entity.Context, _ *num, _ string) error {
		c.SetTimer("soon", entity.Timer{At: c.Time(), To: entity.To("teller", "2"), Event: &num{Value: 1}})
		return nil
	}})
	w.meta.Store(&nodev1.MetaState{ClusterId: "test", ActiveFormat: format.Max})
	w.world = newWorld(t, worldConfig{kinds: []entity.Definer{asks, emitter("teller"), delays, payerKind()}, change: func(c *actors.Config) {
		c.SendTimeout = time.Hour
		for _, do := range change {
			do(c)
		}
		w.sinks = sink.NewSet(sink.Config{
			Node: "n1", Registry: c.Registry, Secrets: definitions.Secrets(""), State: w.meta.Load,
			Connectors: map[string]connectors.Open{"http": httpcall.Open, "webhook": webhook.Open},
			Clock:      func() time.Time { return time.Now().Add(time.Duration(w.ahead.Load())) },
			Count:      func(_ string, o connectors.Outcome, _ bool) { w.metrics.Add("calls", o.String(), 1) },
		})
		c.Sinks = w.sinks
	}})
	server.Start()
	w.url = server.URL
	w.define(definition)
	return w
}

// note remembers a request by its key, as a payment processor does.
func (w *sinkWorld) note(reply http.ResponseWriter, r *http.Request) int {
	body, _ := io.ReadAll(r.Body)
	key := r.Header.Get("Idempotency-Key") + r.Header.Get("Webhook-Id")
	defer w.metrics.poke()
	w.mu.Lock()
	defer w.mu.Unlock()
	if before, known := w.bodies[key]; known {
		reply.Header().Set("Idempotent-Replayed", "true")
		if before != string(body) {
			w.t.Errorf("key %s came with %q, then with %q", key, before, body)
		}
	}
	w.bodies[key], w.keys = string(body), append(w.keys, key)
	return len(w.keys)
}

func (w *sinkWorld) requests() []string {
	w.mu.Lock()
	defer w.mu.Unlock()
	return slices.Clone(w.keys)
}

func (w *sinkWorld) awaitRequests(n int) {
	w.t.Helper()
	w.metrics.until(w.t, func() bool { return len(w.requests()) >= n })
}

// wantRequests counts events by changes of the key, so it also finds them out of order.
func (w *sinkWorld) wantRequests(requests, events int) {
	w.t.Helper()
	if keys := w.requests(); len(keys) != requests || len(slices.Compact(keys)) != events {
		w.t.Fatalf("want %d requests for %d events, got %v", requests, events, w.requests())
	}
}

func (w *sinkWorld) define(text string) {
	w.t.Helper()
	if !strings.Contains(text, "tenants") {
		text = `{"tenants": ["t"],` + text[1:]
	}
	w.change(&nodev1.ChangeDefinitionsRequest{Set: map[string]string{"out": strings.ReplaceAll(text, "URL", w.url)}})
}

func (w *sinkWorld) change(req *nodev1.ChangeDefinitionsRequest) {
	w.t.Helper()
	next := proto.CloneOf(w.meta.Load())
	req.Class, req.Confirmed = nodev1.Definition_SINK, true
	if _, err := definitions.Change(next, w.sinks, req); err != nil {
		w.t.Fatal(err)
	}
	next.Version++
	w.meta.Store(next)
}

// emit has an entity emit n events to the outlet, by one command.
func (w *sinkWorld) emit(from entity.Ref, n int) {
	w.t.Helper()
	w.must(from, fmt.Sprint(w.lane(from, outlet).GetNumbered()), &text{Value: strings.Repeat("out/1 ", n)})
}

func (w *sinkWorld) ledger() *sinkv1.Ledger {
	w.t.Helper()
	rec, err := w.stores[0].Entity(outlet)
	noError(w.t, err)
	l, err := sink.LedgerOf(rec)
	noError(w.t, err)
	return l
}

// wantParked waits until a lane to the outlet stands still or is empty.
func (w *sinkWorld) wantParked(from entity.Ref, reason string) {
	w.t.Helper()
	w.metrics.until(w.t, func() bool {
		l := w.lane(from, outlet)
		return l.GetStatus() == recordv1.Lane_PARKED || l.GetConfirmed() == l.GetNumbered()
	})
	if l := w.lane(from, outlet); l.GetStatus() != recordv1.Lane_PARKED || !strings.Contains(l.GetReason(), reason) {
		w.t.Fatalf("the lane is {%v}, want it parked with %q", l, reason)
	}
	// Formats before 7 store only the text, which must say the same as the code.
	coded := w.lane(from, outlet)
	text := &recordv1.Lane{Status: coded.GetStatus(), Reason: coded.GetReason()}
	if coded.GetParkCode() == recordv1.Park_CODE_UNSPECIFIED || record.ParkedAsUnknown(coded) != record.ParkedAsUnknown(text) ||
		record.AwaitsDefinition(outlet.Kind, coded) != record.AwaitsDefinition(outlet.Kind, text) {
		w.t.Fatalf("the code of the lane {%v} does not fit its reason", coded)
	}
}

func (w *sinkWorld) awaitTrouble(from entity.Ref, reason string) {
	w.t.Helper()
	// Nothing is counted when a lane notes its trouble, so there is no event to wait on.
	for over := time.After(2 * time.Minute); !strings.Contains(w.rt.LaneTrouble(0, from, outlet), reason); {
		select {
		case <-time.After(5 * time.Millisecond):
		case <-over:
			w.t.Fatalf("the lane waits for %q, want %q", w.rt.LaneTrouble(0, from, outlet), reason)
		}
	}
}

func (w *sinkWorld) operate(from entity.Ref, u *recordv1.LaneUpdate) {
	w.t.Helper()
	u.Source, u.Destination = &recordv1.Ref{Tenant: "t", Kind: from.Kind, Id: from.ID}, &recordv1.Ref{Tenant: "t", Kind: "out", Id: "1"}
	noError(w.t, w.rt.UpdateLane(w.t.Context(), 0, u))
}

func (w *sinkWorld) replay(from entity.Ref) {
	w.t.Helper()
	w.operate(from, &recordv1.LaneUpdate{Change: &recordv1.LaneUpdate_Resume{Resume: true}})
}

// settle gives a verdict on the first request.
func (w *sinkWorld) settle(attempts uint32, verdict sinkv1.Call_State) error {
	_, err := w.rt.SettleCall(w.t.Context(), 0, &nodev1.SettleCallRequest{
		Entity: &recordv1.Ref{Tenant: "t", Kind: "out", Id: "1"}, EventId: w.requests()[0], Attempts: attempts, Verdict: verdict,
	})
	return err
}

// answered waits until the asker's n events are done, and wants one answer for each.
func (w *sinkWorld) answered(n uint64) (first *sinkv1.Answer) {
	w.t.Helper()
	w.drained(asker, outlet, n)
	if got := w.lane(outlet, asker).GetNumbered(); got != n {
		w.t.Fatalf("%d answers to %d events", got, n)
	}
	w.drained(outlet, asker, n)
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.answers[0]
}

// statuses answers the first requests so, and all later ones with 200. A request whose
// status is hangs is never answered.
func statuses(first ...int) receiver {
	return func(n int, _ http.ResponseWriter, r *http.Request) int {
		if n > len(first) {
			return http.StatusOK
		}
		if first[n-1] == hangs {
			<-r.Context().Done()
			return 0
		}
		return first[n-1]
	}
}

const hangs = -1
