package activation

import (
	"cmp"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	"writ/actors/apps/saga"
	"writ/actors/internal/admission"
	"writ/base/metastate"
	"writ/base/model"
	appv1 "writ/proto/writ/app/v1"
	nodev1 "writ/proto/writ/node/v1"
	recordv1 "writ/proto/writ/record/v1"
	sinkv1 "writ/proto/writ/sink/v1"
)

// This file holds the changes that reach a saga from outside: from the entity's other handlers, and from operators.

// Admit implements model.SagaGuard. It applies the signals to copies of their sagas, which sagas.plan stores.
func (sg *sagas) Admit(signals []model.Signal, deletes, command bool) (err error) {
	sg.signalled = nil
	if deletes {
		if err = sg.checkNoneOpen(); model.ReasonOf(err) == model.Invalid {
			return sagaRejection(model.SagaOpen, "the entity cannot be deleted while it has an open saga")
		}
	}
	for i := 0; i < len(signals) && err == nil; i++ {
		err = sg.signal(signals[i], command)
	}
	if e, ok := errors.AsType[*model.Error](err); ok && e.Reason == model.TooLarge {
		return sagaRejection(string(e.Reason), e.Message)
	}
	return transient(err)
}

// Several implements model.SagaGuard.
func (sg *sagas) Several() (bool, error) {
	ids, err := sg.openIDs("")
	return len(ids) > 1, err
}

// IsRunning implements model.SagaFinder.
func (sg *sagas) IsRunning(command, label string) (bool, error) {
	h := sg.a.def.Command(command)
	if h == nil || h.Saga == nil {
		return false, fmt.Errorf("it asked about %.128s, which is not a saga of this kind", command)
	}
	now, _ := sg.a.now() // loading a saga fails if the time is guessed
	sg.askedAt, sg.signalled = cmp.Or(sg.askedAt, now.UnixNano()), nil
	found, err := sg.find(h.KeyName, label)
	if err != nil {
		return false, transient(err)
	}
	return slices.ContainsFunc(found, func(s *openSaga) bool { return s.MayGoOn() && s.Abandoning == nil }), nil
}

// transient converts a failure to read the sagas into the only transient error with which a handler can end.
func transient(err error) error {
	if e, ok := errors.AsType[*model.Error](err); ok && e.Reason != model.TooLarge {
		return model.Errorf(model.NotYet, "%s", e.Message).With(model.WaitsFor, "SAGA").Retry(time.Second)
	}
	return err
}

func sagaRejection(reason, message string) error {
	return &model.Rejection{Code: model.FailedPrecondition, Reason: reason, Message: message}
}

// checkNoneOpen refuses the deletion of an entity with an open saga, which would drop its undos.
func (sg *sagas) checkNoneOpen() error {
	ids, err := sg.openIDs("")
	if len(ids) > 0 {
		return model.Errorf(model.Invalid, `%v has the open saga %s: wait for its end, or end it with "writ sagas cancel"`, sg.a.ref, ids[0])
	}
	return err
}

func (sg *sagas) signal(signal model.Signal, command bool) error {
	h := sg.a.def.Command(signal.Saga)
	if h == nil || h.Saga == nil {
		return sg.a.handlerFailed("it signalled %.128s, which is not a saga of this kind", signal.Saga)
	}
	found, err := sg.find(h.KeyName, signal.Label)
	if err != nil {
		return err
	}
	if signal.Step != "" {
		return sg.pass(found, h.Saga, signal, command)
	}
	err = sagaRejection(model.SagaNotRunning, "there is no open saga to cancel")
	for _, s := range found {
		switch {
		case s.AwaitsParent || s.Abandoning != nil:
		case s.Held:
			return model.Errorf(model.NotExecuted, "the saga is held after a restore, and only an operator can undo it")
		case !s.Irreversible:
			s.Cancel("a handler")
			sg.keep(s)
			err = nil
		case err != nil:
			err = sagaRejection(model.SagaIrreversible, "the saga can no longer be cancelled")
		}
	}
	if !command {
		return nil
	}
	return err
}

