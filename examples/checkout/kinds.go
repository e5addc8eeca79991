package main

import (
	"cmp"
	"encoding/json"
	"net/mail"
	"net/url"
	"slices"
	"strconv"
	"time"

	"writ/actors/entity"
	checkoutv1 "writ/proto/writ/checkout/v1"
	sinkv1 "writ/proto/writ/sink/v1"
)

const ordersKind entity.Name[*checkoutv1.Order] = "order"

// placing returns the command that places an order. The customer waits for its reply.
func placing() entity.Command[*checkoutv1.Order, *checkoutv1.Place, *checkoutv1.Order] {
	return entity.NewCommand[*checkoutv1.Place, *checkoutv1.Order](ordersKind)
}

// replyTimeout is how long a customer waits for the result of the charge.
const replyTimeout = 20 * time.Second

// kinds defines the shop's kinds, which contain all of the shop's logic. They need no retries and no
// idempotency keys, because they reach the external systems through the sinks in sinks.json.
func kinds() []entity.Definer {
	order := ordersKind.Kind()
	placing().Handle(order, place)
	entity.Handle(order, paymentUpdated)
	entity.On(order, answered)
	entity.On(order, reserved)

	stock := entity.NewKind[*checkoutv1.Stock]("stock")
	entity.Handle(stock, restock)
	entity.On(stock, reserve)
	return []entity.Definer{order, stock}
}

func place(c *entity.Context, o *checkoutv1.Order, cmd *checkoutv1.Place) (*checkoutv1.Order, error) {
	if o.GetStatus() != checkoutv1.Order_STATUS_UNSPECIFIED {
		return nil, c.Reject(entity.AlreadyExists, "PLACED", "this order has been placed")
	}
	// Validate everything that could fail later, before the card is charged.
	if _, err := mail.ParseAddress(cmd.GetEmail()); err != nil || cmd.GetAmountMinor() <= 0 || cmd.GetItem() == "" || len(cmd.GetItem()) > 64 {
		return nil, c.Reject(entity.OutOfRange, "INCOMPLETE", "an order needs an item of up to 64 bytes, an amount above 0 and a mail address")
	}
	o.Status, o.Item, o.AmountMinor, o.Email = checkoutv1.Order_CHARGING, cmd.GetItem(), cmd.GetAmountMinor(), cmd.GetEmail()
	callProcessor(c, o, "/charges", url.Values{"card": {cmd.GetCard()}})
	// If the payment processor takes too long, the reply is the order as it is now, and the charge continues.
	return o, c.ReplyLater(replyTimeout)
}

// reply completes the customer's pending reply. It uses AllPending, because Pending finds a reply only if the
// customer's command caused the current message, which is not true of a webhook.
func reply(c *entity.Context, o *checkoutv1.Order) {
	for _, p := range placing().AllPending(c) {
		p.Reply(o)
	}
}

func callProcessor(c *entity.Context, o *checkoutv1.Order, path string, form url.Values) {
	form.Set("order", c.ID())
	form.Set("amount", strconv.FormatInt(o.GetAmountMinor(), 10))
	c.Emit(entity.To("payments", c.ID()), &sinkv1.Request{
		Path: path, Headers: map[string]string{"Content-Type": "application/x-www-form-urlencoded"}, Body: []byte(form.Encode()),
	})
}

// answered handles the processor's response. It runs once, however many attempts the call took. The answer's
// Taken field means only that the request was accepted; the status in the body says whether the payment
// succeeded.
func answered(c *entity.Context, o *checkoutv1.Order, answer *sinkv1.Answer) error {
	if c.Source().Kind != "payments" { // ignore the answers of the other sinks
		return nil
	}
	var request sinkv1.Request
	if err := answer.GetEvent().UnmarshalTo(&request); err != nil {
		return err
	}
	advance(c, o, request.GetPath() == "/refunds", paymentStatus(answer))
	return nil
}

// paymentStatus reads Stripe's "status" or Adyen's "resultCode". An answer without either, such
// as one that an operator has settled as "happened", leaves the payment pending.
func paymentStatus(answer *sinkv1.Answer) string {
	if !answer.GetTaken() {
		return "failed"
	}
	var body struct{ Status, ResultCode string }
	_ = json.Unmarshal(answer.GetBody(), &body)
	return cmp.Or(body.Status, body.ResultCode, "unknown")
}

func paymentUpdated(c *entity.Context, o *checkoutv1.Order, update *checkoutv1.PaymentUpdate) (*checkoutv1.Order, error) {
	if o.GetStatus() == checkoutv1.Order_STATUS_UNSPECIFIED {
		return nil, c.Reject(entity.NotFound, "NO_ORDER", "this order has not been placed")
	}
	advance(c, o, update.GetRefund(), update.GetStatus())
	return o, nil
}

// advance moves the order to its next status when its charge or refund has ended. The processor's response and
// a webhook may both report the end, and either can arrive first.
func advance(c *entity.Context, o *checkoutv1.Order, refund bool, status string) {
	if refund && o.GetStatus() != checkoutv1.Order_REFUNDING || !refund && o.GetStatus() != checkoutv1.Order_CHARGING {
		return
	}
	o.PaymentStatus = status
	succeeded := status == "succeeded" || status == "Authorised"
	failed := slices.Contains([]string{"failed", "canceled", "requires_payment_method", "Refused", "Cancelled", "Error"}, status)
	switch {
	case succeeded && refund:
		finish(c, o, checkoutv1.Order_REFUNDED, "We are sold out, and have given your money back.")
	case succeeded:
		o.Status = checkoutv1.Order_RESERVING
		c.Emit(entity.To("stock", o.GetItem()), &checkoutv1.Reserve{})
	case failed && refund:
		finish(c, o, checkoutv1.Order_REFUND_REFUSED, "We are sold out. Please tell us where to send your money.")
	case failed:
		finish(c, o, checkoutv1.Order_DECLINED, "Your card was declined.")
	default: // the payment is still waiting for the customer or the bank, which can take days
		reply(c, o)
	}
}

func reserved(c *entity.Context, o *checkoutv1.Order, reservation *checkoutv1.Reservation) error {
	if reservation.GetGranted() {
		finish(c, o, checkoutv1.Order_CONFIRMED, "Your order is on its way.")
		return nil
	}
	o.Status = checkoutv1.Order_REFUNDING
	callProcessor(c, o, "/refunds", url.Values{})
	return nil
}

// finish replies to the customer, and emits events to three external systems. The events commit atomically
// with the order's new status.
func finish(c *entity.Context, o *checkoutv1.Order, status checkoutv1.Order_Status, text string) {
	o.Status = status
	reply(c, o)
	c.Emit(entity.To("books", c.ID()), o)
	c.Emit(entity.To("topic", c.ID()), o)
	c.Emit(entity.To("mail", c.ID()), &checkoutv1.Mail{To: o.GetEmail(), Subject: "Your order " + c.ID(), Text: text})
}

func restock(_ *entity.Context, s *checkoutv1.Stock, cmd *checkoutv1.Restock) (*checkoutv1.Stock, error) {
	s.Count += uint64(cmd.GetCount())
	return s, nil
}

func reserve(c *entity.Context, s *checkoutv1.Stock, _ *checkoutv1.Reserve) error {
	granted := s.GetCount() > 0
	if granted {
		s.Count--
	}
	c.Emit(entity.To("order", c.Source().ID), &checkoutv1.Reservation{Granted: granted})
	return nil
}
