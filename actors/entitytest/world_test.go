package entitytest_test

import (
	"errors"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/wrapperspb"

	"writ/actors/client"
	"writ/actors/entity"
	"writ/actors/entitytest"
	"writ/connectors"
	sinkv1 "writ/proto/writ/sink/v1"
)

type (
	num  = wrapperspb.Int64Value
	text = wrapperspb.StringValue
)

const (
	counters entity.Name[*num] = "counter"
	day                        = 24 * time.Hour
)

var (
	add = entity.NewCommand[*num, *num](counters)
	act = entity.NewCommand[*text, *num](counters)
	// added waits until the counter has enough to take away.
	added = entity.NewEvent[*num](counters)
	acted = entity.NewEvent[*text](counters)
)

// script is what a counter does at a text, be it a command or an event.
type script func(c *entity.Context, s *num, what string) error

func (do script) kinds() []entity.Definer {
	k := counters.Kind()
	add.Handle(k, func(_ *entity.Context, s, n *num) (*num, error) {
		s.Value += n.GetValue()
		return s, nil
	})
	added.On(k, func(c *entity.Context, s, n *num) error {
		s.Value += n.GetValue()
		if s.GetValue() < 0 {
			return c.NotYet(5*time.Minute, "TOO_FEW", "%d", s.GetValue())
		}
		return nil
	})
	act.Handle(k, func(c *entity.Context, s *num, what *text) (*num, error) { return s, do(c, s, what.GetValue()) })
	acted.On(k, func(c *entity.Context, s *num, what *text) error { return do(c, s, what.GetValue()) })
	entity.On(k, func(_ *entity.Context, s *num, a *sinkv1.Answer) error {
		s.Value += int64(a.GetStatus())
		return nil
	})
	return []entity.Definer{k}
}

// doing is a counter that does the same at every text.
func doing(do func(c *entity.Context)) func() []entity.Definer {
	return script(func(c *entity.Context, _ *num, _ string) error { do(c); return nil }).kinds
}

func want(t *testing.T, w *entitytest.World, id string, n int64) {
	t.Helper()
	entitytest.Equal(t, entitytest.Get(t, w.Client(), counters, id), &num{Value: n})
}

func TestAYearOfTimers(t *testing.T) {
	t.Parallel()
	daily := doing(func(c *entity.Context) {
		c.SetTimer("daily", entity.Timer{After: day, CatchUp: entity.CatchUpOnce, Every: day, Command: &num{Value: 1}})
	})
	entitytest.Run(t, daily, func(t *testing.T, w *entitytest.World) {
		entitytest.Call(t, w.Client(), act, "a", &text{})
		w.Advance(day - time.Nanosecond)
		want(t, w, "a", 0)
		w.Advance(time.Nanosecond)
		want(t, w, "a", 1)
		w.Advance(364 * day)
		want(t, w, "a", 365)
		w.Outage(10 * day) // one firing stands for all that were missed
		want(t, w, "a", 366)
	})
}

func TestKeysLastForTheirWindow(t *testing.T) {
	t.Parallel()
	entitytest.Run(t, doing(nil), func(t *testing.T, w *entitytest.World) {
		first := client.SubmitOptions{IssuedAt: time.Now()}
		for _, replayed := range []bool{false, true} {
			if _, out, err := client.Call(t.Context(), w.Client(), add, "a", "key", &num{Value: 1}, first); err != nil || out.Replayed != replayed {
				t.Fatalf("outcome %+v, error %v", out, err)
			}
			w.Crash()
			w.Advance(23 * time.Hour)
		}
		_, _, err := client.Call(t.Context(), w.Client(), add, "a", "key", &num{Value: 1}, first)
		if e, ok := errors.AsType[*client.Error](err); !ok || e.Reason != client.ReasonExpired {
			t.Errorf("after two days: %v", err)
		}
	})
}

