// Package sink decides when an event is sent to an external system, and what its outcome means. A sink
// is a kind that an operator defines: a connector takes the place of its handler, and the state of each
// of its entities is a ledger of calls.
//
// The package knows neither actors nor the log. [Set.Begin] and [Attempt.End] turn a ledger
// and the next rows of a lane into a [Step], which package actors commits and carries out.
// Three rules keep an effect from being lost or doubled:
//
//   - An event is marked only after the receiver has answered.
//   - Every attempt at an event has the same id and the same bytes.
//   - If the receiver forgets its keys, the ledger says "in doubt" before the call leaves.
//     A call in doubt is repeated only while the receiver still knows its key.
package sink
