package kinds

import (
	"errors"
	"time"

	"writ/actors/entity"
	shopv1 "writ/proto/writ/shop/v1"
)

// days is the table of closed days, keyed by date.
const days entity.Table[*shopv1.Totals] = "days"

func sales() entity.Definer {
	k := Sales.Kind()
	days.Keep(k)
	ended.On(k, func(_ *entity.Context, today, order *shopv1.Totals) error {
		add(today, order)
		return nil
	})
	Report.Read(k, report)
	entity.Handle(k, closeDay)
	entity.Singleton(k, SalesID, "midnight", entity.Timer{Every: 24 * time.Hour, CatchUp: entity.CatchUpOnce, Command: &shopv1.CloseDay{}})
	return k
}

func closeDay(c *entity.Context, today *shopv1.Totals, _ *shopv1.CloseDay) (*shopv1.Totals, error) {
	if c.Due().IsZero() {
		return nil, c.Reject(entity.PermissionDenied, "SCHEDULE_ONLY", "a day closes by itself, at midnight UTC")
	}
	// Use Due instead of Time, because the timer fires late after an outage.
	days.Put(c, c.Due().AddDate(0, 0, -1).Format(time.DateOnly), today)
	today.Reset()
	return today, nil
}

func report(c *entity.Context, _ *shopv1.Totals, q *shopv1.Report) (*shopv1.Totals, error) {
	if err := errors.Join(checkDate(c, "from", q.GetFrom()), checkDate(c, "to", q.GetTo())); err != nil {
		return nil, err
	}
	sum := &shopv1.Totals{}
	for _, day := range days.Range(c, q.GetFrom(), q.GetTo()) {
		add(sum, day)
	}
	return sum, nil
}

func checkDate(c *entity.Context, field, date string) error {
	if _, err := time.Parse(time.DateOnly, date); err != nil && date != "" {
		return c.Invalid(field, "must look like 2026-12-31")
	}
	return nil
}

func add(sum, more *shopv1.Totals) {
	sum.Paid += more.GetPaid()
	sum.Cancelled += more.GetCancelled()
	sum.AmountMinor += more.GetAmountMinor()
}
