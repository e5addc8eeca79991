package manifest

import (
	"encoding/json"
	"fmt"

	"writ/base/model"
	appv1 "writ/proto/writ/app/v1"
)

// WorkerConnector is the name of the connector that calls sink functions.
const WorkerConnector = "worker"

// ReceiverByID is the value of that connector's setting "receivers" for a sink with one receiver for each id.
const ReceiverByID = "by_id"

// NeedsManyReceivers reports whether a declaration uses what only nodes that know such sinks can read.
func NeedsManyReceivers(s *appv1.Sink) bool {
	var settings struct{ Worker map[string]json.RawMessage }
	_ = json.Unmarshal([]byte(s.GetSettings()), &settings) // the sink reports faulty settings
	return s.GetHandlesUnknown() || settings.Worker["receivers"] != nil || settings.Worker["give_up_after"] != nil
}

// Function identifies a sink function, which handles the requests of one type from one kind to one sink.
type Function struct{ Kind, Sink, Request string }

func callsFunctions(sinkSettings string) bool {
	var settings map[string]json.RawMessage
	return json.Unmarshal([]byte(sinkSettings), &settings) == nil && settings[WorkerConnector] != nil
}

// CheckFunctionCaller returns an error if a compiled kind declares a sink with the connector "worker".
func CheckFunctionCaller(registry *model.Registry, sink string) error {
	kinds := registry.Load()
	if kind := kinds.CompiledCallers[sink]; kind != "" && callsFunctions(kinds.Sinks[sink]) {
		return CompiledHasNoFunctions(kind)
	}
	return nil
}

// CompiledHasNoFunctions returns the error for a compiled kind that calls a sink function.
func CompiledHasNoFunctions(kind string) error {
	return fmt.Errorf(`kind %s is compiled into the nodes, and only kinds in workers have sink functions: `+
		`move it from cli.Main to worker.Main, or give the sink another connector, such as "http"`, kind)
}

// functionsOf returns the sink functions that the workers of a manifest must have. Only one of a sink's
// declarations needs to have its settings.
func functionsOf(m *appv1.Manifest) (functions []Function) {
	inWorker := map[string]bool{}
	for _, kind := range m.GetKinds() {
		for _, s := range kind.GetSinks() {
			if callsFunctions(s.GetSettings()) {
				inWorker[s.GetName()] = true
			}
		}
	}
	for _, kind := range m.GetKinds() {
		for _, s := range kind.GetSinks() {
			if inWorker[s.GetName()] {
				functions = append(functions, Function{kind.GetName(), s.GetName(), s.GetRequest()})
			}
		}
	}
	return functions
}
