package actors_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/proto"

	"writ/actors"
	"writ/actors/entity"
	"writ/base/model"
	"writ/base/testutil"
	nodev1 "writ/proto/writ/node/v1"
	recordv1 "writ/proto/writ/record/v1"
	writv1 "writ/proto/writ/v1"
)

// deskKinds: a desk counts the commands that it defers. A clerk sends every event back.
func deskKinds(options ...entity.KindOption) []entity.Definer {
	desks := entity.Name[*num]("desk")
	desk, ask := desks.Kind(options...), entity.NewCommand[*text, *num](desks)
	ask.Handle(desk, func(c *entity.Context, s *num, cmd *text) (*num, error) {
		action, after, _ := strings.Cut(cmd.GetValue(), " ")
		within, err := time.ParseDuration(after)
		if err != nil {
			within = time.Hour
		}
		switch action {
		case "all", "all-then-reject":
			for i, p := range ask.AllPending(c) {
				p.Reply(&num{Value: int64(i)})
				p.Reject(entity.NotFound, "SECOND", "only the first completion counts")
			}
			if action != "all" {
				return nil, c.Reject(entity.OutOfRange, "NO", "nothing of this commits")
			}
			return s, nil
		case "delete":
			c.Delete()
			return s, nil
		case "panic":
			panic("as asked")
		case "schedule":
			c.SetTimer("t", entity.Timer{Command: &text{Value: "clerk"}})
			return s, nil
		case "clerk":
			c.Emit(entity.To("clerk", "c"), &num{Value: s.GetValue() + 1})
		case "timer":
			c.SetTimer("t", entity.Timer{After: time.Millisecond, Event: &num{Value: 5}, To: entity.To("clerk", "c")})
		case "twice":
			_ = c.ReplyLater(within)
		case "delete-and-wait":
			c.Delete()
		}
		s.Value++
		if action == "fallback" {
			return s, c.ReplyLater(within)
		}
		return nil, c.ReplyLater(within)
	})
	entity.Handle(desk, func(c *entity.Context, _ *num, _ *flag) (*num, error) { return nil, c.ReplyLater(time.Hour) }, entity.AtLeastOnce())
	entity.On(desk, func(c *entity.Context, _, e *num) error {
		ask.Pending(c).Reply(e)
		return nil
	})
	return []entity.Definer{desk, kind("clerk", hooks{event: func(c *entity.Context, _ *num, n int64) error {
		c.Emit(entity.To("desk", c.Source().ID), &num{Value: 100 * n})
		return nil
	}})}
}

var desk = ref("desk", "d")

func asking(key, what string) submitted {
	return submitted{ref: desk, key: key, command: &text{Value: what}}
}

// begin has a command defer its reply, and leaves nobody waiting.
func (w *world) begin(key, what string) {
	w.t.Helper()
	s := asking(key, what)
	s.change = func(req *writv1.SubmitRequest) { req.NoWait = true }
	_, err := w.submit(s)
	wantPending(w.t, err, entity.InFlight)
}

func wantPending(tb testing.TB, err error, reason entity.Reason) {
	tb.Helper()
	if e, ok := errors.AsType[*entity.Error](err); !ok || e.Reason != reason || e.Details[entity.PendingUntil] == "" {
		tb.Fatalf("error is %v, want %s with the reply's deadline", err, reason)
	}
}

// attached sends a command, and returns when its caller waits for the reply.
func (w *world) attached(s submitted) <-chan result {
	before := w.rt.ReplyWaits()
	done := w.later(s)
	w.awaitWaits(before + 1)
	return done
}

func (w *world) awaitWaits(n int64) {
	w.t.Helper()
	testutil.WaitUntil(w.t, fmt.Sprint(n, " calls wait"), func() bool { return w.rt.ReplyWaits() == n })
}

func (w *world) keyState(key string, cancel bool) (*writv1.OutcomeResponse, error) {
	body := &writv1.OutcomeRequest{Entity: &writv1.EntityRef{Kind: desk.Kind, Id: desk.ID}, IdempotencyKey: key, CommandType: string(proto.MessageName(&text{}))}
	req := &nodev1.ForwardRequest{Tenant: desk.Tenant, Call: &nodev1.ForwardRequest_Outcome{Outcome: body}}
	if cancel {
		req.Call = &nodev1.ForwardRequest_Cancel{Cancel: body}
	}
	res, err := w.rt.Forward(w.t.Context(), req)
	return res.GetOutcome(), err
}

func wantReply(tb testing.TB, r result, value int64, replayed bool) {
	tb.Helper()
	if r.err != nil || r.answer.GetRejection() != nil || unpack(tb, r.answer.GetReply()) != value || r.answer.GetReplayed() != replayed {
		tb.Fatalf("the answer is %v, %v; want %d, replayed %t", r.answer, r.err, value, replayed)
	}
}

