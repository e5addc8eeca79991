package actors_test

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"writ/actors/apps/saga"
	"writ/actors/sink"
	"writ/base/model"
	nodev1 "writ/proto/writ/node/v1"
	recordv1 "writ/proto/writ/record/v1"
	sinkv1 "writ/proto/writ/sink/v1"
)

const stillOpen = string(model.InFlight)

func TestSagaEndsByItself(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct{ script, behaviors, outcome, effects string }{
		"no step":                  {"", "", "done", ""},
		"all steps":                {"a $b $c!", "", "done", "+a +$b +$c"},
		"first step rejects":       {"code a", "code=reject", "NO", ""},
		"step rejects":             {"a $b code", "code=reject", "NO", "+a +$b -$b -a"},
		"step waits too long":      {"a code", "code=wait", model.SagaDeadline, "+a -a"},
		"entity rejects":           {"a $b c", "+c=reject", "NO", "+a +$b -$b -a"},
		"sink declines":            {"a $b $c!", "+$c=reject", model.RequestDeclined, "+a +$b -$b -a"},
		"invalid":                  {"a b", "+b=invalid", "INVALID", "+a -a"},
		"private":                  {"a private", "", "DENIED", "+a -a"},
		"large reply":              {"a b", "+b=large", "TOO_LARGE", "+a -a"},
		"one of several":           {"a1,a2,a3", "+a2=reject", "NO", "+a1 +a3 -a3 -a1"},
		"late sibling":             {"a $b,$c", "+$b=late +$c=slowly-rejects", model.RequestDeclined, "+a +$b -$b -a"},
		"late entity":              {"a b c", "+b=late", model.SagaDeadline, "+a +b -b -a"},
		"late sink":                {"a $b", "+$b=late", model.SagaDeadline, "+a +$b -$b -a"},
		"entity waits too long":    {"a b", "+b=wait", model.SagaDeadline, "+a -a"},
		"sink waits too long":      {"a $b?", "+$b=wait", model.SagaDeadline, "+a -a"},
		"late irreversible":        {"a $b! c", "+$b=late", "done", "+a +$b +c"},
		"recovery":                 {"a b? c", "+b=reject", "done", "+a b:NO +c"},
		"recovery keeps undos":     {"a1,a2? c", "+a2=reject +c=reject", "NO", "+a1 a:NO1 -a1"},
		"timeout of a request":     {"a~? $b~? c", "+a=wait +$b=wait", "done", "a:REQUEST_EXPIRED $b:REQUEST_EXPIRED +c"},
		"sleep":                    {"a sleep b", "", "done", "+a +b"},
		"sleep beyond deadline":    {"a sleep sleep b", "", model.SagaDeadline, "+a -a"},
		"new deadline":             {"extend sleep sleep b", "", "done", "+b"},
		"wait times out":           {"a wait", "", model.WaitTimeout, "+a -a"},
		"recovery from a wait":     {"a wait? b", "", "done", "+a :WAIT_TIMEOUT +b"},
		"first step replies":       {"reply a", "", "early", "+a"},
		"later step replies":       {"a reply b", "+b=reject", "early", "+a -a"},
		"child":                    {"a @reply/sleep/b c", "", "done", "+a +b +c"},
		"child is undone":          {"a @b/reply/c", "+c=reject", "NO", "+a +b -b -a"},
		"last step deletes":        {"a delete", "", "done", "+a"},
		"removed field":            {"a sleep b", "command=outdated", "done", "+a +b"},
		"large saga":               {"a^,a^,a^", "", "done", "+a +a +a"},
		"too large a saga":         {strings.Repeat("a^,", saga.MaxBytes/model.MaxMessage) + "a^", "", "TOO_LARGE", ""},
		"no undo":                  {"bare", "", "HANDLER_PANIC", ""},
		"undeliverable undo":       {"nowhere", "", "HANDLER_PANIC", ""},
		"irreversible with others": {"a!,b", "", "HANDLER_PANIC", ""},
		"too many requests":        {strings.Repeat("a,", saga.MaxRequests) + "a", "", "TOO_LARGE", ""},
	} {
		t.Run(name, func(t *testing.T) {
			withSagas(t, func(w *sagaWorld) {
				w.start(c.script, c.behaviors)
				w.pass(90 * time.Second)
				w.want(c.script, c.outcome, c.effects)
				if started, ended := w.metrics.get("sagas_started"), w.metrics.get("sagas_ended"); started != ended {
					w.t.Errorf("%d sagas have started, and %d have ended", started, ended)
				}
			})
		})
	}
}

