package actors_test

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"writ/base/model"
	nodev1 "writ/proto/writ/node/v1"
	recordv1 "writ/proto/writ/record/v1"
)

func TestSagaAsksQueries(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct{ script, behaviors, outcome, effects string }{
		"alone":              {"^a b", "", "done", "^a +b"},
		"refused":            {"b ^a", "^a=reject", "INVALID", "+b -b"},
		"beside a request":   {"^a,$b?", "+$b=slowly-rejects results=note", "done", `^a $b:REQUEST_DECLINED1 seen a|REQUEST_DECLINED {"text": "$b"}`},
		"fails till the end": {"b ^a", "^a=panic", model.SagaDeadline, "+b -b"},
	} {
		t.Run(name, func(t *testing.T) {
			withSagas(t, func(w *sagaWorld) {
				w.start(c.script, c.behaviors)
				w.pass(flowDeadline)
				w.want(c.script, c.outcome, c.effects)
				_, asked := w.stored(ref("depot", "a"))
				if there, back := w.lane(theFlow, ref("depot", "a")), w.lane(ref("depot", "a"), theFlow); asked != nil || there != nil || back != nil {
					w.t.Errorf("the query has left %v, and the lanes %v and %v", asked, there, back)
				}
			})
		})
	}
}

func TestAnswersToQueriesShareACommit(t *testing.T) {
	withSagas(t, func(w *sagaWorld) {
		w.start("^a,^b,^c,^d", "")
		w.wantState(theFlow, 2, 2)
	})
}

func TestLostQueryIsAskedAgain(t *testing.T) {
	withSagas(t, func(w *sagaWorld) {
		w.transport.set(func(*nodev1.DeliverRequest, deliverFunc) (*nodev1.DeliverResponse, error) {
			<-time.After(20 * time.Second)
			return nil, errors.New("no way")
		})
		w.start("^a b", "")
		w.transport.set(nil)
		w.leaderships[0].stop()
		w.lead(0)
		w.want("^a b", "done", "^a +b")
		w.pass(time.Minute)
	})
}

func TestQueryWaitsWhileItsSagaIsHeld(t *testing.T) {
	withSagas(t, func(w *sagaWorld) {
		w.transport.cut()
		w.start("^a b", "")
		w.restore()
		w.transport.set(nil)
		w.pass(flowDeadline)
		w.want("^a b", stillOpen, "")
		noError(w.t, w.operate(nodev1.ChangeSagaRequest_CONTINUE, ""))
		w.want("^a b", "done", "^a +b")
	})
}

// logged runs a script, and returns the records and the bytes that it has logged for the saga's entity.
func (w *sagaWorld) logged(script string) (records, bytes int) {
	w.logs[0].observe(func(r *recordv1.Record) {
		if r.GetCommit().GetEntity().GetKind() == theFlow.Kind {
			records, bytes = records+1, bytes+proto.Size(r)
		}
	})
	w.start(script, "")
	if got := w.outcome(script); got != "done" {
		w.t.Fatalf("%q is %s", script, got)
	}
	w.logs[0].observe(nil)
	return records, bytes
}

func TestSagaLogsBytesInProportionToItsSize(t *testing.T) {
	withSagas(t, func(w *sagaWorld) {
		join := func(n int) string {
			var requests []string
			for i := range n {
				requests = append(requests, fmt.Sprintf("%c", 'A'+i%26+i/26*32))
			}
			return strings.Join(requests, ",")
		}
		// Each answer arrives alone, which is the worst case.
		w.transport.set(func(req *nodev1.DeliverRequest, deliver deliverFunc) (*nodev1.DeliverResponse, error) {
			<-time.After(time.Duration(req.GetRows()[0].GetAnswers().GetCall()) * 10 * time.Millisecond)
			return deliver()
		})
		_, narrow := w.logged(join(4))
		if _, wide := w.logged(join(48)); wide/48 > narrow/4 {
			w.t.Errorf("a request takes %d bytes in a join of 48, and %d in one of 4", wide/48, narrow/4)
		}
		w.transport.set(nil)
		w.polls = 10
		_, short := w.logged("poll#short")
		w.polls = 200
		if _, long := w.logged("poll#long"); long/200 > short/10 {
			w.t.Errorf("a step takes %d bytes in a saga of 200, and %d in one of 10", long/200, short/10)
		}
	})
}

func TestAnswersThatArriveTogetherShareARecord(t *testing.T) {
	withSagas(t, func(w *sagaWorld) {
		if records, _ := w.logged("a1" + strings.Repeat(",a2", 47)); records > 8 {
			w.t.Errorf("a join of 48 has taken %d records", records)
		}
	})
}

func TestRequestsAndAnswersDoNotPause(t *testing.T) {
	withSagas(t, func(w *sagaWorld) {
		w.start("a,b,c d,e,$f g", "")
		if steps := w.sagas()[0].GetSaga().GetSteps(); steps[len(steps)-1].GetAt() != steps[0].GetAt() {
			w.t.Errorf("the saga has taken %v of virtual time", time.Duration(steps[len(steps)-1].GetAt()-steps[0].GetAt()))
		}
	})
}
