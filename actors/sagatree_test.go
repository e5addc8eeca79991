package actors_test

import (
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"writ/actors/apps/saga"
	"writ/base/model"
	nodev1 "writ/proto/writ/node/v1"
	recordv1 "writ/proto/writ/record/v1"
)

const vendorKeyWindow = 3 * time.Hour

// withKeyWindow runs sagas whose vendor remembers keys.
func withKeyWindow(t *testing.T, test func(w *sagaWorld)) {
	t.Helper()
	withSagas(t, func(w *sagaWorld) {
		w.behave("vendor=remembers")
		w.define(`{"tenants": ["t"], "vendor": {"remembers": true}}`)
		test(w)
	})
}

// wantNoneOpen also checks that no lane has anything left.
func (w *sagaWorld) wantNoneOpen() {
	w.t.Helper()
	noError(w.t, w.stores[0].TimersAfter(model.Ref{}, "", 1000, func(_ string, of model.Ref, _ string, t *recordv1.Timer) {
		if saga.IsOpen(t.GetSaga()) {
			w.t.Errorf("%v has the open saga %v", of, t.GetSaga())
		}
		for _, step := range t.GetSaga().GetSteps() {
			for _, r := range step.GetRequests() {
				if l := w.lane(of, ref(r.GetCall().GetKind(), r.GetCall().GetId())); l.GetConfirmed() != l.GetNumbered() {
					w.t.Errorf("the lane of %v is %v", r.GetCall(), l)
				}
			}
		}
	}))
}

func (w *sagaWorld) operateChild(action nodev1.ChangeSagaRequest_Action) error {
	req := &nodev1.ChangeSagaRequest{Entity: model.RecordRef(ref("flow", "1c")), Action: action}
	noError(w.t, w.stores[0].TimersAfter(ref("flow", "1c"), "", 100, func(_ string, _ model.Ref, _ string, t *recordv1.Timer) {
		if saga.IsOpen(t.GetSaga()) {
			req.Saga = t.GetSaga().GetId()
		}
	}))
	defer w.pass(time.Second)
	return w.rt.ChangeSaga(w.t.Context(), 0, req)
}

func TestKeyBelongsToOneSaga(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct{ first, behaviors, between, second, outcome, effects string }{
		"undone":                {"$a= b", "+b=reject", "", "$a= c", model.CallKeyUsed, "+$a -$a"},
		"undone, and deleted":   {"$a= b", "+b=reject", "delete", "$a=! c", model.CallKeyUsed, "+$a -$a"},
		"open together":         {"$a= wait", "", "", "c,$a=", model.CallKeyUsed, "+$a"},
		"completed":             {"$a=", "", "", "$a= c", model.CallKeyUsed, "+$a"},
		"completed, no undo":    {"$a=", "", "", "$a=! c", model.CallKeyUsed, "+$a"},
		"neither has an undo":   {"$a=!", "", "", "$a=! c", "done", "+$a +c"},
		"undone by a parent":    {"&$a=! b", "+b=reject", "", "&$a=! c", model.CallKeyUsed, "+$a -child"},
		"harmless, in a child":  {"&$a=. b", "+b=reject", "", "&$a=. c", "done", "+$a -child +c"},
		"irreversible":          {"$a=!", "", "", "$a= c", model.CallKeyUsed, "+$a"},
		"recovery":              {"$a=", "", "", "$a=? c", "done", "+$a $a:CALL_KEY_USED +c"},
		"recovery, and a query": {"$a=", "", "", "$a=,^b? c", "done", "+$a ^b $a:CALL_KEY_USED0 +c"},
		"declined":              {"$a=", "+$a=reject", "", "$a= c", "done", "+$a +c"},
		"another key":           {"$a= b", "+b=reject", "", "$c= d", "done", "+$a -$a +$c +d"},
		"derived":               {"$a b", "+b=reject", "window", "$a b", model.CallKeyUsed, "+$a -$a"},
		"derived, of completed": {"$a", "", "window", "$a", model.CallKeyUsed, "+$a"},
		"forgotten":             {"$a= b", "+b=reject", "key window", "$a= c", "done", "+$a -$a +$a +c"},
	} {
		t.Run(name, func(t *testing.T) {
			withKeyWindow(t, func(w *sagaWorld) {
				w.start(c.first, c.behaviors)
				switch c.between {
				case "delete":
					w.control("delete", "")
				case "window":
					w.pass(flowWindow + 5*time.Minute)
					w.control("complete", "") // the log's time must pass too
				case "key window":
					w.pass(vendorKeyWindow + time.Minute)
					clear(w.keys)
				}
				w.start(c.second, strings.ReplaceAll(c.behaviors, "=", "=not-"))
				w.want(c.second, c.outcome, c.effects)
				w.pass(vendorKeyWindow + flowWindow)
				if names, err := w.stores[0].TimerNames(theFlow, 1); len(names) > 0 || err != nil {
					w.t.Errorf("the entity still has %v, %v", names, err)
				}
			})
		})
	}
}

