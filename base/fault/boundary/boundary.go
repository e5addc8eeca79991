// Package boundary tells "writ chaos" when a command, an event or a call is between two of its steps, so that
// it can kill a process exactly there.
//
// Unlike the fault points of its parent package, boundaries are part of every build. They inject no fault. They
// only call an [Observer], which only the nodes that "writ chaos" starts have. In any other process, a boundary
// is one comparison with nil.
package boundary

// Name identifies a boundary.
type Name string

// These are the boundaries.
const (
	// BeforeCommit is reached when a command's handler has run, before its result is proposed.
	BeforeCommit Name = "before-commit"
	// BeforeSend is reached when committed events are about to be sent.
	BeforeSend Name = "before-send"
	// BeforeAck is reached when the destination has applied events, before their emitter records that.
	BeforeAck Name = "before-ack"
	// DuringApply is reached when an event's handler has run, before its result is proposed.
	DuringApply Name = "during-apply"
	// Handler is reached when a worker has run handlers, before the node accepts their results.
	Handler Name = "worker-handler"
	// Function is reached when a sink function has succeeded, before the node accepts its reply.
	Function Name = "worker-function"
)

// Counter identifies something that a node counts for its observer.
type Counter string

// These are the counters.
const (
	// Succeeded counts the answers that carry the reply of a command that was not rejected.
	Succeeded Counter = "succeeded"
	// Replayed counts retries that got the outcome of an earlier attempt.
	Replayed Counter = "replayed"
	// Sent counts the events that were sent, including repetitions.
	Sent Counter = "sent"
	// Discarded counts the events that arrived when they had already been applied.
	Discarded Counter = "discarded"
)

// Call describes the work that a worker has answered. For handlers, only App is set.
type Call struct {
	App, Sink, Request string
	Tenant, Key        string
	Reply              []byte
}

// Observer watches the boundaries of a process. Its methods are called concurrently.
type Observer interface {
	// Reach blocks until the work may go on. It returns true if the call's worker was killed meanwhile.
	Reach(name Name, call Call) (workerKilled bool)
	// Count adds to a counter. Metrics would not do, because a killed process takes them with it.
	Count(counter Counter, n int)
}

var observer Observer //nolint:gochecknoglobals // a process is killed as a whole, so it has one observer

// Observe sets the observer of this process. Call it before a node starts.
func Observe(o Observer) { observer = o }

// Reach marks a boundary at which the node may be killed.
func Reach(name Name) {
	if observer != nil {
		observer.Reach(name, Call{})
	}
}

// WorkerKilled marks a boundary at which a worker may be killed. If it was, the caller must drop the worker's
// answer, as if the worker had died just before sending it.
func WorkerKilled(name Name, call Call) bool { return observer != nil && observer.Reach(name, call) }

// Count adds to a counter of the observer.
func Count(counter Counter, n int) {
	if observer != nil {
		observer.Count(counter, n)
	}
}
