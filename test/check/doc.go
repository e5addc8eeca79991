// Package check verifies what the clients of a cluster have observed. A test records the clients'
// operations in a [History], whether it runs processes (test/chaos) or a simulation (test/sim). The
// checkers compare the operations with each other and with the stored data:
//
//   - [Replays] checks that each key was executed once, and that retries get the same answer.
//   - [Versions] checks that no version of an entity was decided twice.
//   - [Linearizable] checks that one order of an account's operations explains every answer.
//   - [LinearizableTransfers] does the same for accounts with transfers between them.
//   - [Order] checks that each consumer received the events of each source once and in order.
//   - [Projection] checks that a read model folds each entry once, through all its rebuilds.
//   - [Deferred.Check] checks that a command with a deferred reply began once and ended once.
//   - [Conservation] checks that the balances and the statement match the executed commands.
//
// The package depends only on the messages of the example accounts, not on Writ's implementation.
package check
