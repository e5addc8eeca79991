package actors_test

import (
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"writ/actors"
	"writ/base/model"
	nodev1 "writ/proto/writ/node/v1"
	recordv1 "writ/proto/writ/record/v1"
	sinkv1 "writ/proto/writ/sink/v1"
)

// The processor charges and breaks every second connection, and the cluster loses every
// second confirmation.
func TestSinkChargesOnce(t *testing.T) {
	t.Parallel()
	const events = 20
	w := newSinkWorld(t, keyedSink, func(n int, _ http.ResponseWriter, _ *http.Request) int { return (n + 1) % 2 * http.StatusCreated })
	var deliveries atomic.Int64
	w.transport.set(func(_ *nodev1.DeliverRequest, deliver deliverFunc) (*nodev1.DeliverResponse, error) {
		answer, err := deliver()
		if deliveries.Add(1)%2 == 0 {
			return nil, errors.New("lost")
		}
		return answer, err
	})
	w.emit(asker, events)
	a := w.answered(events)
	w.wantRequests(2*events, events)
	if !a.GetTaken() || !a.GetReplayed() || a.GetAttempts() != 2 || a.GetStatus() != http.StatusCreated ||
		a.GetEventId() != w.requests()[0] || unpack(t, a.GetEvent()) != 1 || !strings.HasPrefix(string(a.GetBody()), "receipt") {
		t.Errorf("answer: %v", a)
	}
	if l := w.ledger(); l.GetCounts().GetTaken() != events || len(l.GetPending()) != 0 || w.metrics.get("calls replayed") != events {
		t.Errorf("%d replays; ledger: %v", w.metrics.get("calls replayed"), l)
	}
}

func TestSinkMarksOnlyWhatWasTaken(t *testing.T) {
	t.Parallel()
	w := newSinkWorld(t, hookSink, statuses(200, 200, 503, 0, 200, http.StatusGone))
	w.emit(teller, 6)
	w.wantParked(teller, "410")
	w.wantRequests(6, 4)
	w.operate(teller, &recordv1.LaneUpdate{Change: &recordv1.LaneUpdate_Skip{Skip: 4}})
	w.replay(teller)
	w.drained(teller, outlet, 6)
	w.wantRequests(8, 6)
	if c := w.ledger().GetCounts(); c.GetTaken() != 5 || c.GetSkipped() != 1 || w.lane(outlet, teller) != nil {
		t.Errorf("counts %v; answers %v", c, w.lane(outlet, teller))
	}
}

func TestSinkMarksABatchInOneCommit(t *testing.T) {
	t.Parallel()
	w := newSinkWorld(t, hookSink, statuses())
	w.emit(teller, 30)
	w.drained(teller, outlet, 30)
	w.wantRequests(30, 30)
	if rec, err := w.stores[0].Entity(outlet); err != nil || rec.GetVersion() != 1 {
		t.Errorf("%d commits, %v", rec.GetVersion(), err)
	}
}

func TestSinkRepeatsAnOpenCallInANewTerm(t *testing.T) {
	t.Parallel()
	w := newSinkWorld(t, keyedSink, statuses(hangs))
	w.emit(asker, 1)
	w.awaitRequests(1)
	if open := w.ledger().GetPending(); len(open) != 1 || open[0].GetState() != sinkv1.Call_OPEN || !open[0].GetInDoubt() {
		t.Fatalf("the call has left, and the store has %v", open)
	}
	wantReason(t, w.settle(1, sinkv1.Call_TAKEN), model.Invalid)
	w.ahead.Store(int64(21 * time.Hour))
	w.lead(0)
	w.answered(1)
	w.wantRequests(2, 1)
}

func TestSinkParksWhatItCannotRepeat(t *testing.T) {
	t.Parallel()
	for reason, tt := range map[string]struct {
		first, then string
		ahead       time.Duration
	}{
		"forgets its key":     {keyedSink, keyedSink, 22 * time.Hour},
		"a clock is wrong":    {keyedSink, keyedSink, -3 * time.Hour},
		"would not recognise": {keylessSink, keylessSink, 0},
		"have changed":        {keyedSink, strings.Replace(keyedSink, "URL", "URL/v2", 1), 0},
	} {
		for commitResult, requests := range map[sinkv1.Call_State]int{sinkv1.Call_TAKEN: 2, sinkv1.Call_OPEN: 3} {
			t.Run(fmt.Sprint(reason, "/", commitResult), func(t *testing.T) {
				t.Parallel()
				w := newSinkWorld(t, tt.first, statuses(hangs))
				w.emit(asker, 2)
				w.awaitRequests(1)
				w.define(tt.then)
				w.ahead.Store(int64(tt.ahead))
				w.lead(0)
				w.wantParked(asker, reason)
				w.replay(asker) // a replay is no verdict
				w.wantParked(asker, "UNKNOWN_EFFECT")
				w.wantRequests(1, 1)

				wantReason(t, w.settle(2, commitResult), model.Invalid)
				noError(t, errors.Join(w.settle(1, commitResult), w.settle(1, commitResult)))
				wantReason(t, w.settle(1, sinkv1.Call_REFUSED), model.Invalid)
				w.replay(asker)
				if a := w.answered(2); !a.GetTaken() || a.GetSettled() != (commitResult == sinkv1.Call_TAKEN) {
					t.Errorf("answer: %v", a)
				}
				w.wantRequests(requests, 2)
			})
		}
	}
}

