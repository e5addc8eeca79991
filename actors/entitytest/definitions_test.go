package entitytest_test

import (
	"errors"
	"fmt"
	"net/http"
	"testing"
	"time"

	"writ/actors/client"
	"writ/actors/entity"
	"writ/actors/entitytest"
	"writ/connectors"
	sinkv1 "writ/proto/writ/sink/v1"
	testingv1 "writ/test/proto/writ/testing/v1"
)

// The state of a payer is the story of its calls.
const payers entity.Name[*testingv1.Told] = "payer"

var (
	pay     = entity.NewCommand[*testingv1.Order, *testingv1.Told](payers)
	refund  = entity.NewCommand[*testingv1.Sum, *testingv1.Told](payers)
	charges = entity.NewSink[*testingv1.Order, *testingv1.Told](payers, "bank", `{"http": {"key_window": "24h", "declined": [402]}}`)
	hooks   = entity.NewSource("bank-hooks", `{"webhook": {"retry_horizon": "3d"}, "routes": {"*": "ignore"}}`)
)

func payerKinds() []entity.Definer {
	k := payers.Kind(entity.Window(4 * 24 * time.Hour))
	pay.Handle(k, func(c *entity.Context, s *testingv1.Told, o *testingv1.Order) (*testingv1.Told, error) {
		if o.GetGift() {
			c.Emit(entity.To("post", c.ID()), o)
		} else {
			charges.Emit(c, c.ID(), o)
		}
		return s, nil
	})
	charges.OnAnswer(k, func(_ *entity.Context, s *testingv1.Told, a entity.Answer[*testingv1.Order, *testingv1.Told]) error {
		s.Text += fmt.Sprintf("[%d %s: %v]", a.Request.GetAmountMinor(), a.Reply.GetText(), a.Declined)
		return nil
	})
	entity.On(k, func(c *entity.Context, s *testingv1.Told, _ *sinkv1.Answer) error {
		s.Text += "[" + c.Source().Kind + "]"
		return nil
	})
	refund.Handle(k, func(c *entity.Context, s *testingv1.Told, r *testingv1.Sum) (*testingv1.Told, error) {
		if r.GetAmountMinor() == 0 {
			return nil, c.Reject(entity.OutOfRange, "NOTHING", "nothing to refund")
		}
		s.Text += fmt.Sprintf("[-%d by %s]", r.GetAmountMinor(), c.Caller().Source)
		c.Emit(payers.To(c.ID()), &testingv1.Touch{})
		return s, nil
	}, entity.Private(), hooks.Route("refunded", `{"id": "/customer", "fields": "/data"}`))
	entity.On(k, func(*entity.Context, *testingv1.Told, *testingv1.Touch) error { return nil })
	return []entity.Definer{k}
}

func bank(o *testingv1.Order) (*testingv1.Told, int) {
	if o.GetAmountMinor() > 100 {
		return &testingv1.Told{Text: "no funds"}, http.StatusPaymentRequired
	}
	return &testingv1.Told{Text: "receipt"}, http.StatusOK
}

func story(t *testing.T, w *entitytest.World, want string) {
	t.Helper()
	w.Quiesce()
	entitytest.Equal(t, entitytest.Get(t, w.Client(), payers, "ann"), &testingv1.Told{Text: want})
}

func TestTypedAnswers(t *testing.T) {
	t.Parallel()
	entitytest.Explore(t, payerKinds, func(t *testing.T, w *entitytest.World) {
		receiver := entitytest.Serve(w, charges, bank)
		entitytest.Call(t, w.Client(), pay, "ann", &testingv1.Order{AmountMinor: 5})
		entitytest.Call(t, w.Client(), pay, "ann", &testingv1.Order{AmountMinor: 500})
		story(t, w, "[5 receipt: <nil>][500 no funds: the receiver declined the call with status 402]")
		if n := len(receiver.Received()); n != 2 {
			t.Errorf("%d charges", n)
		}
	})
}