func TestSagaThatIsRefusedAtOnceAnswersItsCaller(t *testing.T) {
	inSagaWorld(t, true, func(w *sagaWorld) {
		w.define(`{"tenants": ["t"], "vendor": {"remembers": true}}`)
		w.start("$a= b", "+b=reject")
		w.start("$a=", "")
		w.want("$a=", model.CallKeyUsed, "+$a -$a")
		w.wantNoneOpen()
	}, "handlers=none vendor=remembers")
}

func TestStoppedSagaWaitsOnlyForWhatItNeeds(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct{ script, behaviors, effects string }{
		"harmless, failing":          {"a $b.", "+$b=fails", "+a -a"},
		"harmless, in an undo's way": {"$b1 $b2.", "+$b2=fails", "+$b1 -$b1"},
		"harmless, parked":           {"$b1 $b2.", "+$b2=parks", "+$b1 -$b1"},
		"harmless entity":            {"a b.", "+b=late", "+a +b -a"},
		"unsent":                     {"a $b!", "+$b=sleeps", "+a -a"},
		"unsent, in a parked lane":   {"a b", "+b=panic", "+a -a"},
		"undo without an answer":     {"a $b%", "+$b=fails", "+a -$b -a"},
	} {
		t.Run(name, func(t *testing.T) {
			withKeyWindow(t, func(w *sagaWorld) {
				w.start(c.script, c.behaviors)
				w.pass(20 * time.Second)
				w.control("cancel", "")
				w.want(c.script, model.SagaCancelled, c.effects)
				w.wantNoneOpen()
			})
		})
	}
}

func TestCallThatWaitsForASlotIsWithdrawn(t *testing.T) {
	withKeyWindow(t, func(w *sagaWorld) {
		w.define(`{"tenants": ["t"], "vendor": {"remembers": true}, "concurrency": 1}`)
		w.start("$a#x", "+$a=late")
		w.outcome("$b!")
		w.pass(time.Second)
		w.control("cancel", "")
		if got := w.outcome("$b!"); got != model.SagaCancelled {
			w.t.Errorf("the saga is %s", got)
		}
	})
}

func TestCallInDoubtIsNotWithdrawn(t *testing.T) {
	withKeyWindow(t, func(w *sagaWorld) {
		w.start("a $b", "+$b=fails")
		w.control("cancel", "")
		w.want("a $b", stillOpen, "+a")
		w.behave("+$b=")
		w.pass(flowDeadline)
		w.want("a $b", model.SagaCancelled, "+a +$b -$b -a")
	})
}

// The commit of the withdrawal is the last thing that the old leader does.
func TestUndoIsNotStuckBehindAGivenUpCallAfterACrash(t *testing.T) {
	withKeyWindow(t, func(w *sagaWorld) {
		w.start("$b1 $b2.", "+$b2=parks")
		w.leaderships[0].hold()
		w.later(submitted{ref: theFlow, key: "cancel", command: &text{Value: "cancel"}})
		w.held(0, 1)
		w.leaderships[0].stop()
		w.lead(0)
		w.pass(3 * flowDeadline)
		w.wantNoneOpen()
	})
}

