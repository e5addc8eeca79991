package entitytest

import (
	"cmp"
	"encoding/json"
	"io/fs"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"

	"writ/actors"
	"writ/actors/apps/definitions"
	"writ/actors/entity"
	"writ/base/commandjson"
	"writ/base/rpc"
	"writ/connectors"
	"writ/internal/services/source"
	nodev1 "writ/proto/writ/node/v1"
	sinkv1 "writ/proto/writ/sink/v1"
)

// Serve is like [World.Sink], for a declared sink. The function answer returns the receiver's reply, which
// may be nil, and its HTTP status. A 2xx status accepts the request, and a 4xx status declines it. If the
// sink's settings have a "declined" list, only those statuses decline. Any other status fails the test,
// because a node would retry or park the request instead of calling the handler.
func Serve[S, Q, A proto.Message](w *World, sink entity.Sink[S, Q, A], answer func(Q) (reply A, status int)) *Receiver {
	w.t.Helper()
	return w.Sink(sink.Name(), func(e connectors.Event) *sinkv1.Answer {
		var zero Q
		request := zero.ProtoReflect().New().Interface().(Q)
		if raw, ok := any(request).(*sinkv1.Request); ok {
			raw.Method, raw.Path, raw.Headers, raw.Body = e.Method, e.Path, e.Headers, e.Body
		} else if e.Type != string(proto.MessageName(zero)) || commandjson.Unmarshal(protojson.UnmarshalOptions{}, e.Body, request) != nil {
			w.t.Errorf("sink %s got a %s, not a %s: to serve several types of request, use World.Sink", sink.Name(), e.Type, proto.MessageName(zero))
			return nil
		}
		reply, status := answer(request)
		if status/100 != 2 && !w.external.declines(sink.Name(), status) {
			w.t.Errorf("sink %s does not take status %d as a decision, so a node would retry or park the request; to simulate an outage, use World.Hold", sink.Name(), status)
		}
		a := &sinkv1.Answer{Taken: status/100 == 2, Status: uint32(status)}
		if reply.ProtoReflect().IsValid() {
			a.Body, _ = commandjson.Marshal(protojson.MarshalOptions{UseProtoNames: true}, reply) // on failure the body is empty, which the test will notice
		}
		return a
	})
}

// DefineSinks defines sinks from file, which is the JSON text of a definition file. Only subscriptions,
// tenants and "discard" take effect. The connector settings are neither checked nor used: each sink gets a
// simulated receiver that accepts every event, unless [World.Sink] or [Serve] gives it another.
func (w *World) DefineSinks(file string) {
	w.t.Helper()
	texts, err := definitions.Parse([]byte(file))
	w.must(err)
	maps.Copy(w.external.sinks, texts)
	w.external.publish(w.node.Load().registry)
	state := w.external.state.Load()
	for _, name := range slices.Sorted(maps.Keys(texts)) {
		if _, err := w.node.Load().sinks.Describe(name, state.GetSinks()[name].GetJson(), state); err != nil {
			w.t.Fatalf("sink %q: %v", name, err)
		}
	}
}

// simulated holds the fields of a sink's definition that take effect in a [World]. Receiver describes the
// simulated receiver that replaces the real connector.
type simulated struct {
	Subscribe json.RawMessage  `json:"subscribe,omitempty"`
	Tenants   json.RawMessage  `json:"tenants,omitempty"`
	Discard   json.RawMessage  `json:"discard,omitempty"`
	Receiver  receiverSettings `json:"receiver"`
}

// overriding returns the definition as JSON, with a null for each other setting of a declaration. The node merges the
// two, and would otherwise add the declared connector.
func (s simulated) overriding(declaration string) []byte {
	settings := map[string]json.RawMessage{}
	_ = json.Unmarshal([]byte(declaration), &settings) // it is empty or valid
	for name := range settings {
		settings[name] = json.RawMessage("null")
	}
	own, _ := json.Marshal(s) // none of these can fail, because the values were decoded from JSON
	_ = json.Unmarshal(own, &settings)
	text, _ := json.Marshal(settings)
	return text
}