func (w *world) wantEnded(key string, reason string) {
	w.t.Helper()
	stored, err := w.stores[0].Key(desk, string(proto.MessageName(&text{})), []byte(key))
	if err != nil || stored == nil || stored.GetOutcome().GetReason() != reason || !stored.GetOutcome().GetDeferred() {
		w.t.Errorf("key %s holds %v, %v; want the reason %q", key, stored, err, reason)
	}
}

func (w *world) awaitCount(name string, n int) {
	w.t.Helper()
	w.metrics.until(w.t, func() bool { return w.metrics.get(name) >= n })
}

func TestRepliesFollowTheirEvents(t *testing.T) {
	t.Parallel()
	w := newWorld(t, worldConfig{kinds: deskKinds()})
	const n = 50
	var calls []<-chan result
	for i := range n {
		calls = append(calls, w.later(asking(fmt.Sprint(i), "clerk")))
	}
	seen := map[int64]bool{}
	for i, done := range calls {
		first := <-done
		value := unpack(t, first.answer.GetReply())
		wantReply(t, first, value, false)
		seen[value] = true
		again := w.must(desk, fmt.Sprint(i), &text{Value: "clerk"})
		first.answer.Replayed = true
		if !proto.Equal(first.answer, again) {
			t.Errorf("first %v, then %v", first.answer, again)
		}
	}
	if value, rec := w.stored(desk); len(seen) != n || value != n || rec.GetReplies() != 0 || rec.GetDecided() != n || w.metrics.get("executed") != n {
		t.Errorf("%d different replies; the record is %v", len(seen), rec)
	}
	wantReply(t, <-w.later(asking("t", "timer")), 500, false)
}

func TestReplyOutlivesItsLeader(t *testing.T) {
	t.Parallel()
	w := newWorld(t, worldConfig{kinds: deskKinds()})
	first := w.attached(asking("k", "wait"))
	w.leaderships[0].stop()
	wantReason(t, (<-first).err, entity.OutcomeUnknown)
	w.lead(0)

	if got, err := w.keyState("k", false); err != nil || got.GetState() != writv1.OutcomeResponse_IN_FLIGHT {
		t.Fatalf("the key is %v: %v", got, err)
	}
	_, err := w.submit(asking("k", "another payload"))
	wantReason(t, err, entity.KeyReused)
	broken := w.attached(asking("k", "wait"))
	_, err = w.submit(asking("p", "panic"))
	wantReason(t, err, entity.HandlerPanic)
	wantReason(t, (<-broken).err, entity.OutcomeUnknown)

	retry, cancelled := w.attached(asking("k", "wait")), make(chan *writv1.OutcomeResponse)
	go func() {
		got, _ := w.keyState("k", true)
		cancelled <- got
	}()
	w.awaitWaits(2)
	if answer, err := w.submit(asking("r", "all-then-reject")); err != nil || answer.GetRejection() == nil || w.rt.ReplyWaits() != 2 {
		t.Fatalf("a rejected command completes nothing: %v, %v", answer, err)
	}
	w.begin("l", "wait")
	done := w.must(desk, "a", &text{Value: "all"})
	got := <-retry
	wantReply(t, got, 0, true)
	wantReply(t, <-w.later(asking("l", "wait")), 1, true)
	if c := <-cancelled; c.GetState() != writv1.OutcomeResponse_EXECUTED || !proto.Equal(c.GetOutcome(), got.answer) || got.answer.GetVersion() != done.GetVersion() {
		t.Errorf("the cancel is answered %v, the retry %v", c, got.answer)
	}
	if value, _ := w.read(desk); value != 2 {
		t.Errorf("%d commands have begun", value)
	}
}

func TestReplyOutlivesItsActivation(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) { //nolint:thelper // the test itself
		w := newWorld(t, worldConfig{kinds: deskKinds(), change: func(c *actors.Config) { c.Passivation = time.Millisecond }})
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		w.begin("k", "wait")
		w.awaitCount("passivations", 1)
		// The wait keeps the entity in memory, and ends before the caller's deadline.
		_, err := w.rt.Forward(ctx, w.request(asking("k", "wait")))
		wantPending(t, err, entity.OutcomeUnknown)
		w.awaitCount("passivations", 2)
		w.must(desk, "a", &text{Value: "all"})
		wantReply(t, <-w.later(asking("k", "wait")), 0, true)
	})
}

