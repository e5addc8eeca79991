// Package plan defines the messages between test/bench/soak and test/bench/load.
package plan

import "time"

// Kind is the kind that gets the deposits.
const Kind = "till"

// Prompt is the latency below which an answer counts as prompt.
const Prompt = 2 * time.Second

// Plan describes a load.
type Plan struct {
	// Rate is the offered load of an open loop, per second. It includes the retries of stock clients.
	Rate float64
	// Callers is the number of callers in a closed loop.
	Callers int
	// Skew is the share of the calls that go to one entity.
	Skew float64
	// Handler makes each command slow, for example "sleep_40ms" or "compute_2ms".
	Handler string
}

// Counts are the totals since the load began, except for Open, which counts the calls in progress. Repeated
// counts the attempts that any client has repeated.
type Counts struct{ Offered, Answered, Prompt, Repeated, Unknown, Open float64 }
