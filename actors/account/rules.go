package account

import (
	"math"

	"writ/actors/entity"
	accountv1 "writ/proto/writ/account/v1"
)

// Reason says which rule a command or a credit breaks. It is the reason of a
// command's rejection and the text of CreditRefused.reason.
type Reason string

// These constants name the rules that a command or a credit can break. The empty Reason means that no rule is
// broken.
const (
	AmountNotPositive Reason = "AMOUNT_NOT_POSITIVE"
	CurrencyMalformed Reason = "CURRENCY_MALFORMED"
	OtherCurrency     Reason = "OTHER_CURRENCY"
	Overdraft         Reason = "OVERDRAFT"
	Overflow          Reason = "OVERFLOW"
	ReceiverMissing   Reason = "RECEIVER_MISSING"
	ReceiverTooLong   Reason = "RECEIVER_TOO_LONG"
	ReferenceTooLong  Reason = "REFERENCE_TOO_LONG"
	TransferToSelf    Reason = "TRANSFER_TO_SELF"
)

// maxReceiver is the maximum length, in bytes, of the id of a transfer's receiver. It equals Writ's limit on
// entity ids, because an event cannot be sent to a longer id.
const maxReceiver = 255

// maxReference is the maximum length, in bytes, of the free text in a command's Reference field.
const maxReference = 4096

// money is any command or event that has an amount and a currency.
type money interface {
	GetAmountMinor() int64
	GetCurrency() string
}

// credit adds money to a balance, or returns the rule that forbids it.
func credit(b *accountv1.Balance, m money) Reason {
	if why := wellFormed(m); why != "" {
		return why
	}
	if b.GetCurrency() != "" && b.GetCurrency() != m.GetCurrency() {
		return OtherCurrency
	}
	// The subtraction cannot overflow, because every earlier credit has passed this same check. That keeps
	// the sum of the balance and the money in unfinished transfers within an int64.
	if m.GetAmountMinor() > math.MaxInt64-b.GetAmountMinor()-b.GetInFlightMinor() {
		return Overflow
	}
	b.AmountMinor += m.GetAmountMinor()
	b.Currency = m.GetCurrency()
	return ""
}

// debit takes money from a balance, or returns the rule that forbids it.
func debit(b *accountv1.Balance, m money) Reason {
	if why := wellFormed(m); why != "" {
		return why
	}
	if b.GetCurrency() != "" && b.GetCurrency() != m.GetCurrency() {
		return OtherCurrency
	}
	if b.GetAmountMinor() < m.GetAmountMinor() {
		return Overdraft
	}
	b.AmountMinor -= m.GetAmountMinor()
	return ""
}

func wellFormed(m money) Reason {
	if m.GetAmountMinor() <= 0 {
		return AmountNotPositive
	}
	if len(m.GetCurrency()) != 3 {
		return CurrencyMalformed
	}
	for _, letter := range m.GetCurrency() {
		if letter < 'A' || letter > 'Z' {
			return CurrencyMalformed
		}
	}
	return ""
}

// payable returns the rule that a transfer from payer to receiver would break, or "" if the receiver's id is
// acceptable.
func payable(payer, receiver string) Reason {
	switch receiver {
	case "":
		return ReceiverMissing
	case payer:
		return TransferToSelf
	}
	if len(receiver) > maxReceiver {
		return ReceiverTooLong
	}
	return ""
}

// referable returns ReferenceTooLong if the command's free-text reference exceeds maxReference, and ""
// otherwise.
func referable(cmd interface{ GetReference() string }) Reason {
	if len(cmd.GetReference()) > maxReference {
		return ReferenceTooLong
	}
	return ""
}

// first returns the first of reasons that is not empty. Go evaluates all arguments before the call, so credit
// or debit may have changed the balance even though an earlier check failed. That is safe, because a
// rejection discards the handler's changes.
func first(reasons ...Reason) Reason {
	for _, why := range reasons {
		if why != "" {
			return why
		}
	}
	return ""
}

// reject returns the rejection for a command that breaks this rule.
func (why Reason) reject(c *entity.Context, b *accountv1.Balance) error {
	code, text := entity.FailedPrecondition, ""
	switch why {
	case AmountNotPositive:
		code, text = entity.OutOfRange, "the amount must be positive"
	case CurrencyMalformed:
		text = "a currency is three capital letters"
	case OtherCurrency:
		return c.Reject(code, string(why), "the account's currency is %s", b.GetCurrency())
	case Overdraft:
		return c.Reject(code, string(why), "the account holds no more than %d", b.GetAmountMinor())
	case Overflow:
		code, text = entity.OutOfRange, "the account cannot hold that much"
	case ReceiverMissing:
		text = "a transfer needs a receiver"
	case ReceiverTooLong:
		return c.Reject(entity.OutOfRange, string(why), "an account's id has at most %d bytes", maxReceiver)
	case ReferenceTooLong:
		return c.Reject(entity.OutOfRange, string(why), "a reference has at most %d bytes", maxReference)
	case TransferToSelf:
		text = "the receiver is the payer"
	}
	return c.Reject(code, string(why), "%s", text)
}
