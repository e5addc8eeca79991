package activation

import (
	"encoding/hex"
	"log/slog"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"

	"writ/actors/apps/saga"
	"writ/base/model"
	"writ/base/observe"
	"writ/base/record"
	recordv1 "writ/proto/writ/record/v1"
)

// This file carries the messages between a parent saga and its children.

// LogChildRepliedEarly is the message of the warning that a node logs when a requested saga replies before its end.
const LogChildRepliedEarly = "a saga has replied early, but the entity that has requested it gets only its final result"

// sagaName identifies a declared saga.
type sagaName struct{ kind, command string }

func (sg *sagas) warnOfEarlyReply(s *openSaga) {
	a := sg.a
	if _, warned := a.node.earlyReplies.LoadOrStore(sagaName{a.ref.Kind, s.Command}, true); !warned {
		a.cfg.Logger.Warn(LogChildRepliedEarly, a.attr(), slog.String("saga", s.Command))
	}
}

// parentMark returns the part of a child's id that derives from its parent's call, so that a control reads few other
// sagas. It is empty unless the event comes from a saga.
func parentMark(event *recordv1.Row, call uint32) string {
	parent := event.GetRequest().GetSaga()
	if parent == "" {
		return ""
	}
	return hex.EncodeToString(record.Cause(nil, uint64(call), event.GetSource().GetKind(), event.GetSource().GetId(), parent)[:3])
}

// mayBeSaga reports whether a call to an entity begins a saga, or whether this node cannot tell.
func (sg *sagas) mayBeSaga(call *recordv1.SagaCall) bool {
	to := sg.a.cfg.Registry.Kind(call.GetKind())
	if to == nil {
		return true
	}
	h := to.Command(call.GetMessage().GetType())
	return h == nil || h.Saga != nil
}

func controlPayload(control *recordv1.SagaControl) *recordv1.Payload {
	data, _ := proto.Marshal(control) // it has only numbers
	return &recordv1.Payload{Type: string(proto.MessageName(control)), Schema: 1, Data: data}
}

// controlEvent returns the event for a control that needs no answer.
func (sg *sagas) controlEvent(s *openSaga, c saga.Control, from origin) *recordv1.Row {
	call, control := c.To.Call, &recordv1.SagaControl{Action: c.Action, Call: c.To.Call.GetNumber()}
	event := sg.a.newRow(&recordv1.Ref{Tenant: sg.a.ref.Tenant, Kind: call.GetKind(), Id: call.GetId()}, controlPayload(control), from)
	event.Request = &recordv1.Request{Command: true, Saga: s.Id, Control: control}
	return event
}

// obey passes a parent's control to its child. The child's handlers run from its timer, so that they cannot block the lane.
func (sg *sagas) obey(d *decision, event *recordv1.Row) error {
	s, err := sg.childOf(event)
	if err != nil {
		return err
	}
	why := saga.Refuse(model.SagaNotRunning, "the child has ended, probably because an operator has abandoned it")
	if s != nil {
		why = s.Obey(keptRequest(event), sg.a.cfg.Restore().GetEpoch())
		if why == nil {
			return sg.decide(d, s, nil, d.from.parent)
		}
	}
	if event.GetRequest().GetCall() == 0 {
		return nil
	}
	return sg.a.answerRequest(d, event, declined(why))
}

// childOf returns the open saga that a control is for, or nil.
func (sg *sagas) childOf(control *recordv1.Row) (*openSaga, error) {
	ids, err := sg.openIDs("")
	// A child from before format 8 has no mark, so try the others too.
	mark := parentMark(control, control.GetRequest().GetControl().GetCall())
	if i := slices.IndexFunc(ids, func(id string) bool { return strings.HasPrefix(id[2*idPrefixBytes:], mark) }); i > 0 {
		ids[0], ids[i] = ids[i], ids[0]
	}
	for _, id := range ids {
		if s, err := sg.load(id); err != nil || (s != nil && saga.IsChild(s.Saga, control)) {
			return s, err
		}
	}
	return nil, err
}

// answerRequester answers the entity that has requested a saga, or its undos. why is nil if the saga has finished.
func (sg *sagas) answerRequester(d *decision, s *openSaga, why *recordv1.Refusal, queued time.Duration) error {
	switch {
	case s.UndoneBy != nil && s.State == recordv1.Saga_UNDONE:
		return sg.a.answerRequest(d, s.UndoneBy, sg.a.node.answerOf(nil, nil))
	case s.UndoneBy != nil:
		return sg.a.answerRequest(d, s.UndoneBy, sg.a.node.answerOf(nil, why))
	case !s.Finished && saga.HasFinished(s.Saga): // it was answered then
		return nil
	}
	sg.a.measureOutcome(d, observe.Command, s.Command, why.GetReason(), s.Steps[0].GetAt())
	request := s.RequestedBy
	if s.Earliest != 0 || s.Irreversible {
		request = withReport(request, s)
	}
	answer := sg.a.node.answerOf(s.reply, why)
	if request.GetRequest().GetSaga() != "" {
		answer.Queued = int64(queued)
	}
	return sg.a.answerRequest(d, request, answer)
}

// withReport returns a copy of a request to a saga, with what its answer must tell the parent.
func withReport(request *recordv1.Row, s *openSaga) *recordv1.Row {
	request = proto.CloneOf(request)
	request.Request.Earliest = s.Earliest
	request.Request.Irreversible = s.Irreversible && s.RequestedBy.GetRequest().GetOwnUndos()
	return request
}
