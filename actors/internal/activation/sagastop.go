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
	if from.command == nil || s.Finished || a.cfg.Stranded == nil || !a.cfg.Stranded(a.shard.Number) || !causesCalls(a.cfg.Registry, a.def) {
		return nil
	}
	return entity.Errorf(entity.NotYet, "shard %d begins no saga that may call sinks while its nodes are stopping: retry with the same key", a.shard.Number).
		With(entity.WaitsFor, waitsForRestart).Retry(time.Second)
}

// causesCalls reports whether a kind declares a sink, or may reach one that does. A saga's requests are not declared, so
// an app reaches its own kinds and those that it emits to, and a compiled kind reaches all.
func causesCalls(registry *entity.Registry, kind *entity.Definition) bool {
	senders := []*entityext.Kind{entityext.Of(kind)} // one of each program
	seen := map[string]bool{senders[0].App: true}
	for i := 0; i < len(senders); i++ {
		for def := range registry.All() {
			from, to := senders[i], entityext.Of(def)
			switch {
			case from.App != "" && from.App != to.App && !slices.Contains(from.EmitsTo, def.Name()):
			case len(to.SinkReplies) > 0:
				return true
			case !seen[to.App]:
				seen[to.App] = true
				senders = append(senders, to)
			}
		}
	}
	return false
}