func TestUnansweredRequests(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct{ script, behaviors, outcome, effects string }{
		"timeout alone waits":    {"$b.~? c", "+$b=fails", stillOpen, ""},
		"given up":               {"a $b.~*", "+$b=fails", model.RequestUnanswered, "+a -a"},
		"given up, and recovers": {"$b.~*? c", "+$b=fails", "done", "$b:REQUEST_UNANSWERED +c"},
		"unknown, undone anyway": {"a $b%? c", "+$b=parks", model.RequestUnanswered, "+a -$b -a"},
		"give up with an undo":   {"$b~*", "", "HANDLER_PANIC", ""},
	} {
		t.Run(name, func(t *testing.T) {
			withKeyWindow(t, func(w *sagaWorld) {
				w.start(c.script, c.behaviors)
				w.pass(20 * time.Second)
				w.want(c.script, c.outcome, c.effects)
			})
		})
	}
}

func TestChildrenBelongToTheirParent(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct{ script, behaviors, control, outcome, effects string }{
		"cancelled":            {"a &b/wait/$c!", "", "cancel", model.SagaCancelled, "+a +b -b -a"},
		"grandchild":           {"a &b/&c|wait", "", "cancel", model.SagaCancelled, "+a +b +c -c -b -a"},
		"harmless child":       {"@b/sleep/$c!", "", "cancel", model.SagaCancelled, "+b -b"},
		"deadline":             {"sleep &extend/b/sleep/$c!", "", "", model.SagaDeadline, "+b -b"},
		"sibling":              {"&b/sleep/$c!,$d", "+$d=slowly-rejects", "", model.RequestDeclined, "+b -b"},
		"past an irreversible": {"&$b!/sleep/c", "", "cancel", model.SagaCancelled, "+$b +c -child"},
		"own undos":            {"a :b/$c d", "+d=reject", "", "NO", "+a +b +$c -$c -b -a"},
		"own undos, nested":    {":b/:c|$d e", "+e=reject", "", "NO", "+b +c +$d -$d -c -b"},
		"own undos, completed": {":b/:c d", "", "", "done", "+b +c +d"},
		"own undos, no step":   {": d", "+d=reject", "", "NO", ""},
	} {
		t.Run(name, func(t *testing.T) {
			withSagas(t, func(w *sagaWorld) {
				w.start(c.script, c.behaviors)
				if c.control != "" {
					w.control(c.control, "")
				}
				w.pass(2 * flowDeadline)
				w.want(c.script, c.outcome, c.effects)
				w.wantNoneOpen()
			})
		})
	}
}

func TestParentOfAChildThatHasShippedGoesForward(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct{ script, behaviors, outcome, effects, status string }{
		"later refusal":        {"a :b! d", "+d=reject", stillOpen, "+a +b", "stuck step2 refused_after_irreversible"},
		"grandchild":           {"a ::b! d", "+d=reject", stillOpen, "+a +b", "stuck step2 refused_after_irreversible"},
		"deadline":             {"a :$b! d", "+$b=late", "done", "+a +$b +d", ""},
		"refused sibling":      {"a :b!,$c", "+$c=slowly-rejects", stillOpen, "+a +b", "stuck step1 refused_after_irreversible"},
		"cancelled sibling":    {":$b!,:extend/sleep/sleep? d", "+$b=late", "done", "+$b 1c:SAGA_CANCELLED1 +d", ""},
		"withdrawn sibling":    {":$b!,c", "+$b=late +c=wait", stillOpen, "+$b", "running start"},
		"given-up sibling":     {":$b!,$c.? d", "+$b=late +$c=fails", "done", "+$b $c:REQUEST_UNANSWERED1 +d", ""},
		"sibling with an undo": {":$b!,$c%? d", "+$b=late +$c=fails", stillOpen, "+$b", "stuck start unknown_outcome"},
	} {
		t.Run(name, func(t *testing.T) {
			withKeyWindow(t, func(w *sagaWorld) {
				w.start(c.script, c.behaviors)
				w.pass(2 * flowDeadline)
				w.want(c.script, c.outcome, c.effects)
				if c.outcome != stillOpen {
					w.wantNoneOpen()
					return
				}
				w.wantStatus(c.status)
				w.control("cancel", model.SagaIrreversible)
			})
		})
	}
}

