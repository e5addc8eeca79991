package rpc

import (
	"sync"
	"time"
)

// This file limits the retries of all calls of one caller, so that they cannot keep an overloaded cluster down.
//
// The budget is a token bucket. A retry takes a token, and gets it back if it is answered. Only retries that fail are
// therefore limited, and a backlog of calls drains quickly once the cluster serves again. The clients for Python and
// TypeScript use the same rule and numbers.

const (
	// RetryBurst is the number of tokens in a full budget.
	RetryBurst = 100
	// RetriesPerSecond is the rate at which tokens are added, so that some retries probe a cluster that answers nothing.
	RetriesPerSecond = 10
	// RetriesPerAnswer is the part of a token that each answered call earns.
	RetriesPerAnswer = 0.2
)

// RetryBudget is a retry budget. The zero value is full. It is safe for concurrent use.
type RetryBudget struct {
	mu       sync.Mutex
	spent    float64
	refilled time.Time
}

// Take takes a token for one retry. It reports false if there is none.
func (b *RetryBudget) Take() bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	now := time.Now()
	b.spent = max(0, b.spent-RetriesPerSecond*now.Sub(b.refilled).Seconds())
	b.refilled = now
	if b.spent+1 > RetryBurst {
		return false
	}
	b.spent++
	return true
}

// Answered records that an attempt was answered. tookToken says whether Take had given it a token.
func (b *RetryBudget) Answered(tookToken bool) {
	earned := RetriesPerAnswer
	if tookToken {
		earned++
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	b.spent = max(0, b.spent-earned)
}
