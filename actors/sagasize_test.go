package actors_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"writ/actors/apps/saga"
	"writ/base/model"
	nodev1 "writ/proto/writ/node/v1"
)

// largestTold returns a message of exactly the largest size that a saga can have.
func largestTold() *told {
	m := &told{Text: strings.Repeat("x", model.MaxMessage)}
	m.Text = m.GetText()[proto.Size(m)-model.MaxMessage:]
	return m
}

func TestSagaWithLargeReplies(t *testing.T) {
	t.Parallel()
	eight := func(request string) string { return strings.Repeat(request+",", 7) + request }
	for name, c := range map[string]struct {
		script, behaviors, outcome string
		effects                    int
		says                       string
	}{
		"entity":           {"a b", "+a=fills", "done", 2, ""},
		"query":            {"^a b", "^a=fills", "done", 2, ""},
		"sink":             {"$a b", "+$a=fills", "done", 2, ""},
		"sink, too large":  {"$a b", "+$a=overflows", stillOpen, 1, fmt.Sprint(2*model.MaxMessage, " bytes, and the limit is ", model.MaxMessage)},
		"join of entities": {eight("a."), "+a=fills", stillOpen, 8, fmt.Sprint("the limit is ", saga.MaxStored)},
		"join of sinks":    {eight("$a."), "+$a=fills", stillOpen, 8, fmt.Sprint("the limit is ", saga.MaxStored)},
		"join of queries":  {eight("^a"), "^a=fills", string(model.TooLarge), 8, fmt.Sprint("the limit is ", saga.MaxStored)},
		"loop":             {"poll", "+$p=fills", "done", 10, ""},
		"irreversible":     {"b! $a $a $a $a", "+$a=fills", "done", 5, ""},
	} {
		t.Run(name, func(t *testing.T) {
			inSagaWorld(t, true, func(w *sagaWorld) {
				w.polls = 10
				w.start(c.script, c.behaviors)
				w.pass(5 * time.Second)
				stored := w.sagas()[0]
				size, calls := proto.Size(stored), saga.Pending(stored.GetSaga())
				says := stored.GetSaga().GetFailure().GetMessage()
				for _, at := range calls {
					says += at.Call.GetRefusal().GetMessage()
				}
				got := w.outcome(c.script)
				w.mu.Lock()
				defer w.mu.Unlock()
				if got != c.outcome || len(w.effects) != c.effects || !strings.Contains(says, c.says) || size > saga.MaxStored {
					w.t.Errorf("the saga is %s after %q, has %d bytes, and says %q", got, w.effects, size, says)
				}
			})
		})
	}
}

func TestOperatorReplacesAReplyThatIsTooLarge(t *testing.T) {
	withSagas(t, func(w *sagaWorld) {
		w.start("$a b", "+$a=overflows")
		w.wantStatus("stuck start unreadable_reply")
		wantReason(w.t, w.operate(nodev1.ChangeSagaRequest_RETRY, ""), model.Invalid)
		noError(w.t, w.operate(nodev1.ChangeSagaRequest_SETTLE_HAPPENED, `{"text": "$a"}`))
		w.want("$a b", "done", "+$a +b")
	})
}

func TestLargeSignalsLeaveRoomForSteps(t *testing.T) {
	inSagaWorld(t, true, func(w *sagaWorld) {
		w.start("sleep wait", "")
		signal := "signal" + strings.Repeat(" ", model.MaxMessage-20)
		w.control(signal, "")
		w.control(signal, "")
		w.control(signal, string(model.NotYet))
		w.pass(40 * time.Second)
		w.want("sleep wait", "done", "")
	})
}