// dropChildReports changes the sagas in a record to what format 8 has stored.
func dropChildReports(r *recordv1.Record) (err error) {
	for _, m := range r.GetCommit().GetMutations() {
		timer := &recordv1.Timer{}
		if m.GetValue().GetType() != string(proto.MessageName(timer)) {
			continue
		}
		if err := proto.Unmarshal(m.GetValue().GetData(), timer); err != nil {
			return err
		}
		for _, step := range timer.GetSaga().GetSteps() {
			for _, request := range step.GetRequests() {
				request.ChildReports = false
			}
		}
		if m.Value.Data, err = proto.Marshal(timer); err != nil {
			return err
		}
	}
	return nil
}

// These children have answered as in format 8, which says nothing of irreversible requests.
func TestParentAsksTheChildrenThatHaveNotReported(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct{ script, outcome, effects string }{
		"reversible":    {"a ::b wait?", model.SagaCancelled, "+a +b -b -a"},
		"child":         {"a :b! wait?", "done", "+a +b :WAIT_TIMEOUT"},
		"grandchild":    {"a ::b! wait?", "done", "+a +b :WAIT_TIMEOUT"},
		"earlier child": {":b! :c wait?", "done", "+b +c :WAIT_TIMEOUT"},
	} {
		t.Run(name, func(t *testing.T) {
			withSagas(t, func(w *sagaWorld) {
				w.transport.set(func(req *nodev1.DeliverRequest, deliver deliverFunc) (*nodev1.DeliverResponse, error) {
					for _, event := range req.GetRows() {
						if event.GetAnswers() != nil {
							event.Answers.Irreversible = false
						}
					}
					return deliver()
				})
				for _, l := range w.leaderships {
					l.fail(func(r *recordv1.Record) (error, bool) { return dropChildReports(r), true })
				}
				w.start(c.script, "")
				w.transport.set(nil)
				for i := range w.leaderships {
					w.lead(i) // it reads the sagas as they are stored
				}
				w.control("cancel", "")
				w.pass(flowDeadline)
				w.want(c.script, c.outcome, c.effects)
				w.wantNoneOpen()
			})
		})
	}
}

func TestRefusalAdvisesANewKeyOnlyAfterAnUndo(t *testing.T) {
	t.Parallel()
	for first, want := range map[string][2]string{
		"$a= b":    {"was undone", "name a new key"},
		"$a=. b":   {"was undone", "reject a repeated command"},
		"$a=":      {"has completed", "reject a repeated command"},
		"$a= wait": {"is open", "reject a repeated command"},
	} {
		t.Run(first, func(t *testing.T) {
			withKeyWindow(t, func(w *sagaWorld) {
				w.start(first, "+b=reject")
				res, err := w.submit(submitted{ref: theFlow, key: "second", command: &told{Text: "$a= c"}})
				if got := res.GetRejection().GetMessage(); !strings.Contains(got, want[0]) || !strings.Contains(got, want[1]) {
					w.t.Errorf("got %v, %v; want %q", res, err, want)
				}
			})
		})
	}
}

func TestClaimDoesNotDelayExpiry(t *testing.T) {
	t.Parallel()
	for _, idle := range []time.Duration{vendorKeyWindow / 3, vendorKeyWindow * 2} {
		t.Run(idle.String(), func(t *testing.T) {
			inSagaWorld(t, true, func(w *sagaWorld) {
				w.define(`{"tenants": ["t"], "vendor": {"remembers": true}}`)
				w.start("$a=", "")
				w.pass(flowWindow + idle*5/4)
				if _, rec := w.stored(theFlow); !rec.GetDeleted() {
					w.t.Fatalf("the entity has not expired: %v", rec)
				}
				if idle < vendorKeyWindow {
					w.start("$a= c", "")
					w.want("$a= c", model.CallKeyUsed, "+$a")
				}
			}, "vendor=remembers idle="+idle.String())
		})
	}
}

