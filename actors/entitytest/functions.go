package entitytest

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"sync"
	"time"

	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"

	"writ/actors/apps/manifest"
	"writ/actors/apps/remote"
	"writ/actors/entity"
	"writ/actors/worker"
	"writ/base/commandjson"
	"writ/connectors"
	"writ/persistence"
	recordv1 "writ/proto/writ/record/v1"
)

// RunFunctions defines all declared sinks, and passes their requests to real sink functions. Give the functions a fake
// of the external system. As on a node, NotYet and errors are retried as time passes, and a request waits while it has
// neither a function nor a receiver from [Serve].
//
// After each call that succeeds, the function is called again with the same key, as if its reply had been lost. The
// test fails if the replies differ, which exposes a function that does not pass its key on. A sink with
// "unknown": "park" gets no repetitions: the world settles its unknown calls with their true outcome.
func (w *World) RunFunctions(functions ...worker.SinkFunction) {
	w.external.functions.add(functions)
	w.external.publish(w.node.Load().registry)
	w.retrySinks()
}

// withhold implements sink.Config.Withhold. A request that is held or has no receiver must get no attempt, because a
// crash would leave that in doubt.
func (o *external) withhold(row *recordv1.Row) error {
	f, lane, request := o.functions, laneOf(row), row.GetEvent().GetType()
	if !f.enabled() || o.injector.planned(refused, lane, row.GetSequence()) != nil {
		return nil
	}
	name := lane.Destination.Kind
	_, served := o.receivers.Load(name)
	f.mu.Lock()
	defer f.mu.Unlock()
	_, found := f.specs[manifest.Function{Kind: lane.Source.Kind, Sink: name, Request: request}]
	if f.held[name] == 0 && (found || served) {
		return nil
	}
	f.stalledBy[lane] = unserved
	return fmt.Errorf("the test holds the sink, or has no receiver for %s", request)
}

// retrySinks repeats the calls that wait.
func (w *World) retrySinks() {
	w.scheduler.between(func() {
		for _, lane := range w.external.functions.takeStalled() {
			w.network.forget(lane)
		}
		w.external.endPauses()
		w.node.Load().runtime.RoutesChanged()
	})
}

// endPauses gives each sink a new revision, after which its calls no longer wait for their next attempt.
func (o *external) endPauses() {
	state := proto.CloneOf(o.state.Load())
	for _, definition := range state.GetSinks() {
		definition.Revision++
	}
	o.state.Store(state)
}

// functions runs the sink functions of a world.
type functions struct {
	runLog *runLog

	mu        sync.Mutex
	specs     map[manifest.Function]manifest.SinkSpec // nil before RunFunctions
	results   map[string]connectors.Result            // by event id, for the calls that are not repeated
	held      map[string]int                          // by sink
	stalledBy map[persistence.LaneName]stall
}

// stall is the reason why the latest call of a lane has had no outcome.
type stall int

const (
	notStalled stall = iota
	unserved         // the sink is held, or has no receiver
	failing          // the function has failed, or has answered NotYet
)

// workerSettings holds the settings of the connector "worker".
type workerSettings struct {
	KeyWindow   connectors.Duration `json:"key_window"`
	Timeout     connectors.Duration `json:"timeout"`
	Receivers   string              `json:"receivers"`
	GiveUpAfter connectors.Duration `json:"give_up_after"`
}

func workerSettingsOf(raw json.RawMessage) (settings *workerSettings) {
	_ = json.Unmarshal(raw, &settings) // it stays nil for another connector
	return settings
}

func (f *functions) add(list []worker.SinkFunction) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.specs == nil {
		f.specs, f.results = map[manifest.Function]manifest.SinkSpec{}, map[string]connectors.Result{}
		f.held, f.stalledBy = map[string]int{}, map[persistence.LaneName]stall{}
	}
	for _, function := range list {
		spec := manifest.SinkFunction(function).Spec()
		f.specs[spec.ID] = spec
	}
}

func (f *functions) enabled() bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.specs != nil
}

func (f *functions) hold(sink string, by int) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.held[sink] += by
}

func (f *functions) stall(lane persistence.LaneName) stall {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.stalledBy[lane]
}

func (f *functions) takeStalled() (lanes []persistence.LaneName) {
	f.mu.Lock()
	defer f.mu.Unlock()
	for lane, why := range f.stalledBy {
		if why != notStalled {
			lanes = append(lanes, lane)
			delete(f.stalledBy, lane)
		}
	}
	return lanes
}

// send makes one attempt at a call. The receiver, which takes precedence over a function, and the settings may be nil.
func (f *functions) send(ctx context.Context, e *connectors.Event, receiver *Receiver, settings *workerSettings) connectors.Result {
	f.mu.Lock()
	spec := f.specs[manifest.Function{Kind: e.SourceKind, Sink: e.Sink, Request: e.Type}]
	result, known := f.results[e.ID]
	f.mu.Unlock()

	why, repeatable := notStalled, !spec.Simulated && settings != nil && settings.KeyWindow > 0
	switch {
	case receiver != nil:
		result = receiver.receive(e)
	case !known:
		result = attempt(ctx, spec, *e)
		switch {
		case result.Answer == nil:
			why, result.Park = failing, !repeatable && result.Outcome == connectors.Unknown
		case settings == nil: // only a function can name the reason of a refusal
			result.Answer.Headers = nil
		case repeatable && result.Outcome.Done():
			f.checkRepetition(ctx, spec, *e, result)
		}
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	f.stalledBy[laneOfCall(e)] = why
	if why == notStalled && !repeatable {
		f.results[e.ID] = result
	}
	return result
}

func (f *functions) checkRepetition(ctx context.Context, spec manifest.SinkSpec, e connectors.Event, first connectors.Result) {
	e.InDoubt, e.Attempt = true, e.Attempt+1
	if again := attempt(ctx, spec, e); again.Answer != nil && string(again.Answer.Body) != string(first.Answer.Body) {
		f.runLog.fault(fmt.Sprintf("the function of sink %s is not idempotent. It answered %s with %s, and the same call again with: %s. "+
			"Pass the call's key to the external system, and let your fake of that system recognize it",
			e.Sink, e.Type, first.Answer.Body, cmp.Or(again.Reason, string(again.Answer.Body))))
	}
}

// attempt runs a function once. It converts the reply to JSON, as a node does before a handler gets it.
func attempt(ctx context.Context, spec manifest.SinkSpec, e connectors.Event) connectors.Result {
	call := remote.FunctionCall(&e)
	deadline, _ := ctx.Deadline()
	call.Timeout = time.Until(deadline).Microseconds()
	returned, data := spec.Run(ctx, call, e.Data)
	result := remote.FunctionOutcome(&returned, data)
	if !result.Outcome.Done() || result.Answer.Cut {
		return result
	}
	reply := spec.Reply.New().Interface()
	err := proto.Unmarshal(data, reply)
	if err == nil {
		result.Answer.Headers = nil
		result.Answer.Body, err = commandjson.Marshal(protojson.MarshalOptions{UseProtoNames: true}, reply)
	}
	if err != nil {
		return connectors.Unknown.Because("the function's reply cannot be read: %v", err)
	}
	return result
}

func laneOfCall(e *connectors.Event) persistence.LaneName {
	return persistence.LaneName{
		Source:      entity.Ref{Tenant: e.Tenant, Kind: e.SourceKind, ID: e.SourceID},
		Destination: entity.Ref{Tenant: e.Tenant, Kind: e.Sink, ID: e.Key},
	}
}
