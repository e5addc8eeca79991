package account

import (
	"writ/actors/entity"
	accountv1 "writ/proto/writ/account/v1"
)

// These are the names of this package's kinds, and the id of the one entity of the statement kind, which adds
// up all accounts of a tenant.
const (
	AccountKind   = "account"
	StatementKind = "statement"
	StatementID   = "all"
)

// Kinds returns the kinds of this package.
func Kinds() []entity.Definer { return []entity.Definer{Account(), Statement()} }

// Account defines the kind that holds money.
func Account() *entity.Kind[*accountv1.Balance] {
	k := Accounts.Kind()
	Deposit.Handle(k, deposit)
	Withdraw.Handle(k, withdraw)
	Transfer.Handle(k, transfer)
	CreditOffered.On(k, creditOffered)
	entity.On(k, creditTaken)
	entity.On(k, creditRefused)
	return k
}

func deposit(c *entity.Context, b *accountv1.Balance, cmd *accountv1.Deposit) (*accountv1.Balance, error) {
	if why := first(referable(cmd), credit(b, cmd)); why != "" {
		return nil, why.reject(c, b)
	}
	post(c, +cmd.GetAmountMinor(), cmd.GetCurrency(), cmd.GetReference())
	return b, nil
}

func withdraw(c *entity.Context, b *accountv1.Balance, cmd *accountv1.Withdraw) (*accountv1.Balance, error) {
	if why := first(referable(cmd), debit(b, cmd)); why != "" {
		return nil, why.reject(c, b)
	}
	post(c, -cmd.GetAmountMinor(), cmd.GetCurrency(), cmd.GetReference())
	return b, nil
}

func transfer(c *entity.Context, b *accountv1.Balance, cmd *accountv1.Transfer) (*accountv1.Balance, error) {
	if why := first(referable(cmd), payable(c.ID(), cmd.GetTo()), debit(b, cmd)); why != "" {
		return nil, why.reject(c, b)
	}
	b.PendingTransfers++
	b.InFlightMinor += cmd.GetAmountMinor()
	CreditOffered.Emit(c, cmd.GetTo(), &accountv1.CreditOffered{
		AmountMinor: cmd.GetAmountMinor(),
		Currency:    cmd.GetCurrency(),
	})
	post(c, -cmd.GetAmountMinor(), cmd.GetCurrency(), cmd.GetReference())
	return b, nil
}

// creditOffered handles a transfer at the receiving account.
func creditOffered(c *entity.Context, b *accountv1.Balance, offer *accountv1.CreditOffered) error {
	payer := entity.To(c.Source().Kind, c.Source().ID)
	if why := credit(b, offer); why != "" {
		c.Emit(payer, &accountv1.CreditRefused{
			AmountMinor: offer.GetAmountMinor(),
			Currency:    offer.GetCurrency(),
			Reason:      string(why),
		})
		return nil
	}
	c.Emit(payer, &accountv1.CreditTaken{AmountMinor: offer.GetAmountMinor(), Currency: offer.GetCurrency()})
	post(c, offer.GetAmountMinor(), offer.GetCurrency(), "")
	return nil
}

// creditTaken completes a transfer at the paying account.
func creditTaken(c *entity.Context, b *accountv1.Balance, taken *accountv1.CreditTaken) error {
	return settle(c, b, taken)
}

// creditRefused returns the money to the paying account after the receiver has refused a transfer.
func creditRefused(c *entity.Context, b *accountv1.Balance, refused *accountv1.CreditRefused) error {
	if err := settle(c, b, refused); err != nil {
		return err
	}
	b.AmountMinor += refused.GetAmountMinor() // cannot overflow: func credit caps balance plus money in flight
	post(c, refused.GetAmountMinor(), refused.GetCurrency(), "")
	return nil
}

// settle subtracts a finished transfer from the account's pending transfers and its money in flight. If no
// such transfer is pending, settle rejects the event, which parks its lane. That cannot happen for a business
// reason: it means that Writ's exactly-once guarantee was violated.
func settle(c *entity.Context, b *accountv1.Balance, m money) error {
	if b.GetPendingTransfers() == 0 || b.GetInFlightMinor() < m.GetAmountMinor() {
		return c.Reject(entity.FailedPrecondition, "NOTHING_PENDING",
			"%d transfers of %d %s in all are pending, but one of %d %s was answered",
			b.GetPendingTransfers(), b.GetInFlightMinor(), b.GetCurrency(), m.GetAmountMinor(), m.GetCurrency())
	}
	b.PendingTransfers--
	b.InFlightMinor -= m.GetAmountMinor()
	return nil
}

// post emits a Posted event, which tells the tenant's statement entity that this account's balance has
// changed.
//
// The event's Day comes from the clock, so it can differ when a restored cluster executes the command again.
// Do not copy this pattern for a request to an http sink, because its receiver expects a repeated idempotency
// key to come with the same body. For such a request, take the date from the command.
func post(c *entity.Context, amount int64, currency, reference string) {
	Posted.Emit(c, StatementID, &accountv1.Posted{
		AmountMinor: amount,
		Currency:    currency,
		Day:         c.Time().UTC().Format("2006-01-02"),
		Reference:   reference,
	})
}
