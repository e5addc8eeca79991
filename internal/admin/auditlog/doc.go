// Package auditlog keeps the audit log: who ordered what.
//
// The node that takes an order writes it to its own log before it is carried out, and its
// outcome afterwards. The outcome also goes into the meta group, where room is short: repeated
// calls share an entry, and the caller and method with the most entries lose their oldest. So
// neither a busy job nor a stranger pushes the orders of others out.
//
// An order never fails for want of a record: a cluster in trouble must take orders. The node
// keeps what the meta group cannot take until it can, or until the process ends.
package auditlog