func TestRepliesThatDoNotFit(t *testing.T) {
	t.Parallel()
	entitytest.Run(t, payerKinds, func(t *testing.T, w *entitytest.World) {
		replies := []*sinkv1.Answer{
			{Taken: true, Status: 200, Body: []byte(`{"text": "a", "added_later": 1}`)},
			{Taken: true, Status: 204},
			{Status: 402, Body: []byte(`<html>`)},
			{Taken: true, Status: 200, Body: []byte(`{"text": 7}`)},
		}
		w.Sink("bank", func(connectors.Event) (next *sinkv1.Answer) {
			next, replies = replies[0], replies[1:]
			return next
		})
		w.ExpectFault("the call took effect, but its body is not a writ.testing.v1.Told")
		for i := range int64(4) {
			entitytest.Call(t, w.Client(), pay, "ann", &testingv1.Order{AmountMinor: i})
		}
		story(t, w, "[0 a: <nil>][1 : <nil>][2 : the receiver declined the call with status 402]")
	})
}

func TestLanesResumeWhenTheirSinkIsDefined(t *testing.T) {
	t.Parallel()
	entitytest.Run(t, payerKinds, func(t *testing.T, w *entitytest.World) {
		w.ExpectFault("is not defined")
		entitytest.Call(t, w.Client(), pay, "ann", &testingv1.Order{AmountMinor: 5})
		entitytest.Call(t, w.Client(), pay, "ann", &testingv1.Order{Gift: true})
		story(t, w, "")
		entitytest.Serve(w, charges, bank)
		story(t, w, "[5 receipt: <nil>]")
		w.Sink("post", nil) // it is not declared, so its answer goes to the handler of all others
		story(t, w, "[5 receipt: <nil>][post]")
	})
}

func TestWebhooks(t *testing.T) {
	t.Parallel()
	const refunded = `{"type": "refunded", "customer": "ann", "data": {"amount_minor": 5, "reason": "new"}}`
	entitytest.Shuffle(t, payerKinds, func(t *testing.T, w *entitytest.World) {
		w.DefineSinks(`{"feed": {"subscribe": {"payer": ["*"]}, "kafka": {"brokers": ["kafka:9092"], "topic": "t"}}}`)
		feed := w.Sink("feed", nil)
		if err := errors.Join(w.Webhook("bank-hooks", "1", refunded), w.Webhook("bank-hooks", "1", refunded), w.Webhook("bank-hooks", "2", `{"type": "ping"}`)); err != nil {
			t.Error(err)
		}
		err := w.Webhook("bank-hooks", "3", `{"type": "refunded", "customer": "ann", "data": {}}`)
		if r, ok := errors.AsType[*entity.Rejection](err); !ok || r.Reason != "NOTHING" {
			t.Errorf("an empty refund: %v", err)
		}
		if err := w.Webhook("bank-hooks", "4", `{"type": "refunded"}`); entity.ReasonOf(err) != entity.Invalid {
			t.Errorf("a refund without a customer: %v", err)
		}
		if _, _, err := client.Call(t.Context(), w.Client(), refund, "ann", "k", &testingv1.Sum{AmountMinor: 1}); err == nil {
			t.Error("a client has sent a refund")
		}
		w.DefineSources(`{"bank-hooks": {"webhook": {"secret": "secret:bank"}, "type": "header:X-Type"}}`)
		if err := w.Webhook("bank-hooks", "5", `{"customer": "ann", "data": {"amount_minor": 7}}`, "X-Type: refunded"); err != nil {
			t.Error(err)
		}
		story(t, w, "[-5 by bank-hooks][-7 by bank-hooks]")
		if n := len(feed.Received()); n != 2 {
			t.Errorf("the subscriber has %d events", n)
		}
	})
}

func TestSinkMustBeAttached(t *testing.T) {
	t.Parallel()
	forgotten := entity.NewSink[*testingv1.Order, *testingv1.Told](payers, "bank", "")
	entitytest.Run(t, func() []entity.Definer {
		k := payers.Kind()
		pay.Handle(k, func(c *entity.Context, s *testingv1.Told, o *testingv1.Order) (*testingv1.Told, error) {
			forgotten.Emit(c, c.ID(), o)
			return s, nil
		})
		return []entity.Definer{k}
	}, func(t *testing.T, w *entitytest.World) {
		w.ExpectFault("neither OnAnswer nor WithoutAnswer")
		if _, _, err := client.Call(t.Context(), w.Client(), pay, "ann", "k", &testingv1.Order{}); err == nil {
			t.Error("the command was executed")
		}
	})
}