func TestSagaNeedsAnOperator(t *testing.T) {
	t.Parallel()
	const (
		retry, skip, cancel = nodev1.ChangeSagaRequest_RETRY, nodev1.ChangeSagaRequest_SKIP, nodev1.ChangeSagaRequest_CANCEL
		happened, failed    = nodev1.ChangeSagaRequest_SETTLE_HAPPENED, nodev1.ChangeSagaRequest_SETTLE_FAILED
	)
	for name, c := range map[string]struct {
		script, behaviors, status, before string
		refused, action                   nodev1.ChangeSagaRequest_Action
		reply, outcome, after             string
	}{
		"a bug refunds nobody":    {"a code b", "code=panic", "step1 step_failed", "+a", skip, retry, "", "done", " +b"},
		"bug, cancelled":          {"a code b", "code=panic", "step1 step_failed", "+a", failed, cancel, "", model.SagaCancelled, " -a"},
		"undo retried":            {"a $b c", "+c=reject -$b=reject", "step1 undo_rejected", "+a +$b", cancel, retry, "", "NO", " -$b -a"},
		"undo skipped":            {"a b c", "+c=reject -b=reject", "step1 undo_rejected", "+a +b", failed, skip, "", model.ReplyAbandoned, " -a"},
		"undo done by hand":       {"a b c", "+c=reject -b=reject", "step1 undo_rejected", "+a +b", failed, happened, "", "NO", " -a"},
		"undo handler rejects":    {"$b c", "+c=reject refund=reject", "start undo_rejected", "+$b", failed, retry, "", "NO", " -$b"},
		"undo handler panics":     {"a $b c", "+c=reject refund=panic", "refund step_failed", "+a +$b", failed, skip, "", model.ReplyAbandoned, " -a"},
		"refused too late":        {"a! b", "+b=reject", "step1 refused_after_irreversible", "+a", cancel, retry, "", "done", " +b"},
		"rejects too late":        {"a! code b", "code=reject", "step1 refused_after_irreversible", "+a", skip, retry, "", "done", " +b"},
		"abandoned":               {"a! b", "+b=reject", "step1 refused_after_irreversible", "+a", cancel, nodev1.ChangeSagaRequest_ABANDON, "", model.ReplyAbandoned, ""},
		"fallback, happened":      {"a b", "+b=fallback", "step1 unknown_outcome", "+a +b", happened, happened, "{}", model.SagaDeadline, " -b -a"},
		"reply at the deadline":   {"a b", "+b=overdue", "step1 unknown_outcome", "+a +b", retry, happened, "{}", model.SagaDeadline, " -b -a"},
		"fallback, failed":        {"a b", "+b=fallback", "step1 unknown_outcome", "+a +b", retry, failed, "", model.SagaDeadline, " -a"},
		"undo panics at deadline": {"$a sleep sleep", "refund=panic", "refund step_failed", "+$a", failed, retry, "", model.SagaDeadline, " -$a"},
		"no reply for the undo":   {"$a", "+$a=empty", "start unreadable_reply", "+$a", retry, happened, `{"text": "id"}`, model.SagaDeadline, " -id"},
		"key of an earlier saga":  {"$a $b!", "+$a=replayed", "start unknown_outcome", "+$a", retry, failed, "", model.SagaDeadline, ""},
		"unreadable":              {"$a", "+$a=garbled", "start unreadable_reply", "+$a", failed, happened, `{"text": "id"}`, model.SagaDeadline, " -id"},
	} {
		t.Run(name, func(t *testing.T) {
			withSagas(t, func(w *sagaWorld) {
				w.start(c.script, c.behaviors)
				w.pass(flowDeadline)
				wantReason(w.t, w.operate(c.refused, ""), model.Invalid)
				w.want(c.script, stillOpen, c.before)
				w.wantStatus("stuck " + c.status)
				w.behave(strings.ReplaceAll(c.behaviors, "=", "=not-"))
				noError(w.t, w.operate(c.action, c.reply))
				w.want(c.script, c.outcome, c.before+c.after)
			})
		})
	}
}

