package actors_test

import (
	"context"
	"fmt"
	"testing"
	"time"

	"writ/actors/sink"
	"writ/base/model"
	nodev1 "writ/proto/writ/node/v1"
	recordv1 "writ/proto/writ/record/v1"
)

// wantCalls compares the sink's totals, whichever path its calls have taken.
func (w *sagaWorld) wantCalls(want string) {
	w.t.Helper()
	totals, err := w.stores[0].SinkTotals(w.t.Context(), func(name string) bool { return name == "out" })
	noError(w.t, err)
	out := totals["out"]
	if got := fmt.Sprintf("%d taken, %d declined, %d discarded, %d direct", out.Taken, out.Declined, out.Discarded, out.Direct); got != want {
		w.t.Errorf("the calls are %s, want %s", got, want)
	}
	if n := w.stores[0].Meta().GetCounters(); n.GetNumbered() != n.GetConfirmed() || n.GetApplied() != n.GetConfirmed() {
		w.t.Errorf("the counters differ: %v", n)
	}
}

func TestDirectCallsTakeOneRecordEachAndLeaveNothing(t *testing.T) {
	inSagaWorld(t, true, func(w *sagaWorld) {
		records := 0
		w.logs[0].observe(func(*recordv1.Record) { records++ })
		w.start("$a $a2 $b", "+$b=reject")
		w.logs[0].observe(nil)
		if records != 6 { // the start, three calls and two undos
			w.t.Errorf("the saga has taken %d records", records)
		}
		w.want("$a $a2 $b", model.RequestDeclined, "+$a +$a2 -$a2 -$a")
		w.wantCalls("4 taken, 1 declined, 0 discarded, 5 direct")
		for _, out := range []model.Ref{ref("out", "$a"), ref("out", "$b")} {
			if _, ledger := w.stored(out); ledger != nil || w.lane(theFlow, out) != nil || w.lane(out, theFlow) != nil {
				w.t.Errorf("%v has left a ledger or a lane", out)
			}
		}
		if id := w.sagas()[0].GetSaga().GetSteps()[0].GetRequests()[0].GetCall().GetExternalId(); !w.keys[id] {
			w.t.Errorf("the timeline has the id %q, which the receiver does not know", id)
		}
	})
}

func TestDirectAndDeliveredCallsShareALane(t *testing.T) {
	inSagaWorld(t, true, func(w *sagaWorld) {
		out := ref("out", "$a")
		w.start("$a1", "")
		w.control("emit#$a", "")
		w.start("$a2", "")
		w.control("emit#$a", "")
		w.start("$a3,$a4", "")
		w.start("$a5", "")
		w.want("$a5", "done", "+$a1 +event +$a2 +event +$a3 +$a4 +$a5")
		w.wantCalls("7 taken, 0 declined, 0 discarded, 3 direct")
		w.pass(3 * flowWindow)
		if mark, _ := w.stores[0].Applied(out, theFlow); mark != nil || w.lane(theFlow, out) != nil {
			w.t.Errorf("the idle lane stays, with the mark %v", mark)
		}
		w.wantCalls("7 taken, 0 declined, 0 discarded, 3 direct")
	})
}

func TestWhatHappensDuringADirectCallDoesNotPutItInDoubt(t *testing.T) {
	out := ref("out", "$a")
	for name, c := range map[string]struct {
		meanwhile      func(*sagaWorld)
		effects, calls string
	}{
		"an event follows": {func(w *sagaWorld) { w.control("emit#$a", "") }, "+$a +event", "2 taken, 0 declined, 0 discarded, 0 direct"},
		"a handler panics": {func(w *sagaWorld) {
			_, _ = w.submit(submitted{ref: theFlow, key: "bug", command: &text{Value: "panic"}})
			w.control("complete", "")
		}, "+$a", "1 taken, 0 declined, 0 discarded, 0 direct"},
		"the lane is paused": {func(w *sagaWorld) {
			noError(w.t, w.changeLane(theFlow, out, &recordv1.LaneUpdate{Change: &recordv1.LaneUpdate_Pause{Pause: &recordv1.Pause{}}}))
			w.pass(2 * flowDeadline)
			w.replay(theFlow, out)
		}, "+$a", "1 taken, 0 declined, 0 discarded, 0 direct"},
		"the call is given up": {func(w *sagaWorld) {
			rows, err := w.stores[0].Rows(theFlow, out, 1, 1, 0)
			noError(w.t, err)
			noError(w.t, w.rt.WakeLane(w.t.Context(), 0, theFlow, out))
			res, err := w.rt.SettleCall(w.t.Context(), 0, &nodev1.SettleCallRequest{Entity: model.RecordRef(out), Event: rows[0], GiveUp: true})
			if err != nil || !res.GetRunning() {
				w.t.Errorf("giving up: %v, %v", res, err)
			}
		}, "+$a", "1 taken, 0 declined, 0 discarded, 0 direct"},
		"the shard is handed over": {func(w *sagaWorld) {
			_, release := w.rt.HoldSinkCalls(w.t.Context(), 0)
			w.leaderships[0].stop()
			w.lead(0)
			release()
		}, "+$a", "1 taken, 0 declined, 0 discarded, 0 direct"},
	} {
		t.Run(name, func(t *testing.T) {
			inSagaWorld(t, true, func(w *sagaWorld) {
				w.start("extend $a", "+$a=late")
				c.meanwhile(w)
				w.pass(2 * flowDeadline)
				w.want("extend $a", "done", c.effects)
				w.wantCalls(c.calls)
				rec, _ := w.stores[0].Entity(out)
				if ledger, _ := sink.LedgerOf(rec); len(ledger.GetPending()) > 0 {
					w.t.Errorf("the ledger keeps %v", ledger.GetPending())
				}
			})
		})
	}
}

