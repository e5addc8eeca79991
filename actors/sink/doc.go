// Package sink decides which events are sent to external systems, and when. A sink is a kind
// that an operator defines: a connector takes the place of its handler, and the state of each
// of its entities is a ledger of calls.
//
// The package depends on neither package actors nor the Raft log. [Set.Next] and [Attempt.End] turn a ledger
// and the next events of a lane into a [Step], which package actors commits and carries out. Three rules keep
// an effect from being lost or duplicated:
//
//   - An event is marked as applied only after the receiver has answered.
//   - Every attempt at an event has the same id and the same bytes.
//   - If the receiver remembers idempotency keys only for a limited time, the ledger records the call as in
//     doubt before it is sent. A call in doubt is repeated only while the receiver still knows its key.
//
// The life of a call is the state machine of package callstate, which life.go drives. A saga's entity can make a call's first attempt itself, by the
// same rules: see direct.go.
//
// Each node also keeps some state in memory: the limiter applies the operator's limits, the
// throttle follows the receiver's requests to slow down, the breaker backs off from a receiver
// that is down, and health records whether the sink works.
package sink