func TestSinksAreSeenAndAnswered(t *testing.T) {
	t.Parallel()
	charge := doing(func(c *entity.Context) { c.Emit(entity.To("bank", c.ID()), &sinkv1.Request{Path: "/charges"}) })
	entitytest.Explore(t, charge, func(t *testing.T, w *entitytest.World) {
		bank := w.Sink("bank", func(connectors.Event) *sinkv1.Answer { return &sinkv1.Answer{Status: 402} })
		release := w.Hold("bank")
		entitytest.Call(t, w.Client(), act, "a", &text{})
		w.Advance(time.Hour)
		if sent := entitytest.Emitted[*sinkv1.Request](w); len(sent) != 1 || len(bank.Received()) != 0 {
			t.Errorf("while the bank is away: emitted %v, received %v", sent, bank.Received())
		}
		release()
		w.Redeliver()
		want(t, w, "a", 402)
		if got := bank.Received(); len(got) != 1 || got[0].Path != "/charges" {
			t.Errorf("received %v", got)
		}
	})
}

func TestQuiesceLeavesWhatIsNotYet(t *testing.T) {
	t.Parallel()
	entitytest.Explore(t, doing(nil), func(t *testing.T, w *entitytest.World) {
		began := time.Now()
		w.Emit(entity.To("other", "x"), entity.To("counter", "a"), &num{Value: -2})
		w.Quiesce()
		want(t, w, "a", 0)
		entitytest.Call(t, w.Client(), add, "a", &num{Value: 5})
		w.Quiesce()
		want(t, w, "a", 3)
		if took := time.Since(began); took > time.Second {
			t.Errorf("quiescing has moved the clock by %v", took)
		}
	})
}

func TestDeployUpgradesIndexesAndStartsSingletons(t *testing.T) {
	if testing.Short() {
		t.Skip("slow")
	}
	t.Parallel()
	const tallies entity.Name[*text] = "counter"
	next := func() []entity.Definer {
		k := tallies.Kind()
		entity.Upgrade(k, func(old *num) *text { return &text{Value: strings.Repeat("|", int(old.GetValue()))} })
		entity.Handle(k, func(_ *entity.Context, s, more *text) (*text, error) {
			s.Value += more.GetValue()
			return s, nil
		})
		entity.Index(k, "marks", (*text).GetValue)
		entity.Singleton(k, "a", "noon", entity.Timer{CatchUp: entity.CatchUpOnce, Every: day, After: 12 * time.Hour, Command: &text{Value: "+"}})
		return []entity.Definer{k}
	}
	entitytest.Explore(t, doing(nil), func(t *testing.T, w *entitytest.World) {
		entitytest.Call(t, w.Client(), add, "a", &num{Value: 3})
		w.Deploy(next)
		w.Put(entity.To("counter", "b"), &num{Value: 2})
		entitytest.Equal(t, entitytest.Get(t, w.Client(), tallies, "b"), &text{Value: "||"})
		if n, err := client.Count(t.Context(), w.Client(), tallies, client.ListOptions{Index: "marks", From: "||"}); err != nil || n.Entities != 2 {
			t.Errorf("the new index has %+v, error %v", n, err)
		}
		w.Advance(2 * day)
		entitytest.Equal(t, entitytest.Get(t, w.Client(), tallies, "a"), &text{Value: "|||++"})
	})
}

func TestAHandlersOwnErrorLineIsNoFault(t *testing.T) {
	t.Parallel()
	entitytest.Run(t, doing(func(c *entity.Context) { c.Log().Error("sold out") }), func(t *testing.T, w *entitytest.World) {
		entitytest.Call(t, w.Client(), act, "a", &text{})
		if got := w.Logged(); len(got) != 1 || !strings.HasPrefix(got[0], "ERROR sold out ") {
			t.Errorf("logged %q", got)
		}
	})
}

func TestTenantsAreApart(t *testing.T) {
	t.Parallel()
	entitytest.Run(t, doing(nil), func(t *testing.T, w *entitytest.World) {
		if _, _, err := client.Call(client.WithTenant(t.Context(), "acme"), w.Client(), add, "a", "key", &num{Value: 1}); err != nil {
			t.Fatal(err)
		}
		want(t, w, "a", 0)
	})
}