func TestSagaLeavesNothingAfterTheWindow(t *testing.T) {
	withSagas(t, func(w *sagaWorld) {
		w.start("a b code", "code=reject")
		w.wantValue(theFlow, -2) // the rejecting step's change is dropped, and the last handler has run
		w.wantStatus("undone step2")
		w.pass(flowWindow)
		if names, err := w.stores[0].TimerNames(theFlow, 1); len(names) > 0 || err != nil {
			w.t.Errorf("the entity still has %v, %v", names, err)
		}
	})
}

func TestSagaSignals(t *testing.T) {
	withSagas(t, func(w *sagaWorld) {
		w.control("signal", model.SagaNotRunning)
		w.start("a wait b#x", "")
		w.wantStatus("waiting signalled2")
		w.start("c wait d#y", "+c=wait")
		for range saga.MaxSignals {
			w.control("signal#y", "")
		}
		w.control("signal#y", string(model.NotYet))
		w.control("signal#x", "")
		w.behave("+c=")
		w.pass(20 * time.Second)
		w.want("c wait d#y", "done", "+a +b +c +d")
		w.control("signal#x", model.SagaNotRunning)
	})
}

// The event arrives while b is undone, ahead of the answer to the undo of a.
func TestLateSignalBlocksNoUndo(t *testing.T) {
	withSagas(t, func(w *sagaWorld) {
		w.start("a b wait", "+a=signals -b=late")
		w.pass(2 * flowDeadline)
		w.want("a b wait", model.WaitTimeout, "+a +b -b -a")
	})
}

func TestSagaAfterAForcedRecovery(t *testing.T) {
	withSagas(t, func(w *sagaWorld) {
		w.start("a b", "+b=late")
		wantReason(w.t, w.operate(nodev1.ChangeSagaRequest_SETTLE_HAPPENED, "{}"), model.Invalid)
		w.restoreAs(&nodev1.Restore{Epoch: 2, RestoredAt: time.Now().UnixNano()})
		noError(w.t, w.operate(nodev1.ChangeSagaRequest_SETTLE_HAPPENED, "{}"))
		noError(w.t, w.operate(nodev1.ChangeSagaRequest_UNDO, ""))
		w.want("a b", model.SagaCancelled, "+a +b -b -a")
	})
}

func TestLaneContinuesOnceAnUnwantedCallHasStopped(t *testing.T) {
	withSagas(t, func(w *sagaWorld) {
		w.start("$a.", "+$a=stops")
		w.control("cancel", "")
		w.want("$a.", model.SagaCancelled, "")
		w.start("$a. b", "+$a=")
		w.want("$a. b", "done", "+$a +b")
	})
}

func TestSagaCancel(t *testing.T) {
	withSagas(t, func(w *sagaWorld) {
		w.control("cancel", model.SagaNotRunning)
		w.start("a $b c", "+$b=late")
		w.control("cancel", "")
		w.control("signal", model.SagaNotRunning)
		w.want("a $b c", stillOpen, "+a")
		w.pass(flowDeadline)
		w.want("a $b c", model.SagaCancelled, "+a +$b -$b -a")

		w.start("$b! wait", "")
		w.control("cancel", "")
		w.pass(flowDeadline + 5*time.Second)
		w.control("cancel", model.SagaIrreversible)
		w.control("signal", "")
		w.want("$b! wait", "done", "+a +$b -$b -a +$b")
	})
}

func TestWaitingRequestLetsAnUndoPass(t *testing.T) {
	withSagas(t, func(w *sagaWorld) {
		w.start("a1 wait#x", "")
		w.start("a2", "+a2=wait")
		w.control("cancel#x", "")
		w.behave("+a2=")
		w.want("a2", "done", "+a1 -a1 +a2")
	})
}

