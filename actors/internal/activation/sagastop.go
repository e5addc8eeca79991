package activation

import (
	"slices"
	"time"

	"writ/actors/entity"
	"writ/internal/base/entityext"
)

// waitsForRestart is the error detail "waits_for" of a saga that a stopping shard refuses.
const waitsForRestart = "RESTART"

// checkStop refuses a client's new saga whose calls could not start before its shard stops, so that it might be undone at
// its deadline. The reason is NOT_YET, because no other node could take it, and nothing is overloaded.
func (sg *sagas) checkStop(s *openSaga, from origin) error {
	a := sg.a
	if from.command == nil || s.Finished || a.cfg.Stranded == nil || !a.cfg.Stranded(a.shard.Number) || !causesCalls(a.cfg.Registry, a.ref.Kind) {
		return nil
	}
	return entity.Errorf(entity.NotYet, "shard %d begins no saga with calls to sinks while its nodes are stopping: retry with the same key", a.shard.Number).
		With(entity.WaitsFor, waitsForRestart).Retry(time.Second)
}

// causesCalls reports whether a kind declares a sink, or can reach one that does through its requests.
func causesCalls(registry *entity.Registry, kind string) bool {
	reached := []string{kind}
	for i := 0; i < len(reached); i++ {
		def := registry.Kind(reached[i])
		if def == nil {
			continue
		}
		if len(entityext.Of(def).SinkReplies) > 0 {
			return true
		}
		for _, request := range entityext.Of(def).Requests {
			if !slices.Contains(reached, request.GetKind()) {
				reached = append(reached, request.GetKind())
			}
		}
	}
	return false
}