func TestReplyWhileItsCommitsAreInFlight(t *testing.T) {
	t.Parallel()
	w := newWorld(t, worldConfig{kinds: deskKinds()})
	w.leaderships[0].hold()
	first := w.later(asking("k", "wait"))
	w.held(0, 1)
	early := w.attached(asking("k", "wait"))
	impatient := asking("k", "wait")
	impatient.change = func(req *writv1.SubmitRequest) { req.NoWait = true }
	if _, err := w.submit(impatient); entity.ReasonOf(err) != entity.InFlight || strings.Contains(err.Error(), "has begun") {
		t.Errorf("nothing is committed yet: %v", err)
	}
	all := w.later(asking("a", "all"))
	w.held(0, 2)
	late := w.later(asking("k", "wait"))
	testutil.WaitUntil(t, "the retry is taken", func() bool { return w.rt.ReplyWaits() == 2 || w.leaderships[0].waiting() > 2 })
	if len(first)+len(early)+len(late) > 0 || w.leaderships[0].waiting() != 2 {
		t.Fatal("a caller is answered before the commit, or the command is executed again")
	}
	w.leaderships[0].release()
	wantReply(t, <-first, 0, false)
	wantReply(t, <-early, 0, true)
	wantReply(t, <-late, 0, true)
	wantReply(t, <-all, 1, false)
}

func TestReplyWhoseCompletionFails(t *testing.T) {
	t.Parallel()
	w := newWorld(t, worldConfig{kinds: deskKinds()})
	first := w.attached(asking("k", "wait"))
	w.leaderships[0].fail(func(*recordv1.Record) (error, bool) { return entity.Errorf(entity.NotExecuted, "refused"), false })
	_, err := w.submit(asking("a", "all"))
	wantReason(t, err, entity.NotExecuted)
	wantReason(t, (<-first).err, entity.OutcomeUnknown) // its command has taken effect
	w.leaderships[0].fail(nil)
	w.begin("k", "wait")
}

func TestReplyDeadlines(t *testing.T) {
	t.Parallel()
	w := newWorld(t, worldConfig{kinds: deskKinds()})
	began := time.Now()
	wantReply(t, <-w.later(asking("f", "fallback 20ms")), 1, false)
	if took := time.Since(began); took < 20*time.Millisecond {
		t.Errorf("the fallback came after %v", took)
	}
	if answer, err := w.submit(asking("k", "wait 1ms")); err != nil || answer.GetRejection() == nil {
		t.Fatalf("%v, %v", answer, err)
	}
	w.wantEnded("k", entity.ReplyTimeout)

	w.begin("o", "wait")
	name := model.ReplyTimer(string(proto.MessageName(&text{})), "o")
	_, rec := w.stored(desk)
	change := &nodev1.ChangeTimerRequest{Entity: model.RecordRef(desk), Name: name, Set: rec.GetVersion(), Action: nodev1.ChangeTimerRequest_CANCEL}
	wantReason(t, w.rt.ChangeTimer(t.Context(), 0, change), entity.Invalid)
	change.Action = nodev1.ChangeTimerRequest_FIRE
	noError(t, w.rt.ChangeTimer(t.Context(), 0, change))
	w.awaitCount("replies_completed deadline", 3)
	w.wantEnded("o", entity.ReplyTimeout)
}

func TestRepliesEndWithTheirEntity(t *testing.T) {
	t.Parallel()
	w := newWorld(t, worldConfig{kinds: deskKinds(entity.PurgeDeleted())})
	w.begin("f", "fallback")
	w.begin("k", "wait")
	w.must(desk, "d", &text{Value: "delete"})
	w.wantEnded("f", "")
	w.wantEnded("k", entity.ReplyAbandoned)
	if _, rec := w.stored(desk); !rec.GetDeleted() || rec.GetReplies() != 0 {
		t.Errorf("the record is %v", rec)
	}
}

// A key's window begins with its outcome. Once it has passed, an answer to the first use of the
// key must not be taken for one to the second.
func TestReplyToAKeyThatIsUsedAgain(t *testing.T) {
	t.Parallel()
	w := newWorld(t, worldConfig{kinds: deskKinds(entity.Window(time.Hour)), change: func(c *actors.Config) { c.Tick = time.Millisecond }})
	var open atomic.Bool
	w.transport.set(func(_ *nodev1.DeliverRequest, deliver deliverFunc) (*nodev1.DeliverResponse, error) {
		if !open.Load() {
			return nil, entity.Errorf(entity.NotExecuted, "held")
		}
		return deliver()
	})
	forget := func(keys uint64) {
		w.leaderships[0].jump.Add(int64(2 * time.Hour))
		w.metrics.until(t, func() bool { return w.stores[0].Meta().GetCounters().GetKeysExpired() == keys })
	}
	w.begin("k", "clerk")
	w.must(desk, "other", &text{Value: "fallback 1ms"})
	forget(1)
	w.begin("k", "clerk")
	w.must(desk, "a", &text{Value: "all"})
	wantReply(t, <-w.later(asking("k", "clerk")), 0, true)
	forget(3)

	second := w.attached(asking("k", "clerk"))
	open.Store(true)
	wantReply(t, <-second, 300, false)
}

