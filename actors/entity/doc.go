// Package entity is the API for writing entity kinds: states, commands, events, handlers and errors.
//
// Declare a kind with a [Name], and its messages with [NewCommand], [NewEvent] and [NewQuery]. The compiler
// then checks the types in both handlers and callers:
//
//	const PiggyBanks entity.Name[*accountv1.Balance] = "piggybank"
//
//	var Save = entity.NewCommand[*accountv1.Deposit, *accountv1.Balance](PiggyBanks)
//
//	func PiggyBank() entity.Definer {
//		k := PiggyBanks.Kind()
//		Save.Handle(k, func(c *entity.Context, s *accountv1.Balance, cmd *accountv1.Deposit) (*accountv1.Balance, error) {
//			if cmd.GetAmountMinor() <= 0 {
//				return nil, c.Reject(entity.OutOfRange, "NOTHING_IN_IT", "%d is no deposit", cmd.GetAmountMinor())
//			}
//			s.AmountMinor += cmd.GetAmountMinor()
//			account.Posted.Emit(c, "all", &accountv1.Posted{AmountMinor: cmd.GetAmountMinor()})
//			return s, nil
//		})
//		return k
//	}
//
// [NewRegistry] checks all kinds of a node at start. Package account is a complete example.
//
// [NewKind], [Handle], [On] and [Read] do the same without declarations.
// A [Table] holds data that is too large for a state, [Upgrade] converts stored states to a new message type,
// and [Singleton] gives an entity a schedule. [NewSink] and [NewSource] declare the external systems that a
// kind calls or receives commands from.
//
// A handler works on a copy of the state. Its changes count if it returns nil, and are dropped if it
// rejects or panics. Command and event handlers run only on the shard's leader; a query handler also
// runs on a follower, for a stale read. A handler may read the time from its context. It must not do
// I/O, must not keep the state or the message after it returns, and cannot call another entity: it
// emits an event instead, and the other entity answers with an event of its own. To give the caller
// the result, the handler defers its reply with [Context.ReplyLater].
package entity
