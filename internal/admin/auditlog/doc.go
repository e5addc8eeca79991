// Package auditlog records who ran which admin operation (an "order" in the API), and which
// commands were sent with an operator's token.
//
// The node that receives an operation logs it before running it, and logs its outcome
// afterwards. The outcome is also replicated in the meta group, where space is limited: repeated
// calls share an entry, and the caller and method with the most entries lose their oldest. So
// neither a busy job nor an unauthenticated caller can push out the entries of others.
//
// An operation never fails because it cannot be recorded: a degraded cluster must still be
// operable. The node keeps entries that the meta group cannot take until it can, or until the
// process exits.
package auditlog