// An attempt that surely had no effect does not clear the doubt of an earlier one.
func TestSinkKeepsItsDoubt(t *testing.T) {
	t.Parallel()
	w := newSinkWorld(t, keyedSink, func(n int, reply http.ResponseWriter, _ *http.Request) int {
		reply.Header().Del("Idempotent-Replayed")
		return min(n-1, 1) * http.StatusTooManyRequests
	})
	w.emit(asker, 1)
	w.awaitTrouble(asker, "429")
	w.awaitTrouble(asker, "OUTCOME_UNKNOWN")
	w.ahead.Store(int64(24 * time.Hour))
	w.wantParked(asker, "UNKNOWN_EFFECT")
}

func TestSinkDoubtsTheRefusalOfARepetition(t *testing.T) {
	t.Parallel()
	receive := statuses(0, http.StatusPaymentRequired, 0, http.StatusNotFound)
	w := newSinkWorld(t, keyedSink, func(n int, reply http.ResponseWriter, r *http.Request) int {
		reply.Header().Del("Idempotent-Replayed")
		return receive(n, reply, r)
	})
	w.emit(asker, 2)
	w.wantParked(asker, "says nothing of the earlier attempt")
	if a := w.answered(1); a.GetStatus() != http.StatusPaymentRequired {
		t.Errorf("answer: %v", a)
	}
}

func TestSinkParksAStoredFailureAsUnknown(t *testing.T) {
	t.Parallel()
	w := newSinkWorld(t, keyedSink, statuses(500, 500))
	w.emit(asker, 1)
	w.wantParked(asker, "UNKNOWN_EFFECT")
	noError(t, w.settle(2, sinkv1.Call_REFUSED))
	w.replay(asker)
	if a := w.answered(1); a.GetTaken() || !a.GetSettled() {
		t.Errorf("answer: %v", a)
	}
	w.wantRequests(2, 1)
}

// A declined card is an answer for a kind that handles answers, and else parks the lane.
func TestSinkDeclined(t *testing.T) {
	t.Parallel()
	w := newSinkWorld(t, keyedSink, statuses(slices.Repeat([]int{http.StatusPaymentRequired}, 9)...))
	w.emit(asker, 1)
	if a := w.answered(1); a.GetTaken() || a.GetStatus() != http.StatusPaymentRequired {
		t.Errorf("answer: %v", a)
	}
	w.emit(teller, 1)
	w.wantParked(teller, "402")
	w.wantRequests(9, 2)
}

func TestSinkCutsAnAnswerOverALimit(t *testing.T) {
	t.Parallel()
	w := newSinkWorld(t, keyedSink, statuses(), func(c *actors.Config) {
		c.Limits = actors.DefaultLimits()
		c.Limits.Event = 1000
	})
	w.emit(asker, 1)
	if a := w.answered(1); !a.GetTaken() || !a.GetCut() {
		t.Errorf("answer: %v", a)
	}
	w.wantRequests(1, 1)
}

func TestSinkGivesUpAfterItsTime(t *testing.T) {
	t.Parallel()
	var status atomic.Int64
	status.Store(http.StatusServiceUnavailable)
	w := newSinkWorld(t, hookSink, func(int, http.ResponseWriter, *http.Request) int { return int(status.Load()) })
	w.emit(teller, 1)
	w.awaitRequests(2)
	w.ahead.Store(int64(72 * time.Hour))
	w.wantParked(teller, "tried for 72h")
	status.Store(http.StatusOK)
	w.replay(teller)
	w.drained(teller, outlet, 1)
}

func TestSinkRetryAfterHoldsAllLanes(t *testing.T) {
	t.Parallel()
	w := newSinkWorld(t, hookSink, func(_ int, reply http.ResponseWriter, _ *http.Request) int {
		reply.Header().Set("Retry-After", "1000")
		return http.StatusTooManyRequests
	})
	w.emit(teller, 1)
	w.awaitTrouble(teller, "429")
	w.emit(asker, 1)
	w.awaitTrouble(asker, "backing off")
	w.wantRequests(1, 1)
}

