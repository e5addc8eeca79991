package entitytest_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/anypb"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"writ/actors/client"
	"writ/actors/entity"
	"writ/actors/entitytest"
	"writ/connectors"
	sinkv1 "writ/proto/writ/sink/v1"
	sourcev1 "writ/proto/writ/source/v1"
)

const (
	buyers entity.Name[*wrapperspb.Int64Value] = "buyer"
	prices entity.Name[*wrapperspb.Int64Value] = "price"
)

var buy = entity.NewCommand[*wrapperspb.StringValue, *wrapperspb.Int64Value](buyers)

// A buyer asks for an item's price, has it charged, and replies with what it has spent so far.
func buyingKinds() []entity.Definer {
	type amount = wrapperspb.Int64Value
	buyer, price := buyers.Kind(), prices.Kind()
	buy.Handle(buyer, func(c *entity.Context, _ *amount, item *wrapperspb.StringValue) (*amount, error) {
		c.Emit(prices.To(item.GetValue()), &amount{})
		return nil, c.ReplyLater(time.Hour)
	})
	entity.On(price, func(c *entity.Context, s, _ *amount) error {
		c.Emit(buyers.To(c.Source().ID), s)
		return nil
	})
	entity.On(buyer, func(c *entity.Context, s, price *amount) error {
		switch p := buy.Pending(c); {
		case p == nil:
		case price.GetValue() == 0:
			p.Reject(entity.NotFound, "NO_SUCH_ITEM", "there is no %s", p.Command().GetValue())
		default:
			s.Value += price.GetValue()
			c.Emit(entity.To("bank", c.ID()), price)
		}
		return nil
	})
	entity.On(buyer, func(c *entity.Context, s *amount, a *sinkv1.Answer) error {
		if a.GetTaken() {
			buy.Pending(c).Reply(s)
		} else {
			buy.Pending(c).RejectWith(entity.Details{"status": fmt.Sprint(a.GetStatus())}, entity.FailedPrecondition, "DECLINED", "the bank has declined")
		}
		return nil
	})
	return []entity.Definer{buyer, price}
}

func TestReplyWaitsForAnEntityAndASink(t *testing.T) {
	t.Parallel()
	entitytest.Explore(t, buyingKinds, func(t *testing.T, w *entitytest.World) {
		bank := w.Sink("bank", nil)
		w.Put(prices.To("tea"), wrapperspb.Int64(7))
		entitytest.Equal(t, entitytest.Call(t, w.Client(), buy, "ann", wrapperspb.String("tea")), wrapperspb.Int64(7))
		if r := entitytest.Rejected(t, w.Client(), buy, "ann", wrapperspb.String("moon"), "NO_SUCH_ITEM"); r.Message != "there is no moon" {
			t.Errorf("the rejection is %v", r)
		}
		if n := len(bank.Received()); n != 1 {
			t.Errorf("%d charges", n)
		}
	})
}

func TestStartedCommands(t *testing.T) {
	t.Parallel()
	entitytest.Run(t, buyingKinds, func(t *testing.T, w *entitytest.World) {
		bank := w.Sink("bank", func(connectors.Event) *sinkv1.Answer { return &sinkv1.Answer{Status: 402} })
		w.Put(prices.To("tea"), wrapperspb.Int64(7))
		release := w.Hold("price")
		late := entitytest.Start(t, w.Client(), buy, "ann", wrapperspb.String("tea"))
		w.Advance(59 * time.Minute)
		inTime := entitytest.Start(t, w.Client(), buy, "ann", wrapperspb.String("tea"))
		w.Crash()
		shown, err := w.Client().Show(t.Context(), "buyer", "ann", client.ShowOptions{})
		if err != nil || len(shown.GetCommands()) != 2 || shown.GetCommands()[0].GetState() != client.InFlight || !late.Pending() {
			t.Fatalf("both must be pending: %v, %v", shown, err)
		}
		w.Advance(2 * time.Minute)
		if late.Pending() || !inTime.Pending() {
			t.Fatal("only the first one has reached its deadline")
		}
		release()
		if r := inTime.Rejected("DECLINED"); r.Details()["status"] != "402" {
			t.Errorf("the details are %v", r.Details())
		}
		late.Rejected(entity.ReplyTimeout)
		if n := len(bank.Received()); n != 1 {
			t.Errorf("%d charges: the late price must lead to none", n)
		}
	})
}

// A source's lane does not wait for a deferred reply, so its intake is told of the end.
func TestReplyToASourcesRecord(t *testing.T) {
	t.Parallel()
	entitytest.Run(t, buyingKinds, func(t *testing.T, w *entitytest.World) {
		w.Sink("bank", nil)
		w.Put(prices.To("tea"), wrapperspb.Int64(7))
		send := func(item string, problem uint64) {
			command, err := anypb.New(wrapperspb.String(item))
			if err != nil {
				t.Fatal(err)
			}
			w.Emit(entity.To("writ.intake", "orders"), buyers.To("ann"), &sourcev1.Command{Kind: "buyer", Id: "ann", Command: command, Record: item, Problem: problem})
			w.Quiesce()
		}
		send("moon", 0)
		release := w.Hold("price")
		send("slow", 0)
		w.Advance(2 * time.Hour)
		send("tea", 9)
		if early := entitytest.Emitted[*sourcev1.Resolved](w); len(early) > 0 {
			t.Errorf("a problem is resolved while its reply is pending: %v", early)
		}
		release()
		w.Quiesce()
		problems, resolved := entitytest.Emitted[*sourcev1.Problem](w), entitytest.Emitted[*sourcev1.Resolved](w)
		problems = slices.DeleteFunc(problems, func(e entitytest.Event[*sourcev1.Problem]) bool { return e.From.Kind != "buyer" })
		if len(problems) != 2 || !strings.Contains(problems[0].Message.GetReason(), "NO_SUCH_ITEM") || !strings.Contains(problems[1].Message.GetReason(), entity.ReplyTimeout) ||
			len(resolved) != 1 || resolved[0].Message.GetNumber() != 9 {
			t.Errorf("the intake is told %v and %v", problems, resolved)
		}
	})
}