// find returns the open sagas with a command and a label, oldest first.
func (sg *sagas) find(command, label string) (found []*openSaga, _ error) {
	ids, err := sg.openIDs(idPrefix(command, label))
	var size int64
	for _, id := range ids {
		var s *openSaga
		if i := slices.IndexFunc(sg.signalled, func(s *openSaga) bool { return s.Id == id }); i >= 0 {
			s = sg.signalled[i]
		} else if s, err = sg.load(id); err != nil {
			return nil, err
		}
		if s != nil && s.Command == command && s.Label == label {
			s.Advance() // its time may be over, although its timer has not fired yet
			found = append(found, s)
			size += sagaBytes(s.timer)
		}
	}
	slices.SortStableFunc(found, func(x, y *openSaga) int { return cmp.Compare(x.Steps[0].GetAt(), y.Steps[0].GetAt()) })
	return found, cmp.Or(err, sg.a.memory.checkSagas(size))
}

func (sg *sagas) keep(s *openSaga) {
	if !slices.Contains(sg.signalled, s) {
		sg.signalled = append(sg.signalled, s)
	}
}

// pass gives a signal to the oldest saga that waits for it, or else to the oldest one that may still do so.
func (sg *sagas) pass(found []*openSaga, declared *appv1.Saga, signal model.Signal, command bool) error {
	step, unknown := saga.Planner{Declared: declared}.Name(signal.Step, appv1.Step_STEP)
	message, unfit := sg.encode("signal", signal.Message)
	_, mistyped := model.ReplyAs(model.FindStep(declared, step).GetInput(), message.GetType(), nil)
	if err := cmp.Or(unknown, unfit, mistyped); err != nil {
		return sg.invalid(signal.Step, err)
	}
	found = slices.DeleteFunc(found, func(s *openSaga) bool { return !s.MayGoOn() })
	if len(found) == 0 && !command { // a refused event would block its lane, and the answers to the saga's undos with it
		sg.a.cfg.Logger.Warn("an event has signalled a saga that is not running", sg.a.attr(), slog.String("step", signal.Step))
		return nil
	}
	if len(found) == 0 {
		return sagaRejection(model.SagaNotRunning, "no saga is running that could wait for this message")
	}
	s := found[max(0, slices.IndexFunc(found, func(s *openSaga) bool { return saga.Awaits(s.Saga, step) }))]
	if saga.LacksNextStep(s.Saga, declared) { // the signal may be meant for that step, under a name that a rollback removes
		return model.Errorf(model.NotExecuted, "the saga is at a step that the deployed version lacks: deploy that step again, or list it as a former name")
	}
	if !s.hasRoomFor(message) && (s.Held || !saga.Awaits(s.Saga, step)) {
		reason := model.NotExecuted
		if !command { // park the lane, which may hold the answer that the saga waits for
			reason = model.TooLarge
		}
		return model.Errorf(reason, "the saga already keeps %d signals for which it does not wait yet, and has no room for one of %d bytes: the limits are %d signals and %d bytes",
			len(s.Signals), len(message.GetData()), saga.MaxSignals, saga.MaxSignalBytes)
	}
	s.Signal(step, message)
	sg.keep(s)
	return nil
}

// hasRoomFor reports whether a saga can keep another signal for a later wait.
func (s *openSaga) hasRoomFor(signal *recordv1.Payload) bool {
	kept := len(signal.GetData())
	for _, earlier := range s.Signals {
		kept += len(earlier.GetMessage().GetData())
	}
	return len(s.Signals) < saga.MaxSignals && kept <= saga.MaxSignalBytes && proto.Size(s.timer)+len(signal.GetData()) <= saga.MaxStored
}

// change carries out an operator's decision.
func (sg *sagas) change(c *admission.Call, req *saga.ChangeRequest) {
	a, d := sg.a, sg.a.newDecision()
	err := sg.planChange(&d, req)
	if err == nil && req.GetDryRun() {
		a.barrier(func(err error) { c.Answer(nil, asNotExecuted(err)) })
	} else if err == nil {
		err = a.commit(&d, func(err error) { c.Answer(nil, err) })
	}
	if err != nil {
		a.refuseFinally(c, err)
	}
}

