package saga

import (
	"iter"
	"strconv"

	"writ/base/model"
	"writ/base/record"
	recordv1 "writ/proto/writ/record/v1"
)

// CauseOf returns the cause of a call of an entity's saga. Receivers remember the keys that derive from it, so the input
// of that hash must never change. It includes an operator's retries, because a receiver would replay its refusal.
func CauseOf(ref model.Ref, s *recordv1.Saga, at Place) []byte {
	call := at.Call
	if call.GetKey() != "" {
		return record.Cause(nil, 0, "key", ref.Tenant, call.GetKind(), call.GetId(), call.GetKey())
	}
	return record.Cause(s.GetCause(), uint64(call.GetRetries()), "call", ref.Tenant, ref.Kind, ref.ID,
		s.GetSteps()[at.Step].GetName(), strconv.Itoa(Run(s, at.Step)), strconv.Itoa(at.Position), strconv.FormatBool(at.Undo))
}

// SinkCalls yields the requests and undos of a saga that go to sinks, oldest first.
func SinkCalls(s *recordv1.Saga) iter.Seq[Place] {
	return func(yield func(Place) bool) {
		for at, r := range requests(s) {
			undo := Place{at.Step, at.Position, true, r.GetUndo()}
			if at.Call.GetSink() && !yield(at) || undo.Call.GetSink() && !yield(undo) {
				return
			}
		}
	}
}

// HasExternalID reports whether a saga has a call that its receiver knows by the id, or that has it as its own key.
func HasExternalID(s *recordv1.Saga, id string) bool {
	for at := range SinkCalls(s) {
		if at.Call.GetExternalId() == id || at.Call.GetKey() == id {
			return true
		}
	}
	return false
}