func TestSkippedUndoOfAChildAbandonsItsParent(t *testing.T) {
	withSagas(t, func(w *sagaWorld) {
		w.start("a :b wait", "-b=reject")
		wantReason(w.t, w.operateChild(nodev1.ChangeSagaRequest_CANCEL), model.Invalid)
		w.control("cancel", "")
		noError(w.t, w.operateChild(nodev1.ChangeSagaRequest_SKIP))
		w.want("a :b wait", model.ReplyAbandoned, "+a +b -a")
	})
}

func TestRestoreIsJudgedByTree(t *testing.T) {
	t.Parallel()
	const (
		undo, proceed    = nodev1.ChangeSagaRequest_UNDO, nodev1.ChangeSagaRequest_CONTINUE
		happened, failed = nodev1.ChangeSagaRequest_SETTLE_HAPPENED, nodev1.ChangeSagaRequest_SETTLE_FAILED
	)
	for name, c := range map[string]struct {
		script           string
		action, verdict  nodev1.ChangeSagaRequest_Action
		outcome, effects string
	}{
		"continued":            {"&:b|sleep/c d", proceed, 0, "done", "+b +c +d"},
		"own undos":            {":$b/:$c|wait", undo, 0, model.SagaCancelled, "+$b +$c -$c -$b"},
		"own undos, finished":  {":$b wait", undo, 0, model.SagaCancelled, "+$b -$b"},
		"no undo":              {"@$b/wait", undo, 0, model.SagaCancelled, "+$b -$b"},
		"refunded by a parent": {"&a/$b/wait", undo, happened, model.SagaCancelled, "+a +$b -a"},
		"not refunded":         {"&a/$b/wait", undo, failed, model.SagaCancelled, "+a +$b -$b -a"},
	} {
		t.Run(name, func(t *testing.T) {
			withSagas(t, func(w *sagaWorld) {
				w.start(c.script, "")
				w.restore()
				w.epochs()
				noError(w.t, w.operate(c.action, ""))
				w.pass(40 * time.Second)
				if c.verdict != 0 {
					w.want(c.script, stillOpen, "+a +$b")
					noError(w.t, w.operateChild(c.verdict))
				}
				w.want(c.script, c.outcome, c.effects)
				w.wantNoneOpen()
			})
		})
	}
}

// The child's undo goes to a depot, which calls the vendor.
func TestDoubtTravelsWithAnUndo(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		script, how string
		doubted     bool
	}{
		"at once":           {"a &b/wait", "calls", true},
		"from a timer":      {"a &b/wait", "calls-later", true},
		"no parent's undo":  {"a :b/wait", "calls", false},
		"the parent's undo": {"b &a/wait", "calls", false},
	} {
		t.Run(name, func(t *testing.T) {
			withKeyWindow(t, func(w *sagaWorld) {
				w.start(c.script, "-b="+c.how)
				now := time.Now().UnixNano()
				w.restoreAs(&nodev1.Restore{Epoch: 2, CutAt: now, RestoredAt: now, ResumedAt: now + int64(time.Second), RepeatCalls: true})
				w.epochs()
				noError(w.t, w.operate(nodev1.ChangeSagaRequest_UNDO, ""))
				w.pass(20 * time.Second)
				w.mu.Lock()
				called := slices.Contains(w.effects, "-$b")
				w.mu.Unlock()
				parked := w.lane(ref("depot", "b"), ref("out", "b")).GetParkCode() == recordv1.Park_UNKNOWN_EFFECT
				if called == c.doubted || parked != c.doubted || w.outcome(c.script) != model.SagaCancelled {
					w.t.Errorf("called: %v, parked: %v, sagas: %v", called, parked, w.sagas())
				}
			})
		})
	}
}