func (sg *sagas) planChange(d *decision, req *saga.ChangeRequest) error {
	a := sg.a
	s, err := sg.load(req.GetSaga())
	switch err = cmp.Or(err, a.checkCapacity()); {
	case err != nil:
		return err
	case s == nil:
		return model.Errorf(model.Invalid, "%v has no open saga %q: it may have ended", a.ref, req.GetSaga())
	case req.GetRevision() != 0 && req.GetRevision() != s.timer.GetSet():
		return model.Errorf(model.Invalid, "saga %s has changed since it was listed: look at it again", s.Id)
	case len(req.GetReply()) > 0 && req.GetAction() != nodev1.ChangeSagaRequest_SETTLE_HAPPENED:
		return model.Errorf(model.Invalid, "only a call that is settled as happened takes a reply")
	case a.cfg.ClockIsSuspect():
		return model.Errorf(model.NotExecuted, "%s", a.cfg.TimersHeld())
	}
	lost := func(call *recordv1.SagaCall) bool { return sg.mayBeLost(s, call) }
	err = s.Change(saga.Change{Action: req.GetAction(), Call: req.GetCall(), Epoch: a.cfg.Restore().GetEpoch(), Parent: req.Parent, Lost: lost, Reply: func(at saga.Place) (*recordv1.Payload, error) {
		if req.GetAction() == nodev1.ChangeSagaRequest_RETRY {
			return sg.sinkReply(at.Call, &sinkv1.Answer{Body: at.Call.GetReply().GetData(), Settled: true})
		}
		return sg.suppliedReply(s, at, req.GetReply())
	}})
	if err != nil {
		return model.Errorf(model.Invalid, "saga %s of %v: %v", s.Id, a.ref, err)
	}
	return sg.decide(d, s, nil, nil)
}

// mayBeLost reports whether a forced recovery may have lost an open call, or its answer.
func (sg *sagas) mayBeLost(s *openSaga, call *recordv1.SagaCall) bool {
	r := sg.a.cfg.Restore()
	predates := s.Epoch < r.GetEpoch() && metastate.WasForced(r) && max(call.GetSentAt(), call.GetAnsweredAt()) <= r.GetRestoredAt()
	return (predates || call.GetMaybeLost()) && !sg.isInLane(s, call)
}

// isInLane reports whether a committed call may still be in its lane.
func (sg *sagas) isInLane(s *openSaga, call *recordv1.SagaCall) bool {
	const pageEvents, pageBytes = 64, 1 << 20
	a := sg.a
	to := model.Ref{Tenant: a.ref.Tenant, Kind: call.GetKind(), ID: call.GetId()}
	for from := uint64(0); ; {
		rows, err := a.shard.Store.Rows(a.ref, to, from, pageEvents, pageBytes)
		if len(rows) == 0 {
			return err != nil
		}
		for _, row := range rows {
			if row.GetRequest().GetSaga() == s.Id && row.GetRequest().GetCall() == call.GetNumber() {
				return true
			}
			from = row.GetLaneSequence() + 1
		}
	}
}

// suppliedReply converts the JSON that an operator has supplied as the reply to a call.
func (sg *sagas) suppliedReply(s *openSaga, at saga.Place, text []byte) (*recordv1.Payload, error) {
	t := sg.replyType(at.Call)
	switch {
	case len(text) == 0 && !sg.needsReply(s, at):
		return nil, nil
	case t == nil || sg.a.def == nil:
		return nil, errors.New("the type of the call's reply is not known: deploy a version that declares it")
	case len(text) == 0:
		return nil, fmt.Errorf("its next step or its undo reads the reply: supply a %s as JSON", t.Descriptor().FullName())
	}
	reply := t.New().Interface()
	discard := sg.a.def.SinkDiscards[sinkRequest(at.Call)]
	if err := discard.SuppliedReply(text, reply); err != nil {
		return nil, fmt.Errorf("the reply is not a %s: %w", t.Descriptor().FullName(), err)
	}
	if err := checkReadable(reply); err != nil && !discard.UnknownEnums {
		return nil, err
	}
	return sg.encode("reply", reply)
}