// Each delivery arrives twice, and the copy only after the request's deadline.
func TestRepeatedRequestDoesNotExpire(t *testing.T) {
	withSagas(t, func(w *sagaWorld) {
		w.transport.set(func(_ *nodev1.DeliverRequest, deliver deliverFunc) (*nodev1.DeliverResponse, error) {
			_, _ = deliver() // its acknowledgement is lost
			<-time.After(15 * time.Second)
			return deliver()
		})
		w.start("a~ sleep", "")
		w.pass(flowDeadline)
		w.want("a~ sleep", "done", "+a")
		if n := w.lane(ref("depot", "a"), theFlow).GetNumbered(); n != 1 {
			w.t.Errorf("the request has %d answers", n)
		}
	})
}

func TestOpenSagaIsProtected(t *testing.T) {
	withSagas(t, func(w *sagaWorld) {
		w.start("a wait", "")
		w.control("delete", model.SagaOpen)
		w.control("complete", "")
		wantReason(w.t, w.rt.Delete(w.t.Context(), 0, theFlow), model.Invalid)
		timer, name := w.sagas()[0], model.RecordRef(theFlow)
		id := timer.GetSaga().GetId()
		wantReason(w.t, w.rt.ChangeTimer(w.t.Context(), 0, &nodev1.ChangeTimerRequest{
			Entity: name, Name: model.OpenSagaPrefix + id, Set: timer.GetSet(), Action: nodev1.ChangeTimerRequest_CANCEL,
		}), model.Invalid)
		cancel := &nodev1.ChangeSagaRequest{Entity: name, Saga: id, Action: nodev1.ChangeSagaRequest_CANCEL, Revision: timer.GetSet() - 1}
		wantReason(w.t, w.rt.ChangeSaga(w.t.Context(), 0, cancel), model.Invalid)
		cancel.Revision, cancel.DryRun = timer.GetSet(), true
		noError(w.t, w.rt.ChangeSaga(w.t.Context(), 0, cancel))
		w.start("b delete", "")
		w.pass(flowDeadline)
		w.want("a wait", model.WaitTimeout, "+a +b -a")
		w.want("b delete", "done", "+a +b -a")
		w.wantValue(theFlow, -4)
	})
}

// A deletion must also see a saga whose first commit is still in flight.
func TestUncommittedSagaIsProtected(t *testing.T) {
	withSagas(t, func(w *sagaWorld) {
		w.leaderships[0].hold()
		began := w.later(submitted{ref: theFlow, key: "begin", command: &told{Text: "a"}})
		w.held(0, 1)
		deleted := w.later(submitted{ref: theFlow, key: "delete", command: &text{Value: "delete"}})
		w.held(0, 2)
		w.leaderships[0].release()
		if r := <-deleted; rejectedFor(r.answer) != model.SagaOpen {
			w.t.Errorf("the entity was deleted with an open saga: %v", r)
		}
		wantExecuted(w.t, began)
	})
}

func TestSkipLeavesNoSagaWithoutAnswer(t *testing.T) {
	withSagas(t, func(w *sagaWorld) {
		w.transport.set(func(req *nodev1.DeliverRequest, deliver deliverFunc) (*nodev1.DeliverResponse, error) {
			if req.GetRows()[0].GetAnswers() != nil {
				return nil, errors.New("no way")
			}
			return deliver()
		})
		w.start("a b", "+b=panic")
		wantReason(w.t, w.skipFirst(ref("depot", "a"), theFlow), model.Invalid)
		w.transport.set(nil)
		w.pass(10 * time.Second)
		w.wantStatus("stuck step1 lane_parked")
		noError(w.t, w.skipFirst(theFlow, ref("depot", "b")))
		w.want("a b", model.RequestSkipped, "+a -a")
	})
}

