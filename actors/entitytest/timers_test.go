package entitytest_test

import (
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/encoding/protowire"

	"writ/actors/client"
	"writ/actors/entity"
	"writ/actors/entitytest"
	"writ/base/model"
	"writ/connectors"
	sinkv1 "writ/proto/writ/sink/v1"
	testingv1 "writ/test/proto/writ/testing/v1"
)

var renew = entity.NewCommand[*testingv1.Renew, *num](counters)

// renewing is a counter that does something at every text, and has a handler of Renew.
func renewing(do func(*entity.Context), renewed func(*entity.Context, *num) error, options ...entity.HandleOption) func() []entity.Definer {
	return func() []entity.Definer {
		k := doing(do)()[0].(*entity.Kind[*num])
		renew.Handle(k, func(c *entity.Context, s *num, _ *testingv1.Renew) (*num, error) { return s, renewed(c, s) }, options...)
		entity.On(k, func(c *entity.Context, s *num, _ *testingv1.Renew) error { return renewed(c, s) })
		return []entity.Definer{k}
	}
}

func increment(_ *entity.Context, s *num) error { s.Value++; return nil }

// withField is a Renew as a binary writes it that has one more field, at two depths.
func withField(number protowire.Number) *testingv1.Renew {
	m := &testingv1.Renew{Plan: "gold", AddOns: []*testingv1.Renew{{}}}
	for _, part := range []*testingv1.Renew{m, m.GetAddOns()[0]} {
		part.ProtoReflect().SetUnknown(protowire.AppendString(protowire.AppendTag(nil, number, protowire.BytesType), "note"))
	}
	return m
}

func TestStoredMessagesLoseReservedFields(t *testing.T) {
	t.Parallel()
	if _, found := model.DropReserved(withField(9)); !found {
		t.Error("a field that is not reserved was dropped")
	}
	entitytest.Run(t, renewing(func(c *entity.Context) {
		c.SetTimer("renew", entity.Timer{After: day, Command: withField(1)})
		c.Emit(counters.To("a"), withField(1))
		c.Emit(entity.To("bank", "a"), withField(1))
	}, increment), func(t *testing.T, w *entitytest.World) {
		var body string
		w.Sink("bank", func(e connectors.Event) *sinkv1.Answer { body = string(e.Body); return &sinkv1.Answer{Taken: true} })
		entitytest.Call(t, w.Client(), act, "a", &text{})
		w.Advance(day)
		want(t, w, "a", 2)
		if body != `{"plan":"gold","add_ons":[{"plan":"","add_ons":[]}]}` {
			t.Errorf("the sink got %s", body)
		}
	})
}

func TestMonthlyTimerOutlivesARejection(t *testing.T) {
	t.Parallel()
	var due []string
	entitytest.Run(t, renewing(func(c *entity.Context) {
		c.SetTimer("renew", entity.Timer{Months: 1, CatchUp: entity.CatchUpAll, Command: &testingv1.Renew{}})
	}, func(c *entity.Context, s *num) error {
		due = append(due, c.Due().Format("Jan 2"))
		if c.Due().Month() == time.March {
			return c.Reject(entity.FailedPrecondition, "NO_CARD", "no card")
		}
		return increment(c, s)
	}, entity.Private()), func(t *testing.T, w *entitytest.World) {
		w.ExpectFault("NO_CARD")
		w.Outage(30 * day)
		entitytest.Call(t, w.Client(), act, "a", &text{})
		w.Outage(95 * day)
		w.Advance(time.Second)
		want(t, w, "a", 2)
	})
	if !slices.Equal(due, []string{"Feb 29", "Mar 31", "Apr 30"}) {
		t.Errorf("due at %v", due)
	}
}

func TestRepeatingTimerNamesItsCatchUp(t *testing.T) {
	t.Parallel()
	daily := entity.Timer{Cron: "@daily", Command: &testingv1.Renew{}}
	kinds := renewing(func(c *entity.Context) { c.SetTimer("renew", daily) }, increment)
	entitytest.Run(t, kinds, func(t *testing.T, w *entitytest.World) {
		w.ExpectFault("set its CatchUp")
		if _, err := w.Client().Submit(t.Context(), act.Kind(), "a", "k", &text{}, client.SubmitOptions{}); err == nil {
			t.Error("the timer was set")
		}
	})
	scheduled := kinds()
	entity.Singleton(scheduled[0].(*entity.Kind[*num]), "a", "renew", daily)
	if _, err := entity.NewRegistry(scheduled...); err == nil || !strings.Contains(err.Error(), "set its CatchUp") {
		t.Errorf("a schedule: %v", err)
	}
}

func TestScheduleByCron(t *testing.T) {
	t.Parallel()
	at := func(cron string) func() []entity.Definer {
		return func() []entity.Definer {
			kinds := doing(nil)()
			entity.Singleton(kinds[0].(*entity.Kind[*num]), "a", "report", entity.Timer{CatchUp: entity.CatchUpOnce, Cron: cron, Zone: "Asia/Tokyo", Command: &num{Value: 1}})
			return kinds
		}
	}
	entitytest.Run(t, at("0 9 * * MON"), func(t *testing.T, w *entitytest.World) {
		w.Advance(2*day - time.Second) // the world starts on a Saturday, and Tokyo is 9 hours ahead
		want(t, w, "a", 0)
		w.Crash()
		w.Advance(2 * time.Second)
		want(t, w, "a", 1)
		w.Outage(22 * day)
		w.Advance(time.Second)
		want(t, w, "a", 2)
		w.Deploy(at("0 9 * * *")) // does not wait for Monday
		w.Advance(day)
		want(t, w, "a", 3)
	})
}

func TestPrivateCommand(t *testing.T) {
	t.Parallel()
	var callers []entity.Caller
	note := func(c *entity.Context, _ *num) error { callers = append(callers, c.Caller()); return nil }
	entitytest.Run(t, renewing(func(c *entity.Context) {
		_ = note(c, nil)
		c.SetTimer("renew", entity.Timer{After: time.Second, Command: &testingv1.Renew{}})
	}, note, entity.Private("hooks")), func(t *testing.T, w *entitytest.World) {
		_, _, err := client.Call(t.Context(), w.Client(), renew, "a", "key", &testingv1.Renew{}, client.SubmitOptions{})
		if e, ok := errors.AsType[*client.Error](err); !ok || !strings.Contains(e.Error(), "is private") {
			t.Errorf("from a client: %v", err)
		}
		if err := w.SendFrom("other", counters.To("a"), &testingv1.Renew{}); entity.ReasonOf(err) != entity.Denied {
			t.Errorf("from another source: %v", err)
		}
		if err := w.SendFrom("hooks", counters.To("a"), &testingv1.Renew{}); err != nil {
			t.Error(err)
		}
		entitytest.Call(t, w.Client(), act, "a", &text{})
		w.Advance(time.Second)
	})
	if !slices.Equal(callers, []entity.Caller{{Source: "hooks"}, {Client: "anybody"}, {Timer: "renew"}}) {
		t.Errorf("callers: %+v", callers)
	}
}