// A call in doubt would park here, because this vendor knows no keys.
func TestCallAfterTheOldClusterHasStoppedIsNotInDoubt(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		script  string
		outage  time.Duration
		outcome string
	}{
		"sleep ends later":        {"extend sleep $a", 10 * time.Second, "done"},
		"sleep had ended":         {"extend sleep $a", time.Minute, stillOpen},
		"second sleep ends later": {"extend sleep sleep $a", time.Minute, "done"},
		"child sleeps":            {"extend &sleep $a", 10 * time.Second, "done"},
	} {
		t.Run(name, func(t *testing.T) {
			withSagas(t, func(w *sagaWorld) {
				w.start(c.script, "")
				now := time.Now()
				w.restoreAs(&nodev1.Restore{Epoch: 2, CutAt: now.UnixNano(), RestoredAt: now.UnixNano(), ResumedAt: now.Add(c.outage).UnixNano()})
				w.epochs()
				w.pass(c.outage)
				noError(w.t, w.operate(nodev1.ChangeSagaRequest_CONTINUE, ""))
				w.pass(2 * flowDeadline)
				if got := w.outcome(c.script); got != c.outcome {
					w.t.Errorf("the saga is %s: %v", got, w.sagas())
				}
			})
		})
	}
}

// epochs lets later events carry the epoch of the restore, which these stores do not take on.
func (w *sagaWorld) epochs() {
	w.transport.set(func(req *nodev1.DeliverRequest, deliver deliverFunc) (*nodev1.DeliverResponse, error) {
		for _, event := range req.GetRows() {
			event.Epoch = 2
		}
		return deliver()
	})
}

func TestRecoveryGetsAllResults(t *testing.T) {
	withSagas(t, func(w *sagaWorld) {
		w.start("a,$b,$c?", "+$c=slowly-rejects results=note")
		w.pass(5 * time.Second)
		w.mu.Lock()
		slices.Sort(w.effects[:2]) // the requests of a join take effect in any order
		w.mu.Unlock()
		w.want("a,$b,$c?", "done", `+$b +a $c:REQUEST_DECLINED2 +a for 1|$b|REQUEST_DECLINED {"text": "$c"}`)
		w.outcome("$c")
		w.pass(time.Second)
		res, err := w.submit(submitted{ref: theFlow, key: "$c.", command: &told{Text: "$c"}})
		if err != nil || res.GetRejection() == nil || strings.Contains(res.String(), "text") {
			w.t.Errorf("the client gets %v, %v", res, err)
		}
	})
}

func TestApplicationLearnsOfEffectsThatRemain(t *testing.T) {
	t.Parallel()
	for action, want := range map[nodev1.ChangeSagaRequest_Action]string{
		nodev1.ChangeSagaRequest_SKIP:    "+a +b -a UNDO_SKIPPED:-3",
		nodev1.ChangeSagaRequest_ABANDON: "+a +b SAGA_ABANDONED:3",
	} {
		t.Run(action.String(), func(t *testing.T) {
			withSagas(t, func(w *sagaWorld) {
				w.start("a b c", "+c=reject -b=reject abandoned=note")
				noError(w.t, w.operate(action, ""))
				w.want("a b c", model.ReplyAbandoned, want)
			})
		})
	}
}

func TestBrokenHandlerCannotPreventAbandoning(t *testing.T) {
	withSagas(t, func(w *sagaWorld) {
		w.start("a wait", "abandoned=panic")
		noError(w.t, w.operate(nodev1.ChangeSagaRequest_ABANDON, ""))
		w.pass(flowDeadline)
		w.wantStatus("stuck abandoned step_failed")
		noError(w.t, w.operate(nodev1.ChangeSagaRequest_ABANDON, ""))
		w.want("a wait", model.ReplyAbandoned, "+a")
	})
}

// The vendor fails the test if a key repeats.
func TestSagaCanPollForLong(t *testing.T) {
	withSagas(t, func(w *sagaWorld) {
		const polls = 2*saga.MaxSteps + 10
		w.polls = polls
		w.start("$b poll c", "+c=reject")
		w.want("$b poll c", "NO", "+$b "+strings.Repeat("+$p ", polls)+"-$b")
		if n := len(w.sagas()[0].GetSaga().GetSteps()); n > saga.MaxSteps {
			w.t.Errorf("the saga keeps %d steps", n)
		}
	})
}
