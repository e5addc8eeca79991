package kinds

import (
	"cmp"
	"fmt"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"writ/actors/entity"
	v1 "writ/examples/billing/proto/billing/v1"
)

func row(month uint32) string { return fmt.Sprintf("%010d", month) }

func (o Options) subscription() entity.Definer {
	k := Subscriptions.Kind(entity.Window(4 * 24 * time.Hour)) // keep keys for longer than the payment processor retries a webhook
	Postings.Keep(k)
	invoices.Keep(k)
	usage.Keep(k)
	entity.Index(k, PastDue, func(s *v1.Subscription) string {
		if s.Status != v1.Status_PAST_DUE {
			return ""
		}
		return s.PastDueSince.AsTime().Format(time.RFC3339)
	})
	Subscribe.Handle(k, func(c *entity.Context, _ *v1.Subscription, cmd *v1.Subscribe) (*v1.Subscription, error) {
		if cmd.PlanId == "" || len(cmd.PlanId) > 100 {
			return nil, c.Invalid("plan_id", "must have 1 to 100 bytes")
		}
		quotes.Emit(c, cmd.PlanId, &v1.QuoteWanted{})
		return nil, c.ReplyLater(time.Minute)
	})
	quotes.OnAnswer(k, o.quoted)
	Unsubscribe.Handle(k, func(c *entity.Context, s *v1.Subscription, _ *v1.Unsubscribe) (*v1.Subscription, error) {
		err := running(c, s) // if this rejects the command, the changes that follow are discarded
		end(c, s)
		return s, err
	})
	Renew.Handle(k, func(c *entity.Context, s *v1.Subscription, _ *v1.Renew) (*v1.Done, error) {
		invoice(c, s, c.Due())
		return &v1.Done{}, nil
	}, entity.Private())
	dun.Handle(k, func(c *entity.Context, s *v1.Subscription, _ *v1.Dun) (*v1.Done, error) {
		collect(c, s)
		return &v1.Done{}, nil
	}, entity.Private())
	Charges.OnAnswer(k, o.charged)
	ChangeCard.Handle(k, func(c *entity.Context, s *v1.Subscription, cmd *v1.ChangeCard) (*v1.Done, error) {
		s.Card = cmd.Card
		c.MoveTimer("dun", c.Time())
		return &v1.Done{}, running(c, s)
	}, hooks.Route("card.updated", `{"id": "/customer", "fields": "/data"}`))
	Refund.Handle(k, refund, entity.Private(), hooks.Route("charge.refunded", `{"id": "/customer", "fields": "/data"}`))
	Use.Handle(k, func(c *entity.Context, s *v1.Subscription, cmd *v1.Use) (*v1.Done, error) {
		if cmd.Units <= 0 {
			return nil, c.Invalid("units", "must be above 0")
		}
		if _, known := usage.Get(c, row(s.Invoiced)+cmd.Id); !known {
			usage.Put(c, row(s.Invoiced)+cmd.Id, cmd)
			s.Units += cmd.Units
		}
		return &v1.Done{}, running(c, s)
	})
	GetInvoices.Read(k, func(c *entity.Context, _ *v1.Subscription, _ *v1.GetInvoices) (*v1.Invoices, error) {
		all := &v1.Invoices{}
		for _, in := range invoices.Range(c, "", "") {
			all.Invoices = append(all.Invoices, in)
		}
		return all, nil
	})
	GetUsage.Read(k, func(c *entity.Context, _ *v1.Subscription, q *v1.GetUsage) (*v1.Usage, error) {
		all := &v1.Usage{}
		for _, use := range usage.Range(c, row(q.Month), row(q.Month+1)) {
			all.Uses = append(all.Uses, use)
		}
		return all, nil
	})
	return k
}

// quoted handles the plan's answer, and completes the deferred reply to Subscribe.
func (o Options) quoted(c *entity.Context, s *v1.Subscription, a entity.Answer[*v1.QuoteWanted, *v1.Quote]) error {
	switch p := Subscribe.Pending(c); {
	case p == nil: // the reply has already timed out
	case s.Status != v1.Status_NONE:
		p.RejectWith(entity.Details{"plan": s.PlanId}, entity.AlreadyExists, "SUBSCRIBED", "%s has subscribed before", c.ID())
	case a.Declined != nil:
		p.Reject(entity.NotFound, "NO_SUCH_PLAN", "there is no plan %s", p.Command().PlanId)
	default:
		s.Status = v1.Status_ACTIVE
		s.Plan = a.Reply.Plan
		s.PlanId = p.Command().PlanId
		s.Card = p.Command().Card
		renew := entity.Timer{Months: 1, CatchUp: entity.CatchUpAll, Command: &v1.Renew{}}
		if o.Month > 0 {
			renew.Months, renew.At, renew.Every = 0, c.Time().Add(o.Month), o.Month
		}
		c.SetTimer("renew", renew)
		invoice(c, s, c.Time())
		p.Reply(s)
	}
	return nil
}

