package activation

import (
	"slices"
	"time"

	"writ/base/model"
)

const (
	// waitsForRestart is the error detail "waits_for" of a saga that a stopping shard refuses.
	waitsForRestart = "RESTART"
	// outlastsStop is the time limit from which a saga can wait for a stopping node's handover or restart, and still finish.
	outlastsStop = time.Minute
)

// checkStop refuses a client's new saga that might be undone at its deadline because a stop holds its calls. The reason is
// NOT_YET, because no other node could take it, and nothing is overloaded.
func (sg *sagas) checkStop(s *openSaga, from origin) error {
	a := sg.a
	if from.command == nil || s.Finished || !a.stopEndangers(time.Duration(s.TimeLimit)) || !causesCalls(a.cfg.Registry, a.def) {
		return nil
	}
	return model.Errorf(model.NotYet, "shard %d begins no saga that may call sinks and has a deadline within a minute, while its nodes are stopping: retry with the same key", a.shard.Number).
		With(model.WaitsFor, waitsForRestart).Retry(time.Second)
}

// stopEndangers reports whether a stop may hold the shard's calls for too long for a new saga with that time limit. If
// another leader can take the shard, the hold lasts only until the long calls that keep it here have ended.
func (a *activation) stopEndangers(limit time.Duration) bool {
	switch {
	case limit == 0 || limit >= outlastsStop:
		return false
	case a.cfg.HeldByStop == nil || !a.cfg.HeldByStop(a.shard.Number):
		return false
	case a.cfg.Stranded(a.shard.Number):
		return true
	}
	_, long := a.shard.SinkCalls()
	return long
}

// causesCalls reports whether a kind declares a sink, or may reach one that does. A saga's requests are not declared, so
// an app reaches its own kinds and those that it emits to, and a compiled kind reaches all.
func causesCalls(registry *model.Registry, kind *model.Definition) bool {
	senders := []*model.Definition{kind} // one of each program
	seen := map[string]bool{senders[0].App: true}
	for i := 0; i < len(senders); i++ {
		for def := range registry.All() {
			from := senders[i]
			switch {
			case from.App != "" && from.App != def.App && !slices.Contains(from.EmitsTo, def.Name()) && !slices.Contains(from.EmitsTo, "*"):
			case len(def.SinkReplies) > 0:
				return true
			case !seen[def.App]:
				seen[def.App] = true
				senders = append(senders, def)
			}
		}
	}
	return false
}
