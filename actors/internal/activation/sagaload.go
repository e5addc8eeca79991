package activation

import (
	"slices"
	"time"

	"writ/actors/apps/saga"
	"writ/actors/internal/admission"
	"writ/base/model"
	recordv1 "writ/proto/writ/record/v1"
	sinkv1 "writ/proto/writ/sink/v1"
)

// This file tells admission.Sagas how an entity's sagas progress, and asks it before a new one is committed.

func (sg *sagas) nameOf(s *openSaga) admission.SagaName {
	ref := sg.a.ref
	return admission.SagaName{Tenant: ref.Tenant, Kind: ref.Kind, Command: s.Command, Entity: ref.ID, ID: s.Id}
}

// appendDestination adds the destination of a call to a list, unless the call is a query, which waits in no queue.
func appendDestination(list []admission.Destination, call *recordv1.SagaCall) []admission.Destination {
	switch {
	case call.GetQuery():
		return list
	case call.GetSink():
		return append(list, admission.Destination{Kind: call.GetKind()})
	}
	return append(list, admission.Destination{Kind: call.GetKind(), ID: call.GetId()})
}

func firstDestinations(s *openSaga) (list []admission.Destination) {
	for _, r := range s.Steps[0].GetRequests() {
		list = appendDestination(list, r.GetCall())
	}
	return list
}

// checkLoad returns a transient error if a saga that has run its first step would have to wait too long. A child is a
// part of its parent, and always begins.
func (sg *sagas) checkLoad(s *openSaga) error {
	call := sg.a.scheduler.running
	if call == nil || s.RequestedBy.GetRequest().GetSaga() != "" {
		return nil
	}
	return sg.a.node.sagas.Admit(time.Now(), admission.NewSaga{Flow: sg.nameOf(s).Flow, Limit: time.Duration(s.TimeLimit), First: firstDestinations(s)}, call)
}

// noteStored reports a saga that is being stored. It returns how long its requests have waited in queues.
func (sg *sagas) noteStored(d *decision, s *openSaga) time.Duration {
	if command := d.from.command; command != nil && command.dryRun {
		return 0
	}
	p := admission.SagaProgress{SagaName: sg.nameOf(s), Term: sg.a.leadership.Context(), Phase: phaseOf(s), Limit: time.Duration(s.TimeLimit)}
	p.Waits = slices.ContainsFunc(saga.Pending(s.Saga), func(at saga.Place) bool {
		return at.Call.GetState() == recordv1.SagaCall_OPEN || at.Call.GetState() == recordv1.SagaCall_POSTPONED
	})
	for _, at := range s.Sent {
		if at.Call.GetPostponed() == 0 {
			p.Sent = appendDestination(p.Sent, at.Call)
		}
	}
	if len(p.Sent) > 0 {
		p.First = firstDestinations(s)
		p.IsFirst = len(s.Steps) == 1
	}
	return sg.a.node.sagas.Stored(time.Now(), p)
}

func phaseOf(s *openSaga) admission.SagaPhase {
	switch {
	case s.Finished || s.Irreversible:
		return admission.Safe
	case s.State == recordv1.Saga_RUNNING:
		return admission.Exposed
	}
	return admission.Failed
}

// noteAnswer reports how long an open call and its answer have waited in queues.
func (sg *sagas) noteAnswer(s *openSaga, event *recordv1.Row, raw *sinkv1.Answer) {
	at := s.OpenCall(event.GetAnswers().GetCall())
	if at.Call == nil || at.Undo {
		return
	}
	answer := admission.SagaAnswer{SagaName: sg.nameOf(s), From: at.Call.GetKind(), Queued: time.Duration(raw.GetQueued())}
	if answer.Queued != 0 && !at.Call.GetSink() { // for a sink, only the wait for a slot counts
		answer.Queued = max(1, answer.Queued+time.Duration(s.Now-event.GetAcceptedAt()))
	}
	switch unserved := raw.GetExpired() || raw.GetWithdrawn() || raw.GetReason() == model.SagaDeadline; {
	case !unserved:
	case raw.GetExpired() && at.Call.GetDeadline() != s.Deadline: // its own timeout has passed
		return
	case raw.GetWithdrawn() && s.Failure.GetReason() != model.SagaDeadline:
		return
	default:
		answer.Expired = true
	}
	answer.Limit = time.Duration(s.TimeLimit)
	answer.Restarted = s.Deadline-s.TimeLimit != s.Steps[0].GetAt()
	sg.a.node.sagas.Answered(time.Now(), answer)
}

// noteQueued adds the time that a saga's request has waited to its answer. An answer from a later commit than the
// request's has none, because the entity may have waited for anything meanwhile.
func noteQueued(d *decision, request *recordv1.Row, answer *sinkv1.Answer) {
	if d.from.request == request && request.GetRequest().GetSaga() != "" && answer.GetRetryAfter() == 0 {
		answer.Queued = max(1, d.now.UnixNano()-request.GetAcceptedAt())
	}
}