func TestSagaWaitsForAnUnknownCall(t *testing.T) {
	withSagas(t, func(w *sagaWorld) {
		out := ref("out", "$b")
		w.start("a $b", "+$b=lost")
		w.pass(flowDeadline)
		w.wantStatus("stuck step1 unknown_outcome")
		wantReason(w.t, w.skipFirst(theFlow, out), model.Invalid)
		w.want("a $b", stillOpen, "+a +$b")

		rec, err := w.stores[0].Entity(out)
		noError(w.t, err)
		ledger, err := sink.LedgerOf(rec)
		noError(w.t, err)
		rows, err := w.stores[0].Rows(theFlow, out, 1, 1, 0)
		noError(w.t, err)
		verdict := &nodev1.SettleCallRequest{Entity: model.RecordRef(out), EventId: ledger.GetPending()[0].GetEventId(), Attempts: 1, Verdict: sinkv1.Call_TAKEN}
		_, err = w.rt.SettleCall(w.t.Context(), 0, verdict)
		wantReason(w.t, err, model.Invalid)
		verdict.Event, verdict.Reply = rows[0], []byte(`{"text": "id"}`)
		_, err = w.rt.SettleCall(w.t.Context(), 0, verdict)
		noError(w.t, err)
		w.replay(theFlow, out)
		w.want("a $b", model.SagaDeadline, "+a +$b -id -a")
	})
}

func TestCallOfAnAbandonedSagaCanBeSkipped(t *testing.T) {
	withSagas(t, func(w *sagaWorld) {
		w.start("$a", "+$a=lost")
		noError(w.t, w.operate(nodev1.ChangeSagaRequest_ABANDON, ""))
		w.pass(time.Second) // the saga ends in a later commit
		noError(w.t, w.skipFirst(theFlow, ref("out", "$a")))
	})
}

// The connector records no attempts of its own accord, and the call has no deadline.
func TestDiscardDoesNotDeclineAnInterruptedCall(t *testing.T) {
	withSagas(t, func(w *sagaWorld) {
		w.behave("vendor=repeats")
		w.define(`{"tenants": ["t"], "vendor": {"again": true}}`)
		w.start("a! $b?", "+$b=late")
		w.define(`{"tenants": ["t"], "vendor": {"again": true}, "discard": true}`)
		w.leaderships[0].stop()
		w.lead(0)
		w.want("a! $b?", stillOpen, "+a +$b")
		w.wantStatus("stuck step1 unknown_outcome")
	})
}

func TestRestoredSagaIsHeld(t *testing.T) {
	t.Parallel()
	for action, want := range map[nodev1.ChangeSagaRequest_Action][2]string{
		nodev1.ChangeSagaRequest_CONTINUE: {"done", "+a +b +c"},
		nodev1.ChangeSagaRequest_UNDO:     {model.SagaCancelled, "+a -a"},
	} {
		t.Run(action.String(), func(t *testing.T) {
			withSagas(t, func(w *sagaWorld) {
				const script = "a sleep b c"
				w.start(script, "")
				wantReason(w.t, w.operate(action, ""), model.Invalid)
				w.transport.cut()
				w.pass(40 * time.Second)
				w.restore()
				w.pass(flowDeadline)
				w.transport.set(nil) // the request to b expires, although the old cluster may have executed it
				w.want(script, stillOpen, "+a")
				w.wantStatus("held slept2")
				w.control("cancel", string(model.NotYet))
				wantReason(w.t, w.operate(nodev1.ChangeSagaRequest_CANCEL, ""), model.Invalid)
				noError(w.t, w.operate(action, ""))
				w.want(script, want[0], want[1])
			})
		})
	}
}

func TestClockJumpUndoesNoSaga(t *testing.T) {
	withSagas(t, func(w *sagaWorld) {
		w.start("a sleep b", "")
		w.jump.Store(new(time.Now()))
		w.want("a sleep b", stillOpen, "+a")
		w.pass(35 * time.Second)
		w.want("a sleep b", "done", "+a +b")
	})
}

func TestSagaFromAClockThatWasAhead(t *testing.T) {
	withSagas(t, func(w *sagaWorld) {
		w.jump.Store(new(time.Now()))
		w.start("a wait", "")
		w.jump.Store(nil)
		timer := w.sagas()[0]
		noError(w.t, w.rt.ChangeTimer(w.t.Context(), 0, &nodev1.ChangeTimerRequest{
			Entity: model.RecordRef(theFlow), Name: model.OpenSagaPrefix + timer.GetSaga().GetId(), Set: timer.GetSet(), Action: nodev1.ChangeTimerRequest_RESET,
		}))
		w.pass(flowDeadline)
		w.want("a wait", model.WaitTimeout, "+a -a")
	})
}

