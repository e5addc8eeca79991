package entitytest_test

import (
	"errors"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"writ/actors/client"
	"writ/actors/entity"
	"writ/actors/entitytest"
	writv1 "writ/proto/writ/v1"
)

const gifts entity.Name[*int64Message] = "gift"

// giftKinds defines a command C that adds its number to the state. The number 1 defers the reply until an event
// arrives, and 2 sets a timer that sends the command with 10.
func giftKinds[C proto.Message](options ...entity.HandleOption) func() []entity.Definer {
	return func() []entity.Definer {
		k, grant := gifts.Kind(), entity.NewCommand[C, *int64Message](gifts)
		grant.Handle(k, func(c *entity.Context, s *int64Message, cmd C) (*int64Message, error) {
			s.Value += numberIn(cmd)
			switch numberIn(cmd) {
			case 1:
				return nil, c.ReplyLater(time.Hour)
			case 2:
				c.SetTimer("later", entity.Timer{After: time.Minute, Command: numbered[C](10)})
			}
			return s, nil
		}, options...)
		entity.On(k, func(c *entity.Context, s *int64Message, _ *wrapperspb.BoolValue) error {
			for _, p := range grant.AllPending(c) {
				p.Reply(s)
			}
			return nil
		})
		return []entity.Definer{k}
	}
}

func TestMovedCommandKeepsItsKeys(t *testing.T) {
	t.Parallel()
	const former, current = "google.protobuf.Int64Value", "google.protobuf.UInt64Value"
	before, after := giftKinds[*int64Message](), giftKinds[*uint64Message](entity.FormerName(former))
	entitytest.Run(t, before, func(t *testing.T, w *entitytest.World) {
		ctx, c := t.Context(), w.Client()
		submit := func(key string, command proto.Message) (*client.Outcome, error) {
			return c.Submit(ctx, "gift", "x", key, command, client.SubmitOptions{NoWait: numberIn(command) == 1})
		}
		want := func(key string, command proto.Message, replayed bool) {
			t.Helper()
			if out, err := submit(key, command); err != nil || out.Replayed != replayed {
				t.Fatalf("key %s as %T: %+v, %v", key, command, out, err)
			}
		}
		wantError := func(key string, command proto.Message, reason string) {
			t.Helper()
			_, err := submit(key, command)
			if e, _ := errors.AsType[*client.Error](err); e == nil || e.Reason != reason {
				t.Fatalf("key %s as %T: %v; want %s", key, command, err, reason)
			}
		}
		want("old", wrapperspb.Int64(100), false)
		want("timer", wrapperspb.Int64(2), false)
		wantError("pending", wrapperspb.Int64(1), client.ReasonInFlight)
		if report := verdict(t, w, before(), after()); len(report.Changes) != 1 || !strings.Contains(report.Changes[0].Text, "from int64 to uint64") {
			t.Errorf("check must accept the move, and compare the two messages: %v", report.Changes)
		}

		w.Deploy(after)
		want("old", wrapperspb.UInt64(100), true)
		want("old", wrapperspb.Int64(100), true)
		wantError("old", wrapperspb.UInt64(101), client.ReasonKeyReused)
		wantError("pending", wrapperspb.UInt64(1), client.ReasonInFlight)
		if o, err := c.Outcome(ctx, "gift", "x", "old", current); err != nil || o.State != writv1.OutcomeResponse_EXECUTED {
			t.Fatalf("outcome: %+v, %v", o, err)
		}
		if _, err := c.Cancel(ctx, "gift", "x", "cancelled", current); err != nil {
			t.Fatal(err)
		}
		w.Emit(gifts.To("y"), gifts.To("x"), &wrapperspb.BoolValue{})
		w.Advance(2 * time.Minute)
		want("pending", wrapperspb.UInt64(1), true)
		want("new", wrapperspb.UInt64(1000), false)
		wantError("pending again", wrapperspb.UInt64(1), client.ReasonInFlight)

		w.Deploy(before) // a rollback
		want("new", wrapperspb.Int64(1000), true)
		wantError("cancelled", wrapperspb.Int64(5), client.ReasonCancelled)
		w.Emit(gifts.To("y"), gifts.To("x"), &wrapperspb.BoolValue{})
		w.Quiesce()
		want("pending again", wrapperspb.Int64(1), true)
		entitytest.Equal(t, entitytest.Get(t, c, gifts, "x"), wrapperspb.Int64(1114))
	})
}

