// Package entity is the API for writing entity kinds: states, commands, events, handlers and errors. It
// imports nothing of the runtime, so every other package may import it.
//
// A kind is defined from its state message with [NewKind] and the functions
// [Handle] (commands), [On] (events) and [Read] (queries):
//
//	func PiggyBank() entity.Definer {
//		k := entity.NewKind[*accountv1.Balance]("piggybank")
//		entity.Handle(k, func(c *entity.Context, s *accountv1.Balance, cmd *accountv1.Deposit) (*accountv1.Balance, error) {
//			if cmd.GetAmountMinor() <= 0 {
//				return nil, c.Reject(entity.OutOfRange, "NOTHING_IN_IT", "%d is no deposit", cmd.GetAmountMinor())
//			}
//			s.AmountMinor += cmd.GetAmountMinor()
//			c.Emit(entity.To("statement", "all"), &accountv1.Posted{AmountMinor: cmd.GetAmountMinor()})
//			return s, nil
//		})
//		return k
//	}
//
// [NewRegistry] checks all kinds of a node at start. The package's example is
// this kind, complete and run as a test; actors/account is a whole domain.
//
// To share a kind's types with its callers, declare a [Name] and use [NewCommand], [NewEvent] and [NewQuery].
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
