// Package mistyped has mistakes that the compiler must find.
package mistyped

import (
	"writ/actors/account"
	"writ/actors/client"
	v1 "writ/proto/writ/account/v1"
)

func _(balance *v1.Balance, total *v1.Total) {
	balance, _, _ = client.Call(nil, nil, account.Deposit, "a", "k", &v1.Deposit{})
	balance, _, _ = client.Call(nil, nil, account.Deposit, "a", "k", &v1.Withdraw{}) // wrong command
	total, _, _ = client.Call(nil, nil, account.Deposit, "a", "k", &v1.Deposit{})    // wrong reply
	balance, _, _ = client.Get(nil, nil, account.Statements, "a")                    // wrong state
	client.Ask(nil, nil, account.Deposit, "a", &v1.Deposit{})                        // wrong: no query
	account.Deposit.Handle(account.Statement(), nil)                                 // wrong kind
	account.Posted.Emit(nil, "a", &v1.Deposit{})                                     // wrong event
}