// publish merges the test's sink definitions with the settings that the kinds declare in code. It stores the
// result in o.state, from which the simulated node reads it.
func (o *external) publish(registry *entity.Registry) {
	state := proto.CloneOf(o.state.Load())
	state.Sinks = map[string]*nodev1.Definition{}
	if o.functions.enabled() {
		for name := range registry.Sinks() {
			o.sinks[name] = cmp.Or(o.sinks[name], `{"tenants": ["*"]}`)
		}
	}
	recorded := o.functions.enabled() || o.injector.isArmed() || hasSagas(registry)
	for name, text := range o.sinks {
		complete := []byte(definitions.Declarations(registry.Sinks()).Complete(name, text))
		var all struct {
			simulated
			HTTP   struct{ Declined []int }
			Worker json.RawMessage
		}
		_ = json.Unmarshal(complete, &all) // DefineSinks reports invalid definitions
		o.declined.Store(name, all.HTTP.Declined)
		all.Receiver = receiverSettings{name, recorded, all.Worker}
		kept := all.overriding(registry.Sinks()[name])
		state.Sinks[name] = o.state.Load().GetSinks()[name]
		if state.GetSinks()[name].GetJson() != string(kept) {
			state.Sinks[name] = &nodev1.Definition{Json: string(kept), Revision: state.GetSinks()[name].GetRevision() + 1}
		}
	}
	o.state.Store(state)
}

func (o *external) declines(sink string, status int) bool {
	listed, _ := o.declined.Load(sink)
	if statuses := listed.([]int); statuses != nil {
		return slices.Contains(statuses, status)
	}
	return status/100 == 4
}

// DefineSources loads the JSON text of a definition file, and fails the test if a node would refuse it. Only
// webhook sources run in a [World], and they need no secret files. Of other sources, everything is checked but the
// settings under "kafka" and "postgres".
func (w *World) DefineSources(file string) {
	w.t.Helper()
	texts, err := definitions.Parse([]byte(file))
	w.must(err)
	w.defineSources(texts)
}

func (w *World) defineSources(texts map[string]string) {
	w.t.Helper()
	w.external.sources.Version++
	_, err := definitions.Change(w.external.sources, w.sources(), &nodev1.ChangeDefinitionsRequest{Class: nodev1.Definition_SOURCE, Set: texts, Confirmed: true})
	w.must(err)
}

// Webhook signs a webhook and passes it through a source's routes, as a node does. headers are additional
// HTTP headers, each as "Name: value". A source that is declared in code needs no definition.
//
// The error is nil if the webhook is executed, was executed before, or is ignored. It is an *entity.Rejection
// if the handler rejects the command. Any other error is the one that the sender would get.
func (w *World) Webhook(name, id, body string, headers ...string) error {
	w.t.Helper()
	sources, state := w.sources(), w.external.sources
	if state.GetSources()[name] == nil {
		if sources.Declarations()[name] == "" {
			w.t.Fatalf("source %q is neither declared by a route of a command nor defined by DefineSources", name)
		}
		w.defineSources(map[string]string{name: `{"webhook": {"secret": "secret:entitytest"}}`})
	}
	header, err := source.Sign(sources.Declarations().Complete(name, state.GetSources()[name].GetJson()), anySecret, id, []byte(body), headers)
	if err != nil {
		w.t.Fatalf("source %q: %v", name, err)
	}
	answer, err := sources.Receive(w.t.Context(), name, header, []byte(body))
	if rejection := rpc.RejectionOf(answer); rejection != nil {
		return rejection
	}
	return err
}

func (w *World) sources() *source.Sources {
	limits := actors.DefaultLimits()
	return source.New(source.Config{
		Registry: w.node.Load().registry, Service: w.network.entities, Forwarder: w.network, Secrets: anySecret,
		Readers: idleReaders(),
		Meta:    func() *nodev1.MetaState { return w.external.sources }, Leads: func(entity.Ref) bool { return true },
		Window: func(_ *nodev1.Contract, def *entity.Definition) time.Duration {
			return cmp.Or(def.Window(), defaultWindow)
		},
		Limits: source.Limits{Message: min(limits.Command, limits.Event), ID: limits.Name, Rows: limits.Rows, Entries: limits.Entries},
		Logger: slog.New(logHandler{runLog: w.runLog}),
	})
}

// idleReader stands in for a topic or a table. A [World] only describes such a source, and never reads it.
type idleReader struct{ connectors.Seeker }

func idleReaders() source.Readers {
	open := func([]byte, connectors.Secrets) (connectors.Reader, error) { return idleReader{}, nil }
	return source.Readers{Kafka: open, Postgres: open, PostgresByTxid: open}
}

func (idleReader) Describe() (target string, secrets []string) { return "", nil }

const defaultWindow = 24 * time.Hour

// anySecret returns the same key for every secret name, and reports that no previous key exists.
func anySecret(name string) (string, error) {
	if strings.HasSuffix(name, ".old") {
		return "", fs.ErrNotExist
	}
	return "ZW50aXR5dGVzdC1zaWduaW5nLWtleQ==", nil
}