func TestReplyToATimersCommand(t *testing.T) {
	t.Parallel()
	w := newWorld(t, worldConfig{kinds: deskKinds()})
	w.must(desk, "s", &text{Value: "schedule"})
	w.awaitCount("replies_completed handler", 1)
	stored, err := w.stores[0].Key(desk, "timer "+string(proto.MessageName(&text{})), []byte("1/t"))
	if value, rec := w.stored(desk); err != nil || !stored.GetOutcome().GetDeferred() || value != 1 || rec.GetDecided() != 2 {
		t.Errorf("the timer's key holds %v, %v; the record is %v", stored, err, rec)
	}
}

func TestRepliesAreBounded(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) { //nolint:thelper // the test itself
		w := newWorld(t, worldConfig{kinds: deskKinds(), change: func(c *actors.Config) {
			c.Limits = actors.DefaultLimits()
			c.Limits.PendingReplies, c.Limits.ReplyWaits, c.Limits.EntityCalls = 2, 1, 1
		}})
		first := w.attached(asking("1", "wait"))
		synctest.Wait() // a call counts as waiting before it stops counting against EntityCalls
		_, err := w.submit(asking("2", "wait"))
		wantPending(t, err, entity.OutcomeUnknown)
		_, err = w.submit(asking("3", "wait"))
		wantReason(t, err, entity.Overloaded)
		wantReply(t, <-w.later(asking("a", "all")), 2, false)
		wantReply(t, <-first, 0, false)

		ctx, leave := context.WithCancel(t.Context())
		go func() { _, _ = w.rt.Forward(ctx, w.request(asking("3", "wait"))) }()
		w.awaitWaits(1)
		leave()
		w.awaitWaits(0)
	})
}

func TestRepliesThatCannotBeDeferred(t *testing.T) {
	t.Parallel()
	w := newWorld(t, worldConfig{kinds: deskKinds()})
	for _, command := range []proto.Message{&flag{}, &text{Value: "twice"}, &text{Value: "wait 0s"}, &text{Value: "wait 25h"}, &text{Value: "delete-and-wait"}} {
		if _, err := w.submit(submitted{ref: desk, key: "k", command: command}); entity.ReasonOf(err) != entity.HandlerPanic {
			t.Errorf("%v: %v", command, err)
		}
	}
}

func TestForcedDeletionWithTooManyOutcomes(t *testing.T) {
	t.Parallel()
	w := newWorld(t, worldConfig{kinds: deskKinds(), change: func(c *actors.Config) {
		c.Limits = actors.DefaultLimits()
		c.Limits.Command, c.Limits.State, c.Limits.Event, c.Limits.Reply, c.Limits.Record = 512, 512, 512, 512, 2048
	}})
	for i := range 20 {
		w.begin(fmt.Sprint(i), "wait")
	}
	wantReason(t, w.rt.Delete(t.Context(), 0, desk), entity.TooLarge)
}

// The age of waiting events, and so its alert, rests on that time.
func TestForcedDeletionDatesItsReports(t *testing.T) {
	t.Parallel()
	intake := kind("intake", hooks{command: func(c *entity.Context, _ *num, _ string) error {
		c.Emit(entity.To(desk.Kind, desk.ID), &flag{})
		return nil
	}})
	w := newWorld(t, worldConfig{kinds: append(deskKinds(), intake), change: func(c *actors.Config) {
		c.Registry.SetReport(func(proto.Message, *entity.Rejection) proto.Message { return &num{} })
		c.Registry.Carry(&flag{}, func(def *entity.Definition, c *model.Run, state, event proto.Message) error {
			defer c.DeferCarried(event)
			return c.Try(def.Command(string(proto.MessageName(&text{}))), state, &text{})
		})
	}})
	w.must(ref("intake", "i"), "1", &text{})
	w.drained(ref("intake", "i"), desk, 1)
	var accepted atomic.Int64
	w.transport.set(func(req *nodev1.DeliverRequest, deliver deliverFunc) (*nodev1.DeliverResponse, error) {
		accepted.Store(req.GetRows()[0].GetAcceptedAt())
		return deliver()
	})
	noError(t, w.rt.Delete(t.Context(), 0, desk))
	w.drained(desk, ref("intake", "i"), 1)
	if accepted.Load() == 0 {
		t.Error("the report has no time")
	}
}