func running(c *entity.Context, s *v1.Subscription) error {
	if s.Status != v1.Status_ACTIVE && s.Status != v1.Status_PAST_DUE {
		return c.Reject(entity.NotFound, "NOT_SUBSCRIBED", "%s has no subscription", c.ID())
	}
	return nil
}

func end(c *entity.Context, s *v1.Subscription) {
	s.Status = v1.Status_ENDED
	c.CancelTimer("renew")
	c.CancelTimer("dun")
}

// invoice creates the invoice for the new month, including the usage of the previous month.
func invoice(c *entity.Context, s *v1.Subscription, begins time.Time) {
	s.Invoiced++
	invoices.Put(c, row(s.Invoiced), &v1.Invoice{Month: s.Invoiced, BeginsAt: timestamppb.New(begins), AmountMinor: s.Plan.MonthlyMinor + s.Units*s.Plan.UnitMinor})
	s.Units = 0
	if s.Paid+1 == s.Invoiced { // collect this invoice now, unless an earlier one is still open
		collect(c, s)
	}
}

// collect charges the oldest open invoice. At any time, that invoice has either one charge in progress or one
// "dun" timer that will retry it.
func collect(c *entity.Context, s *v1.Subscription) {
	if in, open := invoices.Get(c, row(s.Paid+1)); open && s.Status != v1.Status_ENDED {
		charge := &v1.Charge{Reference: fmt.Sprintf("%s/%d", c.ID(), in.Month), Card: s.Card, AmountMinor: in.AmountMinor, CurrencyCode: s.Plan.Currency}
		// Use an explicit key, which stays the same after a restore.
		Charges.EmitWithKey(c, c.ID(), charge, fmt.Sprintf("%s/%d", charge.Reference, s.Declines))
	}
}

func (o Options) charged(c *entity.Context, s *v1.Subscription, a entity.Answer[*v1.Charge, *v1.Receipt]) error {
	switch {
	case a.Declined == nil:
		s.Paid++
		in, _ := invoices.Get(c, row(s.Paid))
		in.Receipt = cmp.Or(a.Reply.Receipt, a.ID) // if an operator settled the call by hand, there is no receipt, so use the call's id
		invoices.Put(c, row(s.Paid), in)
		Postings.Append(c, &v1.Posting{AmountMinor: in.AmountMinor, Currency: s.Plan.Currency})
		if s.Status == v1.Status_PAST_DUE {
			s.Status, s.Declines, s.PastDueSince = v1.Status_ACTIVE, 0, nil
		}
		collect(c, s)
	case s.Status == v1.Status_ENDED, int(s.Declines) >= len(o.Dunning):
		end(c, s)
	default:
		s.Status, s.PastDueSince = v1.Status_PAST_DUE, cmp.Or(s.PastDueSince, timestamppb.New(c.Time()))
		c.SetTimer("dun", entity.Timer{After: o.Dunning[s.Declines], Command: &v1.Dun{}})
		s.Declines++
	}
	return nil
}

func refund(c *entity.Context, s *v1.Subscription, cmd *v1.Refund) (*v1.Done, error) {
	switch in, ok := invoices.Get(c, row(cmd.Month)); {
	case ok && cmd.Month == s.Paid+1:
		return nil, c.NotYet(time.Second, "CHARGING", "the refund has overtaken the answer to its charge")
	case !ok || cmd.Month > s.Paid || cmd.AmountMinor <= 0 || cmd.AmountMinor > in.AmountMinor-in.RefundedMinor:
		return nil, c.Reject(entity.FailedPrecondition, "NOT_PAID", "that amount was not paid for month %d", cmd.Month)
	default:
		in.RefundedMinor += cmd.AmountMinor
		invoices.Put(c, row(cmd.Month), in)
		Postings.Append(c, &v1.Posting{AmountMinor: cmd.AmountMinor, Currency: s.Plan.Currency, Refund: true})
		return &v1.Done{}, nil
	}
}
