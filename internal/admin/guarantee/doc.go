// Package guarantee evaluates the exactly-once guarantee: whether a contract (key windows and retry
// horizon) is valid, which preconditions one node sees as met, and what the views of all nodes add up
// to. It does no I/O; its caller passes an [Observation].
package guarantee