func TestIgnoredEventHasNoEffect(t *testing.T) {
	t.Parallel()
	misuse := entity.NewCommand[*wrapperspb.BoolValue, *int64Message](gifts)
	entitytest.Run(t, func() []entity.Definer {
		k := gifts.Kind()
		entity.On(k, func(c *entity.Context, s, e *int64Message) error {
			s.Value += e.GetValue()
			if c.Exists() {
				s.Value += 100
			}
			if e.GetValue() < 0 {
				c.Emit(gifts.To("other"), wrapperspb.Int64(1))
				return c.Ignore()
			}
			return nil
		})
		misuse.Handle(k, func(c *entity.Context, s *int64Message, _ *wrapperspb.BoolValue) (*int64Message, error) {
			return s, c.Ignore()
		})
		return []entity.Definer{k}
	}, func(t *testing.T, w *entitytest.World) {
		for _, n := range []int64{-1, 1, -1, 2} {
			w.Emit(entity.To("shop", "a"), gifts.To("x"), wrapperspb.Int64(n))
		}
		w.Emit(entity.To("shop", "a"), gifts.To("never"), wrapperspb.Int64(-1))
		w.Redeliver()
		entitytest.Equal(t, entitytest.Get(t, w.Client(), gifts, "x"), wrapperspb.Int64(103))
		if n, err := client.Count(t.Context(), w.Client(), gifts, client.ListOptions{Deleted: true}); err != nil || n.Entities != 1 {
			t.Errorf("entities: %v, %v", n, err)
		}
		w.ExpectFault("only the handler of an event can call Ignore")
		if _, _, err := client.Call(t.Context(), w.Client(), misuse, "x", "key", &wrapperspb.BoolValue{}); err == nil {
			t.Error("a command was ignored")
		}
	})
}

// deadlineKinds defines a command whose deadline handler adds the command's number to the state, without
// completing the reply. It then returns the given error.
func deadlineKinds(grant entity.Command[*int64Message, *int64Message, *int64Message], failure error) func() []entity.Definer {
	return func() []entity.Definer {
		k := gifts.Kind()
		grant.Handle(k, func(c *entity.Context, _, _ *int64Message) (*int64Message, error) {
			return nil, c.ReplyLater(time.Minute)
		})
		grant.OnDeadline(k, func(c *entity.Context, s *int64Message, p *entity.Pending[*int64Message, *int64Message]) error {
			s.Value += p.Command().GetValue()
			return failure
		})
		return []entity.Definer{k}
	}
}

func TestDeadlineHandlerRunsOnce(t *testing.T) {
	t.Parallel()
	grant := entity.NewCommand[*int64Message, *int64Message](gifts)
	entitytest.Explore(t, deadlineKinds(grant, nil), func(t *testing.T, w *entitytest.World) {
		call := entitytest.Start(t, w.Client(), grant, "x", wrapperspb.Int64(7))
		w.Advance(time.Hour)
		call.Rejected(entity.ReplyTimeout)
		entitytest.Equal(t, entitytest.Get(t, w.Client(), gifts, "x"), wrapperspb.Int64(7))
	})
}

func TestFailedDeadlineHandlerKeepsTheReplyPending(t *testing.T) {
	t.Parallel()
	grant := entity.NewCommand[*int64Message, *int64Message](gifts)
	entitytest.Run(t, deadlineKinds(grant, errors.New("broken")), func(t *testing.T, w *entitytest.World) {
		w.ExpectFault("broken") // a world parks a timer at its first failure
		call := entitytest.Start(t, w.Client(), grant, "x", wrapperspb.Int64(7))
		w.Advance(time.Hour)
		if !call.Pending() {
			t.Error("the reply has ended without the handler's changes")
		}
		entitytest.Equal(t, entitytest.Get(t, w.Client(), gifts, "x"), wrapperspb.Int64(0))
	})
}

func TestWrongDeclarationsAreRefused(t *testing.T) {
	t.Parallel()
	k, grant := gifts.Kind(), entity.NewCommand[*int64Message, *int64Message](gifts)
	grant.OnDeadline(k, nil)
	grant.Handle(k, func(_ *entity.Context, s, _ *int64Message) (*int64Message, error) { return s, nil },
		entity.FormerName("not a name"), entity.FormerName("google.protobuf.Int64Value"), entity.FormerName("a.B"), entity.FormerName("a.B"))
	entity.Table[*int64Message]("t").Keep(k)
	entity.Table[*uint64Message]("t").Keep(k)
	_, err := entity.NewRegistry(k)
	for _, want := range []string{"call Handle before OnDeadline", "not a full message name", "both a command and a former name", "a.B is declared twice", `table "t" is kept twice`} {
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%v lacks %q", err, want)
		}
	}
}
