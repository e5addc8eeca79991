package actors_test

import (
	"io"
	"log/slog"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/known/timestamppb"

	"writ/actors"
	"writ/actors/entity"
	"writ/base/model"
	recordv1 "writ/proto/writ/record/v1"
	writv1 "writ/proto/writ/v1"
)

// removals is a history in which every kind has had the command text, and every unknown field was removed.
type removals struct{}

func (removals) Message(string, protoreflect.FullName) protoreflect.MessageDescriptor { return nil }

func (removals) KeyNames(string) map[string]string {
	return map[string]string{"google.protobuf.StringValue": "google.protobuf.StringValue"}
}

func (removals) DropRemoved(_, _ string, m proto.Message) bool {
	m.ProtoReflect().SetUnknown(nil)
	return true
}

// Messages with a removed field wait while the meta group has no leader, and then share a request to it.
func TestRemovedFieldsWaitForTheMetaGroup(t *testing.T) {
	t.Parallel()
	const events, outage = 50, 6
	var asked atomic.Int32
	old := &num{Value: 1}
	old.ProtoReflect().SetUnknown([]byte("\x98\x06\x01"))
	w := newWorld(t, worldConfig{kinds: []entity.Definer{kind("counter", hooks{command: func(c *entity.Context, _ *num, what string) error {
		for i := 0; i < events && what == "emit"; i++ {
			c.Emit(entity.To("counter", "b"), old)
		}
		if what == "timer" {
			c.SetTimer("t", entity.Timer{Command: old})
		}
		return nil
	}})}, change: func(c *actors.Config) {
		c.UpgradePatience, c.Registry.History = time.Nanosecond, removals{}
		c.Registry.CatchUp = func() error {
			if asked.Add(1) <= outage {
				return entity.Errorf(entity.NotExecuted, "no leader")
			}
			return nil
		}
	}})
	a, b := ref("counter", "a"), ref("counter", "b")
	w.must(a, "1", &text{Value: "emit"})
	w.metrics.until(t, func() bool {
		l := w.lane(a, b)
		return l.GetConfirmed() == events || l.GetStatus() == recordv1.Lane_PARKED
	})
	if n, _ := w.read(b); n != events || asked.Load() > events/2 {
		t.Errorf("%d events were applied after %d requests: %v", n, asked.Load(), w.lane(a, b))
	}
	asked.Store(outage - 1)
	w.must(a, "2", &text{Value: "timer"})
	var timer *recordv1.Timer
	w.metrics.until(t, func() bool { timer, _ = w.stores[0].Timer(a, "t"); return timer == nil || timer.GetReason() != "" })
	if timer != nil {
		t.Errorf("the timer has not fired: %v", timer)
	}
}

// The kind's removal must not turn a command that took effect into one that was not executed.
func TestRetryAfterItsKindIsRemoved(t *testing.T) {
	t.Parallel()
	w := newWorld(t, worldConfig{kinds: deskKinds(), change: func(c *actors.Config) {
		c.Window, c.Passivation = func(string) time.Duration { return 20 * time.Millisecond }, 80*time.Millisecond
		c.Registry.History = removals{}
	}})
	forgotten, issued := asking("forgotten", "all"), timestamppb.Now()
	forgotten.change = func(r *writv1.SubmitRequest) { r.IssuedAt = issued }
	if _, err := w.submit(forgotten); err != nil {
		t.Fatal(err)
	}
	w.metrics.until(t, func() bool { return w.stores[0].ExpiredThrough() != 0 })
	w.begin("pending", "wait")
	w.cfg.Registry.Store(&model.Snapshot{})
	for reason, s := range map[entity.Reason]submitted{entity.Expired: forgotten, entity.OutcomeUnknown: asking("pending", "wait"), entity.Invalid: asking("new", "")} {
		_, err := w.submit(s)
		wantReason(t, err, reason)
	}
	if res, err := w.keyState("pending", false); res.GetState() != writv1.OutcomeResponse_IN_FLIGHT {
		t.Errorf("the outcome of a pending reply is %v, %v", res, err)
	}
}

// diaryKind returns a kind with a journal. Its handler of text appends an entry, and then calls then.
func diaryKind(then func(what string)) *entity.Kind[*num] {
	entries := entity.NewJournal[*num](entity.Name[*num]("diary"), "entries")
	k := kind("diary", hooks{command: func(c *entity.Context, s *num, what string) error {
		s.Value++
		entries.Append(c, s)
		then(what)
		return nil
	}})
	entries.Keep(k)
	return k
}

func TestKindWithAJournalIsRemovedWhileItsHandlerRuns(t *testing.T) {
	t.Parallel()
	var registry atomic.Pointer[entity.Registry]
	removeKinds := func(what string) {
		if what == "remove" {
			registry.Load().Store(&model.Snapshot{})
		}
	}
	w := newWorld(t, worldConfig{kinds: []entity.Definer{diaryKind(removeKinds)}})
	registry.Store(w.cfg.Registry)
	kinds, a := w.cfg.Registry.Load(), ref("diary", "a")
	_, err := w.submit(submitted{ref: a, key: "1", command: &text{Value: "remove"}})
	wantReason(t, err, entity.NotExecuted)

	w.cfg.Registry.Store(kinds)
	w.must(a, "2", &text{})
	w.wantState(a, 1, 1)
}

// The node's own code runs after a handler, and can panic too. That handler has returned all the same.
func TestFailedActivationLeavesNoHungHandler(t *testing.T) {
	t.Parallel()
	release := make(chan struct{})
	defer close(release)
	k := diaryKind(func(what string) {
		if what == "hang" {
			<-release
		}
	})
	// The node panics when it logs the failure of this index.
	entity.Index(k, "broken", func(*num) string { return "\xff" })
	panicAtIndex := func(_ []string, a slog.Attr) slog.Attr {
		if a.Key == slog.MessageKey && strings.Contains(a.Value.String(), "index") {
			panic("a bug in the node")
		}
		return a
	}
	w := newWorld(t, worldConfig{kinds: []entity.Definer{k}, change: func(c *actors.Config) {
		c.Patience = 500 * time.Millisecond
		c.Logger = slog.New(slog.NewTextHandler(io.Discard, &slog.HandlerOptions{ReplaceAttr: panicAtIndex})) //nolint:sloglint // DiscardHandler would not call ReplaceAttr
	}})
	failed, hung := ref("diary", "failed"), ref("diary", "hung")
	_, err := w.submit(submitted{ref: failed, key: "1", command: &text{}})
	wantReason(t, err, entity.OutcomeUnknown)

	w.later(submitted{ref: hung, key: "1", command: &text{Value: "hang"}})
	w.metrics.until(t, func() bool { message, _ := w.rt.HungHandler(hung); return message != "" })
	if message, _ := w.rt.HungHandler(failed); message != "" {
		t.Errorf("the handler of %s still counts as running", message)
	}
}
