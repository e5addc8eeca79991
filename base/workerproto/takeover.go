package workerproto

import "time"

// A call with a ticket outlives its connection. The node that has sent or won it last is its owner. A call without
// an owner is an orphan.
const (
	// OrphanTime is how long an orphan's function runs before it is told that it is unwanted.
	OrphanTime = 29 * time.Second
	// KeepTime is how long a worker keeps an orphan's result.
	KeepTime = 10 * time.Minute
	// MaxKeptBytes limits the results that a worker keeps for takeovers. Each counts with KeptOverhead more than its reply.
	MaxKeptBytes = 256 << 20
	// KeptOverhead estimates the memory of a kept call.
	KeptOverhead = 4 << 10
	// LargeReply is the size above which a reply waits at its worker until the owner fetches it.
	LargeReply = 16 << 10
	// MaxReportedOrphans limits Status.Orphans.
	MaxReportedOrphans = 1024
	// MaxDenied limits the tickets that a worker remembers because it has answered their bids with Gone. It refuses a
	// call that arrives with such a ticket, which a takeover has overtaken on another connection.
	MaxDenied = 8192
	// StopTime is how long a stopping worker tries to deliver its results while it has no node.
	StopTime = 40 * time.Second
)

// Held describes a call to the node that has won it.
type Held struct {
	// Timeout is what is left of the call's timeout, in microseconds.
	Timeout int64 `json:"timeout"`
	// InDoubt repeats FunctionCall.InDoubt.
	InDoubt bool `json:"in_doubt,omitempty"`
}

// Status tells a node about the calls that its connection does not own.
type Status struct {
	// Keeps promises that any live node could take over the calls that the worker has got so far.
	Keeps bool `json:"keeps,omitempty"`
	// Running counts their running functions.
	Running int `json:"running,omitempty"`
	// Elsewhere counts, by sink, those of them that this node has started, and that are within their timeout.
	Elsewhere map[string]int `json:"elsewhere,omitempty"`
	// Orphans holds the latest orphans. Only a pong has it.
	Orphans []Orphan `json:"orphans,omitempty"`
}

// Lane names the lane of a call, with the fields of [FunctionCall].
type Lane struct {
	Sink   string  `json:"sink"`
	ID     string  `json:"id"`
	Tenant string  `json:"tenant"`
	Source Address `json:"source"`
}

// Orphan describes a call without an owner, with the fields of [FunctionCall].
type Orphan struct {
	Lane
	Ticket  string      `json:"ticket,omitempty"`
	Memo    string      `json:"stamp,omitempty"`
	Attempt uint32      `json:"attempt,omitempty"`
	State   OrphanState `json:"state,omitempty"`
}

// OrphanState says how far an orphan's function has got.
type OrphanState string

// These are the states of orphans. Declined covers a rejection and NotYet.
const (
	Running  OrphanState = "running"
	Replied  OrphanState = "replied"
	Declined OrphanState = "declined"
	Failed   OrphanState = "failed"
)

// Stopped returns the result of an unwanted function that has not replied. It may have stopped halfway, after an effect.
func Stopped() Result { return Result{Error: new("it has stopped, because its call was given up")} }
