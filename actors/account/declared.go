package account

import (
	"writ/actors/entity"
	accountv1 "writ/proto/writ/account/v1"
)

// These name the kinds and their state types, for client.Get.
const (
	Accounts   entity.Name[*accountv1.Balance]   = AccountKind
	Statements entity.Name[*accountv1.Statement] = StatementKind
)

// These declare the commands that client.Call sends, and the query that client.Ask sends.
//
//nolint:gochecknoglobals // declarations, never changed
var (
	Deposit  = entity.NewCommand[*accountv1.Deposit, *accountv1.Balance](Accounts)
	Withdraw = entity.NewCommand[*accountv1.Withdraw, *accountv1.Balance](Accounts)
	Transfer = entity.NewCommand[*accountv1.Transfer, *accountv1.Balance](Accounts)
	Day      = entity.NewQuery[*accountv1.DayQuery, *accountv1.DayTotals](Statements)
)

// These variables declare events that any kind may emit, including the kinds of other packages. An account
// answers CreditOffered by sending an event back to the emitter, whatever the emitter's kind.
//
//nolint:gochecknoglobals // declarations, never changed
var (
	CreditOffered = entity.NewEvent[*accountv1.CreditOffered](Accounts)
	Posted        = entity.NewEvent[*accountv1.Posted](Statements)
)
