package check

import (
	"slices"
	"sync"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/protobuf/proto"

	accountv1 "writ/proto/writ/account/v1"
)

// Currency is the only currency that the tests use. With one currency and small amounts, no credit is ever
// refused, so every balance can be computed.
const Currency = "EUR"

// Action is what an operation asks for.
type Action int

// These are the actions that a client can request.
const (
	Deposit Action = iota + 1
	Withdraw
	Transfer
	Read
)

func (a Action) String() string {
	switch a {
	case Deposit:
		return "deposit"
	case Withdraw:
		return "withdraw"
	case Transfer:
		return "transfer"
	case Read:
		return "read"
	}
	return "?"
}

// Verdict is what a client knows of its operation.
type Verdict int

// These are the possible verdicts.
const (
	// Unknown means that no definite answer has arrived.
	Unknown Verdict = iota
	// Executed means that the operation took effect.
	Executed
	// Rejected means that a business rule rejected the operation. It is decided and has no effect.
	Rejected
	// Refused means that the call failed with a definite error, and was not executed.
	Refused
)

// Balance is an account's state.
type Balance struct {
	Amount, InFlight int64
	Pending          uint64
}

// BalanceOf reads an account's state.
func BalanceOf(b *accountv1.Balance) Balance {
	return Balance{Amount: b.GetAmountMinor(), InFlight: b.GetInFlightMinor(), Pending: b.GetPendingTransfers()}
}

// Answer is the outcome of an operation. All fields except Replayed and Calls must be the same for every
// retry of the command.
type Answer struct {
	Verdict Verdict
	Code    codes.Code
	Reason  string
	Text    string
	Balance Balance
	Version uint64
	// AcceptedAt is Unix nanoseconds, 0 if unknown.
	AcceptedAt int64

	Replayed bool
	// Calls is how often the command was sent until this answer came.
	Calls int
}

// Same reports whether two answers are one outcome.
func (a Answer) Same(b Answer) bool {
	a.Replayed, a.Calls = b.Replayed, b.Calls
	return a == b
}

// Op is one operation of one client, from its first call to its first definite answer. If it took effect, it
// did so between Call and Return, which count from the start of the history.
type Op struct {
	Client       int
	Action       Action
	Account, To  string
	Amount       int64
	Key          string // empty for reads
	Call, Return time.Duration
	Answer       Answer
}

// Command returns the operation's message, or nil for a read.
func (o Op) Command() proto.Message {
	switch o.Action {
	case Deposit:
		return &accountv1.Deposit{AmountMinor: o.Amount, Currency: Currency}
	case Withdraw:
		return &accountv1.Withdraw{AmountMinor: o.Amount, Currency: Currency}
	case Transfer:
		return &accountv1.Transfer{To: o.To, AmountMinor: o.Amount, Currency: Currency}
	case Read:
	}
	return nil
}

// History records the operations of all clients. It is safe for concurrent use.
type History struct {
	start time.Time
	mu    sync.Mutex
	ops   []Op
}

// NewHistory begins a history now.
func NewHistory() *History { return &History{start: time.Now()} }

// Start is when the history began.
func (h *History) Start() time.Time { return h.start }

// Now is the time since the beginning, by the monotonic clock.
func (h *History) Now() time.Duration { return time.Since(h.start) }

// Add records an operation.
func (h *History) Add(op Op) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.ops = append(h.ops, op)
}

// Ops returns a copy of all operations, by time of call.
func (h *History) Ops() []Op {
	h.mu.Lock()
	ops := slices.Clone(h.ops)
	h.mu.Unlock()
	slices.SortStableFunc(ops, func(a, b Op) int { return int(a.Call - b.Call) })
	return ops
}

// Resolve replaces each unknown answer with the answer to a later retry of the same command, and sets that
// operation's Return to at.
func (h *History) Resolve(later map[string]Answer, at time.Duration) {
	h.mu.Lock()
	defer h.mu.Unlock()
	for i, op := range h.ops {
		if a, ok := later[op.Key]; ok && op.Key != "" && op.Answer.Verdict == Unknown {
			a.Calls += op.Answer.Calls
			h.ops[i].Answer, h.ops[i].Return = a, at
		}
	}
}

// Tally holds the counts of a history's operations by verdict.
type Tally struct {
	Ops, Executed, Rejected, Refused, Unknown int
	// Replays counts the answers that were replayed. Retries counts the calls after each operation's first.
	Replays, Retries int
}

// Tally counts the operations so far.
func (h *History) Tally() Tally {
	var t Tally
	for _, op := range h.Ops() {
		t.Ops++
		switch op.Answer.Verdict {
		case Executed:
			t.Executed++
		case Rejected:
			t.Rejected++
		case Refused:
			t.Refused++
		case Unknown:
			t.Unknown++
		}
		if op.Answer.Replayed {
			t.Replays++
		}
		t.Retries += max(0, op.Answer.Calls-1)
	}
	return t
}
