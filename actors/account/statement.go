package account

import (
	"math"
	"math/big"

	"writ/actors/entity"
	accountv1 "writ/proto/writ/account/v1"
)

// Statement defines the kind that adds up all accounts of a tenant, from their Posted events. It takes no
// commands.
func Statement() *entity.Kind[*accountv1.Statement] {
	k := Statements.Kind()
	Posted.On(k, posted)
	Day.Read(k, day)
	return k
}

func posted(_ *entity.Context, s *accountv1.Statement, p *accountv1.Posted) error {
	if s.ByCurrency == nil {
		s.ByCurrency = map[string]*accountv1.Total{}
	}
	add(s.ByCurrency, p)

	if s.ByDay == nil {
		s.ByDay = map[string]*accountv1.DayTotals{}
	}
	today := s.ByDay[p.GetDay()]
	if today == nil {
		today = &accountv1.DayTotals{ByCurrency: map[string]*accountv1.Total{}}
		s.ByDay[p.GetDay()] = today
	}
	add(today.ByCurrency, p)
	return nil
}

// day returns the totals of one day. They are empty if nothing was posted on that day.
func day(_ *entity.Context, s *accountv1.Statement, q *accountv1.DayQuery) (*accountv1.DayTotals, error) {
	if totals := s.GetByDay()[q.GetDay()]; totals != nil {
		return totals, nil
	}
	return &accountv1.DayTotals{}, nil
}

// add adds a posting to the total of its currency. The total stays exact even if it overflows 64 bits. An
// overflow must not make the handler fail, because the account has already committed the posting.
func add(totals map[string]*accountv1.Total, p *accountv1.Posted) {
	total := totals[p.GetCurrency()]
	if total == nil {
		total = &accountv1.Total{}
		totals[p.GetCurrency()] = total
	}
	total.Postings++
	if sum := total.GetAmountMinor() + p.GetAmountMinor(); total.GetExact() == "" && (sum < total.GetAmountMinor()) == (p.GetAmountMinor() < 0) {
		total.AmountMinor = sum // no overflow
		return
	}
	sum := new(big.Int)
	if _, ok := sum.SetString(total.GetExact(), 10); !ok {
		sum.SetInt64(total.GetAmountMinor())
	}
	sum.Add(sum, big.NewInt(p.GetAmountMinor()))
	switch {
	case sum.IsInt64():
		total.AmountMinor, total.Exact = sum.Int64(), ""
	case sum.Sign() > 0:
		total.AmountMinor, total.Exact = math.MaxInt64, sum.String()
	default:
		total.AmountMinor, total.Exact = math.MinInt64, sum.String()
	}
}
