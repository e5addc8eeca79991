package client

import (
	"time"

	"writ/base/rpc"
)

// failoverPeriod is how long after its first failure a call retries without a token, unless a node says that
// it is overloaded. It covers an election, so that an empty budget does not slow a failover.
const failoverPeriod = 5 * time.Second

// callBudget decides which retries of one call need a token from the client's retry budget.
type callBudget struct {
	shared       *rpc.RetryBudget
	failingSince time.Time
	needsToken   bool
}

// answered records an attempt that the cluster has served, even if only to say that the caller must wait.
func (b *callBudget) answered() {
	b.shared.Answered(b.needsToken)
	b.reset()
}

// reset lets the next attempt begin like a new call.
func (b *callBudget) reset() { *b = callBudget{shared: b.shared} }

// failed records an attempt that was refused or got no answer.
func (b *callBudget) failed(overloaded bool) {
	if b.failingSince.IsZero() {
		b.failingSince = time.Now()
	}
	b.needsToken = b.needsToken || overloaded || time.Since(b.failingSince) > failoverPeriod
}

// allowsRetry reports whether the call may retry now, and takes a token if it needs one.
func (b *callBudget) allowsRetry() bool { return !b.needsToken || b.shared.Take() }
