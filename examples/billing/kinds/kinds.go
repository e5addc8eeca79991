// Package kinds bills subscriptions: plans, subscriptions and each day's revenue.
package kinds

import (
	"time"

	"writ/actors/entity"
	v1 "writ/examples/billing/proto/billing/v1"
)

// Options holds the settings that become flags of "writ serve" and "writ dev".
type Options struct {
	Month   time.Duration   `help:"Length of a month, for trials. Default: the calendar's."`
	Dunning []time.Duration `default:"24h,72h,168h" help:"Delays before a declined card is charged again."`
}

// Kinds defines the kinds of the billing application.
func (o Options) Kinds() []entity.Definer {
	return []entity.Definer{plan(), o.subscription(), revenue()}
}

// These are the names of the kinds, and of a subscription's tables and index.
const (
	Plans         entity.Name[*v1.Plan]         = "plan"
	Subscriptions entity.Name[*v1.Subscription] = "subscription" // by customer
	Days          entity.Name[*v1.Day]          = "revenue"      // by date in UTC
	invoices      entity.Table[*v1.Invoice]     = "invoices"     // by month
	usage         entity.Table[*v1.Use]         = "usage"        // by month and id
	PastDue                                     = "past_due"     // by the time of the first decline
)

// These are the messages that the kinds accept, the journal that they keep, and the external systems that
// they use.
var (
	DefinePlan  = entity.NewCommand[*v1.DefinePlan, *v1.Plan](Plans)
	quoteWanted = entity.NewCommand[*v1.QuoteWanted, *v1.Quote](Plans)
	quotes      = entity.NewRequester(Subscriptions, quoteWanted)
	Subscribe   = entity.NewCommand[*v1.Subscribe, *v1.Subscription](Subscriptions)
	Unsubscribe = entity.NewCommand[*v1.Unsubscribe, *v1.Subscription](Subscriptions)
	Use         = entity.NewCommand[*v1.Use, *v1.Done](Subscriptions)
	ChangeCard  = entity.NewCommand[*v1.ChangeCard, *v1.Done](Subscriptions)
	Refund      = entity.NewCommand[*v1.Refund, *v1.Done](Subscriptions)
	Renew       = entity.NewCommand[*v1.Renew, *v1.Done](Subscriptions)
	dun         = entity.NewCommand[*v1.Dun, *v1.Done](Subscriptions)
	GetInvoices = entity.NewQuery[*v1.GetInvoices, *v1.Invoices](Subscriptions)
	GetUsage    = entity.NewQuery[*v1.GetUsage, *v1.Usage](Subscriptions)
	Postings    = entity.NewJournal[*v1.Posting](Subscriptions, "postings")
	Charges     = entity.NewSink[*v1.Charge, *v1.Receipt](Subscriptions, "processor", `{"http": {"key_window": "24h", "declined": [402]}}`)
	hooks       = entity.NewSource("processor-hooks", `{"webhook": {"retry_horizon": "3d"}, "routes": {"*": "ignore"}}`)
)

func plan() entity.Definer {
	k := Plans.Kind()
	DefinePlan.Handle(k, func(c *entity.Context, s *v1.Plan, cmd *v1.DefinePlan) (*v1.Plan, error) {
		p := cmd.GetPlan()
		if p.GetMonthlyMinor() <= 0 || p.GetUnitMinor() < 0 || len(p.GetCurrency()) != 3 {
			return nil, c.Invalid("plan", "needs a price and a currency")
		}
		s.MonthlyMinor, s.UnitMinor, s.Currency = p.MonthlyMinor, p.UnitMinor, p.Currency
		return s, nil
	})
	quoteWanted.Handle(k, func(c *entity.Context, s *v1.Plan, _ *v1.QuoteWanted) (*v1.Quote, error) {
		if s.Currency == "" {
			return nil, c.Reject(entity.NotFound, "NO_SUCH_PLAN", "this plan is not defined")
		}
		return &v1.Quote{Plan: s}, nil
	}, entity.RequestedBy("subscription"))
	return k
}

// revenue defines the read model of each day's revenue. To rebuild it after a fix, raise the revision and
// deploy.
func revenue() entity.Definer {
	k := Days.Kind()
	date := func(e entity.JournalEntry[*v1.Posting]) string { return e.Time.UTC().Format(time.DateOnly) }
	entity.Project(k, 2, entity.Fold(Postings, date, func(_ *entity.Context, d *v1.Day, p *v1.Posting) error {
		d.Postings++
		if d.NetMinor == nil {
			d.NetMinor = map[string]int64{}
		}
		if p.Refund {
			d.NetMinor[p.Currency] -= p.AmountMinor
		} else {
			d.NetMinor[p.Currency] += p.AmountMinor
		}
		return nil
	}))
	return k
}