func TestInterruptedDirectCallIsInDoubt(t *testing.T) {
	for name, c := range map[string]struct {
		vendor, outcome string
		sameTerm        bool
	}{
		"it cannot be repeated":    {"forgets", stillOpen, false},
		"it is repeated":           {"remembers", "done", false},
		"the leader was suspended": {"remembers", "done", true},
	} {
		t.Run(name, func(t *testing.T) {
			inSagaWorld(t, true, func(w *sagaWorld) {
				w.behave("vendor=" + c.vendor)
				w.define(`{"tenants": ["t"], "vendor": {"again": true}}`)
				w.start("$a", "+$a=late")
				w.behave("+$a=")
				w.leaderships[0].stop()
				if c.sameTerm {
					w.logs[0].term--
				}
				w.lead(0)
				w.want("$a", c.outcome, "+$a")
			})
		})
	}
}

func TestLedgerContinuesFromADirectAttempt(t *testing.T) {
	inSagaWorld(t, true, func(w *sagaWorld) {
		w.behave("vendor=remembers")
		w.define(`{"tenants": ["t"], "vendor": {"again": true}}`)
		w.start("$a", "+$a=parks")
		w.wantStatus("stuck start unknown_outcome")
		rec, _ := w.stores[0].Entity(ref("out", "$a"))
		if ledger, _ := sink.LedgerOf(rec); len(ledger.GetPending()) != 1 || ledger.GetPending()[0].GetAttempts() != 1 {
			w.t.Errorf("the ledger is %v, want one call with one attempt", ledger)
		}

		w.start("$b", "+$b=sleeps")
		w.behave("+$b=")
		w.pass(flowDeadline / 2)
		w.want("$b", stillOpen, "")
		w.pass(time.Minute)
		w.want("$b", model.SagaDeadline, "")
	})
}

func TestPausedEntityTakesNoAnswerOfADirectCall(t *testing.T) {
	inSagaWorld(t, true, func(w *sagaWorld) {
		w.start("extend $a $b", "+$a=late paused=flow")
		w.pass(2 * flowDeadline)
		w.want("extend $a $b", stillOpen, "+$a")
		w.behave("paused=")
		w.want("extend $a $b", "done", "+$a +$b")
	})
}

func TestEndedDirectCallCannotBeSkipped(t *testing.T) {
	inSagaWorld(t, true, func(w *sagaWorld) {
		out := ref("out", "$a")
		w.start("$a", "+$a=late")
		noError(w.t, w.changeLane(theFlow, out, &recordv1.LaneUpdate{Change: &recordv1.LaneUpdate_Pause{Pause: &recordv1.Pause{}}}))
		noError(w.t, w.operate(nodev1.ChangeSagaRequest_ABANDON, ""))
		w.pass(time.Second)
		wantReason(w.t, w.skipFirst(theFlow, out), model.NotYet)
		w.pass(2 * flowDeadline)
		wantReason(w.t, w.skipFirst(theFlow, out), model.Invalid)
		w.behave("paused=out")
		w.replay(theFlow, out)
		w.pass(time.Second)
		w.wantCalls("1 taken, 0 declined, 0 discarded, 0 direct")
	})
}

func TestResultThatWaitsForItsEntityFreesOnlyItsSlot(t *testing.T) {
	inSagaWorld(t, true, func(w *sagaWorld) {
		w.start("$a code", "code=hangs")
		ctx, cancel := context.WithTimeout(w.t.Context(), 10*time.Second)
		defer cancel()
		open, release := w.rt.HoldSinkCalls(ctx, 0)
		release()
		if open != 1 || w.sinks.Statuses()[0].Calls > 0 {
			w.t.Errorf("%d calls are open, and the sink has %+v", open, w.sinks.Statuses())
		}
		w.pass(flowDeadline)
	})
}