func TestRequestFromBeforeARestoreIsHandedBack(t *testing.T) {
	withSagas(t, func(w *sagaWorld) {
		w.transport.cut()
		w.start("a!", "")
		w.control("cancel", "") // in the old cluster, the request may have overridden it
		w.transport.set(func(req *nodev1.DeliverRequest, deliver deliverFunc) (*nodev1.DeliverResponse, error) {
			if event := req.GetRows()[0]; event.GetRequest().GetCall() == 1 {
				event.Epoch--
				w.restore()
			}
			return deliver()
		})
		w.want("a!", stillOpen, "")
		noError(w.t, w.operate(nodev1.ChangeSagaRequest_CONTINUE, ""))
		w.want("a!", "done", "+a")
	})
}

func TestSagaThatTheOldClusterMayHaveRunIsHeld(t *testing.T) {
	withSagas(t, func(w *sagaWorld) {
		now := time.Now().UnixNano()
		w.restoreAs(&nodev1.Restore{Epoch: 1, CutAt: now, RestoredAt: now})
		w.start("a @b", "")
		w.want("a @b", stillOpen, "")
		noError(w.t, w.operate(nodev1.ChangeSagaRequest_CONTINUE, ""))
		w.want("a @b", "done", "+a +b")
		w.start("c", "")
		w.want("c", "done", "+a +b +c")
	})
}

// The saga's next call is emitted after the restore, but the old cluster may have made it too.
func TestContinuedSagaDoubtsItsCalls(t *testing.T) {
	withSagas(t, func(w *sagaWorld) {
		now := time.Now().UnixNano()
		w.restoreAs(&nodev1.Restore{Epoch: 1, CutAt: now, RestoredAt: now})
		w.start("a $b~", "+$b=wait")
		noError(w.t, w.operate(nodev1.ChangeSagaRequest_CONTINUE, ""))
		w.pass(flowDeadline)
		w.want("a $b~", stillOpen, "+a")
		w.wantStatus("stuck step1 unknown_outcome")
	})
}

func TestRestoreParksAnIrreversibleCall(t *testing.T) {
	withSagas(t, func(w *sagaWorld) {
		w.behave("vendor=repeats")
		w.define(`{"tenants": ["t"], "vendor": {"again": true}}`)
		w.start("$a!", "+$a=wait")
		w.start("$b", "+$b=wait")
		w.restore()
		w.behave("+$a= +$b=")
		w.want("$a!", stillOpen, "+$b")
	})
}

func TestEndlessSagaIsParked(t *testing.T) {
	withSagas(t, func(w *sagaWorld) {
		w.start("loop", "")
		w.wantStatus("stuck step0 step_failed")
		noError(w.t, w.operate(nodev1.ChangeSagaRequest_CANCEL, ""))
		w.want("loop", model.SagaCancelled, strings.Repeat("+$a ", saga.MaxSteps)+strings.Repeat(" -$a", saga.MaxSteps)[1:])
	})
}

func TestOpenSagasAreLimited(t *testing.T) {
	withSagas(t, func(w *sagaWorld) {
		for i := range saga.MaxOpen {
			w.outcome(fmt.Sprint("reply wait#", i))
		}
		w.want("a", string(model.Overloaded), "")
		w.control("cancel#7", "")
		w.start("a", "")
		w.want("a", "done", "+a")
	})
}

func TestPlainRequests(t *testing.T) {
	withSagas(t, func(w *sagaWorld) {
		w.behave("no=reject soon=wait never=wait late=late unsure=fallback")
		for _, what := range []string{"late", "never", "soon", "no", "yes", "unsure"} {
			w.control(what, "")
		}
		w.pass(time.Second)
		w.behave("soon=")
		w.pass(2 * flowDeadline)
		want := []string{
			`no: "" NO expired=false`,
			`yes: "yes for 1" <nil> expired=false`,
			`unsure: unknown, REPLY_TIMEOUT`,
			`soon: "soon for 1" <nil> expired=false`,
			`never: "" REQUEST_EXPIRED expired=true`,
			`late: "late" <nil> expired=false`,
		}
		if !slices.Equal(w.answers, want) || strings.Join(w.effects, " ") != "late yes unsure soon" {
			w.t.Errorf("after %v, the answers are\n%s", w.effects, strings.Join(w.answers, "\n"))
		}
	})
}

