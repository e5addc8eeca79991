package actors_test

import (
	"bytes"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"writ/actors"
	"writ/actors/entity"
	writv1 "writ/proto/writ/v1"
)

func TestRefusalsLeaveTheKeyFree(t *testing.T) {
	t.Parallel()
	w := newScripted(t, worldConfig{}, nil)
	for reason, refuse := range map[entity.Reason]script{
		entity.Invalid: func(c *entity.Context, s *num) error { s.Value++; return c.Invalid("value", "is empty") },
		entity.NotYet:  func(c *entity.Context, s *num) error { s.Value++; return c.NotYet(0, "SHUT", "not open") },
	} {
		key := string(reason)
		wantReason(t, (<-w.under(key, refuse)).err, reason)
		_, err := w.ask(writv1.Consistency_LINEARIZABLE, refuse)
		wantReason(t, err, reason)

		// A deposed leader does not know that the key is free.
		w.leaderships[0].hold()
		deposed := w.under(key, refuse)
		w.held(0, 1)
		w.leaderships[0].end(nil)
		wantReason(t, (<-deposed).err, entity.NotExecuted)
		w.lead(0)

		if r := <-w.under(key, func(*entity.Context, *num) error { return nil }); r.err != nil || r.answer.GetReplayed() {
			t.Errorf("after %s: %v", reason, r)
		}
		if r := <-w.under(key, refuse); !r.answer.GetReplayed() {
			t.Errorf("under a stricter handler: %v", r)
		}
	}
	for _, names := range []string{"version", "Free", "a b c d e f g h i"} {
		details := entity.Details{}
		for name := range strings.FieldsSeq(names) {
			details[name] = "1"
		}
		r := <-w.begin(func(c *entity.Context, _ *num) error { return c.RejectWith(details, entity.NotFound, "NO", "") })
		wantReason(t, r.err, entity.HandlerPanic)
	}
	w.wantState(w.ref, 0, 2)
}

func TestEventsAndTimersWaitForNotYet(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		t.Helper()
		opens, tries := time.Now().Add(20*time.Second), 0
		add := func(c *entity.Context, s *num, n int64) error {
			s.Value += n
			if n > 1 && c.Time().Before(opens) {
				tries++
				return c.NotYet(time.Second, "SHUT", "not open")
			}
			return nil
		}
		w := newScripted(t, worldConfig{}, add)
		<-w.begin(func(c *entity.Context, s *num) error {
			if !c.Due().IsZero() {
				return add(c, s, 100)
			}
			for _, n := range []int64{1, 10, 1} {
				c.Emit(entity.To("counter", "x"), &num{Value: n})
			}
			c.SetTimer("t", entity.Timer{Command: &text{}})
			return nil
		})
		<-time.After(15 * time.Second)
		lane := w.lane(w.ref, w.ref)
		if value, _ := w.read(w.ref); value != 1 || lane.GetConfirmed() != 1 || lane.GetAttempts() != 0 {
			t.Errorf("while they wait: %d, lane %v", value, lane)
		}
		<-time.After(10 * time.Second)
		if value, _ := w.read(w.ref); value != 112 || tries < 38 || tries > 42 {
			t.Errorf("%d after %d tries, want 112 after one a second of each", value, tries)
		}
	})
}

func TestLogSpeaksOnlyOfWhatIsCommitted(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		t.Helper()
		var out bytes.Buffer
		w := newScripted(t, worldConfig{change: func(c *actors.Config) { c.Logger = slog.New(slog.NewTextHandler(&out, nil)) }},
			func(c *entity.Context, _ *num, _ int64) error { c.Log().Info("event"); return nil })
		w.leaderships[0].hold()
		w.begin(func(c *entity.Context, _ *num) error { c.Log().Info("never"); return nil })
		w.held(0, 1)
		w.leaderships[0].end(nil)
		w.lead(0)
		<-w.begin(func(c *entity.Context, _ *num) error {
			c.Log().Info("never")
			return c.Reject(entity.NotFound, "NO", "")
		})
		w.next.Store(new(func(c *entity.Context, _ *num) error {
			changing := []int{1}
			c.Log().With(slog.Int("a", 1)).WithGroup("g").Info("done", slog.Any("b", changing))
			c.Log().Debug("never")
			changing[0]++
			if c.Due().IsZero() {
				c.Emit(entity.To("counter", "y"), &num{})
				c.Emit(entity.To("counter", "y"), &num{})
				c.SetTimer("t", entity.Timer{Command: &text{}})
			}
			return nil
		}))
		const trace = "0af7651916cd43dd8448eb211c80319c"
		req := w.request(submitted{ref: w.ref, key: "k", command: &text{}})
		req.Trace = "00-" + trace + "-b7ad6b7169203331-01"
		for range 2 {
			if _, err := w.rt.Forward(t.Context(), req); err != nil {
				t.Fatal(err)
			}
		}
		<-time.After(time.Second)
		synctest.Wait()
		for part, want := range map[string]int{
			"never": 0, "version=2 key=k": 1, "version=3 timer=t": 1, "a=1 g.b=[1]": 2, `from="t/counter/\"x\""`: 2, `entity="t/counter/\"y\""`: 2, "trace=" + trace: 4,
		} {
			if strings.Count(out.String(), part) != want {
				t.Errorf("%q is not %d times in\n%s", part, want, &out)
			}
		}
	})
}
