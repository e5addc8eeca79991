// Package consensus decides what one replica of a Raft group does next. It wraps
// go.etcd.io/raft and has no clock, goroutine, network or disk of its own: the same
// calls give the same [Output]. persistence/replica drives it on a node, and the
// simulations drive the same code.
//
// A driver tells a [Core] what has happened (a tick, a message, a proposal, a
// finished write), takes its Output and carries that out. The one thing that a Core
// asks for in between is old entries, through [Config.Read].
//
//   - core.go: the order of writing, sending and applying
//   - election.go: who may lead
//   - request.go: proposals and reads, and what is said of their fate
//   - members.go: configurations
//   - log.go: what is known of the log, and the checks at a start
//
// # Invariants
//
//   - An acknowledgement, a vote and a request for votes leave only when all that was
//     to be written before them is synced. A leader's entries leave at once, but its
//     own copy counts only when it is synced.
//   - An entry is applied only when it is committed and in the own synced log.
//   - The last configuration in the log holds, committed or not, as in chapter 4 of
//     the Raft thesis. So the commit index need not be stored. The library never sees
//     a configuration entry: it is told the members.
//   - While a snapshot is installed nothing else is written.
//
// A Core panics on what cannot be, and when Config.Read fails. It must not be used
// after that.
package consensus
