package guides

import (
	"fmt"
	"time"

	"writ/actors/entity"
	v1 "writ/examples/guides/proto/store/v1"
)

// A subscription gets its price from a plan.
const (
	Plans         entity.Name[*v1.Plan]         = "plan"
	Subscriptions entity.Name[*v1.Subscription] = "subscription"
)

// The messages of plans and subscriptions.
var (
	SetPrice    = entity.NewCommand[*v1.Plan, *v1.Plan](Plans)
	QuoteWanted = entity.NewCommand[*v1.QuoteWanted, *v1.Quote](Plans)
	Subscribe   = entity.NewCommand[*v1.Subscribe, *v1.Subscription](Subscriptions)
	BillMonthly = entity.NewCommand[*v1.BillMonthly, *v1.Subscription](Subscriptions)
	BillAt      = entity.NewCommand[*v1.BillAt, *v1.Subscription](Subscriptions)
	Renew       = entity.NewCommand[*v1.Renew, *v1.Subscription](Subscriptions)
	Refund      = entity.NewCommand[*v1.Refund, *v1.Subscription](Subscriptions)
)

// [START sink]

// Charges is a sink that takes a Charge, and replies with a ChargeResult.
var Charges = entity.NewSink[*v1.Charge, *v1.ChargeResult](Subscriptions, "processor",
	`{"http": {"key_window": "24h", "declined": [402]}}`)

// [END sink]

func subscriptions() entity.Definer {
	// [START window]
	k := Subscriptions.Kind(entity.Window(4 * 24 * time.Hour))
	// [END window]
	subscribing(k)
	scheduling(k)
	charging(k)
	return k
}

func subscribing(k *entity.Kind[*v1.Subscription]) {
	// [START ask]
	quotes := entity.NewRequester(Subscriptions, QuoteWanted)

	Subscribe.Handle(k, func(c *entity.Context, _ *v1.Subscription, cmd *v1.Subscribe) (*v1.Subscription, error) {
		quotes.Emit(c, cmd.Plan, &v1.QuoteWanted{})
		return nil, c.ReplyLater(10 * time.Second)
	})

	quotes.OnAnswer(k, func(c *entity.Context, s *v1.Subscription, answer entity.Answer[*v1.QuoteWanted, *v1.Quote]) error {
		switch pending := Subscribe.Pending(c); {
		case pending == nil: // The deadline has passed.
			return c.Ignore()
		case answer.Declined != nil:
			pending.Reject(entity.FailedPrecondition, "NO_PRICE", "%s has no price", pending.Command().Plan)
		case s.PriceMinor != 0:
			pending.Reject(entity.AlreadyExists, "SUBSCRIBED", "there is a subscription already")
		default:
			s.PriceMinor = answer.Reply.PriceMinor
			pending.Reply(s)
		}
		return nil
	})
	// [END ask]

	// [START deadline]
	Subscribe.OnDeadline(k, func(_ *entity.Context, _ *v1.Subscription, pending *entity.Pending[*v1.Subscribe, *v1.Subscription]) error {
		pending.Reject(entity.FailedPrecondition, "NO_QUOTE", "the plan has not answered")
		return nil
	})
	// [END deadline]
}

func plans() entity.Definer {
	k := Plans.Kind()
	SetPrice.Handle(k, func(_ *entity.Context, s, cmd *v1.Plan) (*v1.Plan, error) {
		s.PriceMinor = cmd.PriceMinor
		return s, nil
	})
	// [START ask]
	// In the definition of Plans:
	QuoteWanted.Handle(k, func(c *entity.Context, s *v1.Plan, _ *v1.QuoteWanted) (*v1.Quote, error) {
		if s.PriceMinor == 0 {
			return nil, c.Reject(entity.NotFound, "NO_PLAN", "there is no such plan")
		}
		return &v1.Quote{PriceMinor: s.PriceMinor}, nil
	})
	// [END ask]
	return k
}

func scheduling(k *entity.Kind[*v1.Subscription]) {
	BillMonthly.Handle(k, func(c *entity.Context, s *v1.Subscription, _ *v1.BillMonthly) (*v1.Subscription, error) {
		// [START months]
		c.SetTimer("renew", entity.Timer{Months: 1, CatchUp: entity.CatchUpAll, Command: &v1.Renew{}})
		// [END months]
		return s, nil
	})
	BillAt.Handle(k, func(c *entity.Context, s *v1.Subscription, cmd *v1.BillAt) (*v1.Subscription, error) {
		// [START cron]
		timer := entity.Timer{Cron: cmd.Cron, Zone: cmd.Zone, CatchUp: entity.CatchUpAll, Command: &v1.Renew{}}
		if err := timer.Validate(); err != nil {
			return nil, c.Invalid("cron", "%v", err)
		}
		c.SetTimer("renew", timer)
		// [END cron]
		return s, nil
	})
}

func charging(k *entity.Kind[*v1.Subscription]) {
	// [START sink]
	Renew.Handle(k, func(c *entity.Context, s *v1.Subscription, _ *v1.Renew) (*v1.Subscription, error) {
		s.Invoices++
		charge := &v1.Charge{Customer: c.ID(), AmountMinor: s.PriceMinor}
		Charges.EmitWithKey(c, c.ID(), charge, fmt.Sprintf("invoice/%s/%d", c.ID(), s.Invoices))
		return s, nil
	}, entity.Private())

	Charges.OnAnswer(k, func(_ *entity.Context, s *v1.Subscription, answer entity.Answer[*v1.Charge, *v1.ChargeResult]) error {
		if answer.Declined != nil || answer.Reply.GetStatus() == "failed" {
			s.PastDue = true
		} else if answer.Reply.GetStatus() == "succeeded" {
			s.PaidMinor += answer.Request.AmountMinor
		}
		return nil
	})
	// [END sink]

	// [START source]
	hooks := entity.NewSource("processor-hooks", `{"webhook": {"retry_horizon": "3d"}, "routes": {"*": "ignore"}}`)
	refunded := hooks.Route("charge.refunded", `{"id": "/customer", "fields": "/data"}`)

	Refund.Handle(k, func(_ *entity.Context, s *v1.Subscription, cmd *v1.Refund) (*v1.Subscription, error) {
		s.PaidMinor -= cmd.AmountMinor
		return s, nil
	}, entity.Private(), refunded)
	// [END source]
}