func TestPlainRequestThatAnOperatorEndsIsAnswered(t *testing.T) {
	withSagas(t, func(w *sagaWorld) {
		w.behave("skipped=panic cancelled=wait")
		w.control("skipped", "")
		w.pass(10 * time.Second)
		noError(w.t, w.skipFirst(theFlow, ref("depot", "a")))
		w.replay(theFlow, ref("depot", "a"))
		w.control("cancelled", "")
		w.pass(time.Second / 2)
		cancel := &nodev1.ChangeTimerRequest{Entity: model.RecordRef(theFlow), Action: nodev1.ChangeTimerRequest_CANCEL}
		noError(w.t, w.stores[0].TimersAfter(theFlow, "", 1, func(_ string, _ model.Ref, name string, t *recordv1.Timer) {
			cancel.Name, cancel.Set = name, t.GetSet()
		}))
		w.behave("cancelled=")
		noError(w.t, w.rt.ChangeTimer(w.t.Context(), 0, cancel))
		w.pass(5 * time.Second)
		want := []string{`skipped: "" REQUEST_SKIPPED expired=false`, `cancelled: "" REQUEST_EXPIRED expired=true`}
		if !slices.Equal(w.answers, want) || len(w.effects) > 0 {
			w.t.Errorf("after %v, the answers are %q", w.effects, w.answers)
		}
	})
}

// The vendor fails the test if the two requested sagas call it with the same key.
func TestRequestToAnEntityIgnoresItsKey(t *testing.T) {
	withSagas(t, func(w *sagaWorld) {
		w.start("@$a @$a", "")
		w.want("@$a @$a", "done", "+$a +$a")
	})
}

// Each event is ahead of the answer that the saga waits for, so waiting would never end.
func TestEventThatASagaRefusesParksItsLane(t *testing.T) {
	t.Parallel()
	for behavior, reason := range map[string]string{"floods": "already keeps 16 signals", "deletes": model.SagaOpen} {
		t.Run(behavior, func(t *testing.T) {
			withSagas(t, func(w *sagaWorld) {
				depot := ref("depot", "a")
				w.start("a b", "+a="+behavior)
				w.want("a b", stillOpen, "+a")
				if l := w.lane(depot, theFlow); l.GetStatus() != recordv1.Lane_PARKED || !strings.Contains(l.GetReason(), reason) {
					w.t.Fatalf("the lane is %v", l)
				}
				noError(w.t, w.skipFirst(depot, theFlow))
				w.replay(depot, theFlow)
				w.want("a b", "done", "+a +b")
			})
		})
	}
}

func TestSkipAfterAForcedRecoveryIsUnknown(t *testing.T) {
	withSagas(t, func(w *sagaWorld) {
		w.start("a b", "+b=panic")
		w.pass(10 * time.Second)
		w.restoreAs(&nodev1.Restore{Epoch: 2, RestoredAt: time.Now().UnixNano()})
		w.transport.set(func(req *nodev1.DeliverRequest, deliver deliverFunc) (*nodev1.DeliverResponse, error) {
			if event := req.GetRows()[0]; event.GetEvent() == nil {
				event.Epoch--
			}
			return deliver()
		})
		noError(w.t, w.skipFirst(theFlow, ref("depot", "b")))
		noError(w.t, w.operate(nodev1.ChangeSagaRequest_CONTINUE, ""))
		w.want("a b", stillOpen, "+a")
		w.wantStatus("stuck step1 unknown_outcome")
	})
}

func TestSagaAtAMissingStepIsParked(t *testing.T) {
	withSagas(t, func(w *sagaWorld) {
		w.start("a sleep b", "")
		kinds := w.cfg.Registry
		deployed := kinds.Load()
		kinds.Store(&model.Snapshot{})
		w.pass(3 * flowDeadline)
		w.wantStatus("stuck slept2 step_failed")
		kinds.Store(deployed)
		noError(w.t, w.operate(nodev1.ChangeSagaRequest_RETRY, ""))
		w.want("a sleep b", "done", "+a +b")
	})
}
