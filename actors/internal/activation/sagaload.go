package activation

import (
	"slices"
	"time"

	"writ/actors/entity"
	"writ/actors/internal/admission"
	"writ/internal/base/entityext"
	"writ/internal/kinds/saga"
	recordv1 "writ/proto/writ/record/v1"
	sinkv1 "writ/proto/writ/sink/v1"
)

// This file tells admission.Sagas how an entity's sagas progress, and asks it before a new one begins.

func (sg *sagas) flow(command string) admission.Flow {
	return admission.Flow{Tenant: sg.a.ref.Tenant, Kind: sg.a.ref.Kind, Command: command}
}

// checkLoad returns a transient error if a handler would begin a saga that has to wait too long. A child is a part
// of its parent, and always begins.
func (sg *sagas) checkLoad(d *decision, inv invocation) error {
	part, call := entityext.Of(inv.handler), sg.a.scheduler.running
	if part.Saga == nil || inv.step != nil || call == nil || d.from.request.GetRequest().GetSaga() != "" {
		return nil
	}
	return sg.a.node.sagas.Admit(time.Now(), sg.flow(part.KeyName), call)
}

// noteStored reports a saga that is being stored. It returns how long its requests have waited in queues.
func (sg *sagas) noteStored(s *openSaga) time.Duration {
	ended := !saga.IsOpen(s.Saga)
	return sg.a.node.sagas.Stored(time.Now(), admission.SagaProgress{
		Flow: sg.flow(s.Command), SagaName: admission.SagaName{Entity: sg.a.ref.ID, ID: s.Id}, Term: sg.a.leadership.Context(),
		Began: s.timer.GetSet() == 0 && !ended, Limit: time.Duration(s.TimeLimit),
		Sends: len(s.Sent) > 0,
		Waits: slices.ContainsFunc(saga.Pending(s.Saga), func(at saga.Place) bool { return at.Call.GetState() == recordv1.SagaCall_OPEN }),
		Ended: ended, Expired: s.Failure.GetReason() == entity.SagaDeadline,
	})
}

// noteAnswer reports how long an open call and its answer have waited in queues.
func (sg *sagas) noteAnswer(s *openSaga, event *recordv1.Row, raw *sinkv1.Answer) {
	at, queued := s.OpenCall(event.GetAnswers().GetCall()), raw.GetQueued()
	if at.Call == nil || at.Undo || queued == 0 {
		return
	}
	if !at.Call.GetSink() { // for a sink, only the wait for a slot counts
		queued += s.Now - event.GetAcceptedAt()
	}
	name := admission.SagaName{Entity: sg.a.ref.ID, ID: s.Id}
	sg.a.node.sagas.Answered(time.Now(), sg.flow(s.Command), name, at.Step, at.Call.GetKind(), time.Duration(max(0, queued)))
}

// noteQueued adds the time that a saga's request has waited to its answer. An answer from a later commit than the
// request's has none, because the entity may have waited for anything meanwhile.
func noteQueued(d *decision, request *recordv1.Row, answer *sinkv1.Answer) {
	if d.from.request == request && request.GetRequest().GetSaga() != "" && answer.GetRetryAfter() == 0 {
		answer.Queued = max(1, d.now.UnixNano()-request.GetAcceptedAt())
	}
}