// Nothing that an operator does to a sink loses a waiting event, except to discard it.
func TestSinkKeepsWaitingEvents(t *testing.T) {
	t.Parallel()
	w := newSinkWorld(t, hookSink, statuses())
	w.change(&nodev1.ChangeDefinitionsRequest{Pause: []string{"out"}})
	w.emit(teller, 2)
	w.awaitTrouble(teller, "paused")
	w.change(&nodev1.ChangeDefinitionsRequest{Remove: []string{"out"}})
	w.wantParked(teller, "not defined")
	w.define(`{"tenants": ["other"], "webhook": {"url": "URL"}}`)
	w.replay(teller)
	w.wantParked(teller, `tenant "t"`)
	w.define(`{"webhook": {"url": "URL", "secret": "secret:missing"}}`)
	w.replay(teller)
	w.awaitTrouble(teller, `node n1: secret "missing"`)
	w.wantRequests(0, 0)
	w.define(hookSink)
	w.drained(teller, outlet, 2)

	w.define(`{"discard": true, "webhook": {"url": "URL"}}`)
	w.emit(asker, 3)
	if a := w.answered(3); a.GetTaken() || w.ledger().GetCounts().GetDiscarded() != 3 {
		t.Errorf("answer %v, ledger %v", a, w.ledger())
	}
	w.wantRequests(2, 2)
}

func TestSinkSubscribes(t *testing.T) {
	t.Parallel()
	w := newSinkWorld(t, `{"webhook": {"url": "URL"},
		"subscribe": {"asker": ["google.protobuf.Int64Value"], "delayer": ["*"], "teller": ["writ.sink.v1.Request"]}}`, statuses())
	foreign, delayer := model.Ref{Tenant: "other", Kind: "asker", ID: "1"}, ref("delayer", "1")
	for _, from := range []model.Ref{teller, foreign, delayer} {
		w.must(from, "k", &text{Value: "teller/2"})
	}
	w.must(asker, "k", &text{Value: "teller/2 out/1 teller/3"})
	w.drained(asker, outlet, 3)
	w.drained(delayer, outlet, 1)
	w.wantRequests(4, 4)
	if w.lane(teller, outlet) != nil || w.lane(foreign, model.Ref{Tenant: "other", Kind: "out", ID: "1"}) != nil {
		t.Error("an event of another type or tenant was copied")
	}
	if n := w.lane(outlet, asker).GetNumbered(); n != 1 {
		t.Errorf("%d answers, and only one event was addressed to the sink", n)
	}

	w.meta.Store(nil) // as after a start: the node may have missed a subscription
	_, err := w.submit(submitted{ref: asker, key: "later", command: &text{Value: "teller/2"}})
	wantReason(t, err, model.NotExecuted)
}

// No call ends before the ordinary events of the same shard, and the same emitters, are done.
func TestSinkCallsThatHangHoldUpNothing(t *testing.T) {
	t.Parallel()
	const hanging = 70
	w := newSinkWorld(t, keyedSink, statuses(slices.Repeat([]int{hangs}, hanging)...))
	for i := range hanging {
		w.must(ref("teller", fmt.Sprint(i)), "call", &text{Value: fmt.Sprint("out/", i)})
		w.awaitRequests(i + 1)
	}
	for i := range hanging {
		w.must(ref("teller", fmt.Sprint(i)), "tell", &text{Value: "teller/near"})
	}
	for i := range hanging {
		w.drained(ref("teller", fmt.Sprint(i)), ref("teller", "near"), 1)
	}
	w.emit(asker, 1) // nor another lane of the same sink and id
	w.answered(1)
	if ended := w.metrics.get("calls"); ended != 1 {
		t.Errorf("%d calls have ended, want only the last", ended)
	}
}

// Deliveries from other nodes hang at a sink until they are as many as the shard takes.
func TestSinkCallsThatHangLeaveTheShardItsRoom(t *testing.T) {
	t.Parallel()
	const room = 8
	w := newSinkWorld(t, hookSink, statuses(slices.Repeat([]int{hangs}, room)...), func(c *actors.Config) {
		c.Limits = actors.DefaultLimits()
		c.Limits.ShardCalls, c.Limits.EntityCalls = room, room/2
	})
	for i := range room {
		row := &recordv1.Row{
			Source: &recordv1.Ref{Tenant: "t", Kind: "far", Id: fmt.Sprint(i)}, Destination: &recordv1.Ref{Tenant: "t", Kind: "out", Id: fmt.Sprint(i)},
			Epoch: 1, Sequence: 1, LaneSequence: 1, Event: &recordv1.Payload{Type: "google.protobuf.Int64Value"},
		}
		go func() { _, _ = w.rt.Deliver(t.Context(), &nodev1.DeliverRequest{Rows: []*recordv1.Row{row}}) }()
	}
	w.awaitRequests(room)
	w.must(teller, "k", &text{Value: "teller/near"})
	w.drained(teller, ref("teller", "near"), 1)
	if ended := w.metrics.get("calls"); ended != 0 {
		t.Errorf("the event waited until %d calls had ended", ended)
	}
}
