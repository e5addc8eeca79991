// Package rpc has what both ends of a call to a node must agree on, and what its callers share: headers, limits, the
// conversion between errors and gRPC statuses, the [Mux] that sends many commands on one stream, and the [RetryBudget].
//
// It also dials nodes. It tries host names that resolve to several nodes, such as a Kubernetes headless service, gives
// slow connections time without making calls wait for them, explains why a connection failed, and records whether a
// failed request was sent.
package rpc
