package admission

import (
	"context"
	"sync/atomic"
	"time"

	"writ/actors/internal/config"
	"writ/base/fair"
	"writ/base/model"
	"writ/base/task"
)

// Call is one request to an entity, such as a command, a read or a delivery of events. It passes from the
// Runtime method that created it to the shard actor, and then to an activation. Only its current owner
// accesses it, and it is answered exactly once.
type Call struct {
	Ref model.Ref
	// Work is the request. The activation chooses its action by the type of this value.
	Work any
	// Class is set by the shard actor.
	Class Class
	// Retried is set if the caller is an application, which retries a refusal. An operator's call always waits.
	Retried bool
	// Caller is the caller's context, or nil. Together with Deadline, it tells whether the caller is still
	// waiting. Work that has begun is completed even if the caller has left.
	Caller    context.Context //nolint:containedctx // a call is one request
	Deadline  time.Time
	Seniority fair.Seniority
	Size      int64          // in bytes, as counted by the gauges
	Metrics   config.Metrics // counts the refusal, if there is one
	// If Done is set, it is called with the answer. Otherwise the answer is sent on Reply, which must be a
	// buffered channel.
	Reply chan Answer
	Done  func(Answer)
	// Loan is memory that the answer returns, or nil.
	Loan *Loan

	// These count the call as work in progress. Each may be nil.
	shard  *SharedGauge
	entity *Gauge
	queue  *Queue
	load   atomic.Pointer[task.Runner]
	// queued is when the call has joined its entity's queue. started is when it has left it, if that is measured.
	queued, started time.Time
	inShares        bool // set if shard counts the call for its owner
	answered        bool
}

// Answer is the result of a call.
type Answer struct {
	Value any
	Err   error
}

// Answer completes the call, which then stops counting against the limits of its shard and entity. Only the
// first answer has an effect.
func (c *Call) Answer(value any, err error) {
	if c.answered {
		return
	}
	c.answered = true
	c.Loan.Return()
	c.leaveEntity()
	if c.shard != nil {
		c.shard.leave(c)
	}
	if err != nil {
		c.Metrics.Add(config.Refused, string(model.ReasonOf(err)), 1)
	}
	if err != nil && c.Retried {
		c.Metrics.Add(config.ClientRefused, string(model.ReasonOf(err)), 1)
	}
	if c.Done != nil {
		c.Done(Answer{value, err})
		return
	}
	c.Reply <- Answer{value, err}
}

// Refuse ends the call with an error.
func (c *Call) Refuse(err error) { c.Answer(nil, err) }

// leaveEntity stops counting the call against its entity's limits.
func (c *Call) leaveEntity() {
	if c.entity != nil {
		c.entity.leave(c.Size)
		c.entity = nil
	}
	if c.queue != nil {
		c.queue.leave(c)
	}
}

// sheddable reports whether the call is refused if it would wait too long. Background work has been accepted
// already, and its senders limit it.
func (c *Call) sheddable() bool { return c.Retried && c.Class == Client }

func (c *Call) work() fair.Work {
	return fair.Work{Owner: kindOf(c.Ref), Deadline: c.Deadline, Seniority: c.Seniority}
}

// Waited returns how long ago the call has joined its entity's queue.
func (c *Call) Waited() time.Duration {
	if c.queued.IsZero() {
		return 0
	}
	return time.Since(c.queued)
}

// Abandoned reports whether the caller has cancelled the call or its deadline has passed.
func (c *Call) Abandoned(now time.Time) bool {
	return c.Caller != nil && c.Caller.Err() != nil || !c.Deadline.IsZero() && !now.Before(c.Deadline)
}

// ErrAbandoned returns the answer to a call whose caller has stopped waiting.
func ErrAbandoned() *model.Error {
	return model.Errorf(model.NotExecuted, "the deadline passed, or the caller cancelled, before the call was started")
}

// EnterShard counts the call in g, one of its shard's counters of work in progress. If the call would exceed
// the shard's limits, it returns an overload error that includes the given shard number.
func (c *Call) EnterShard(g *SharedGauge, number uint32, limits *config.Limits) error {
	full := g.enter(c, Bound{"ShardCalls", int64(limits.ShardCalls)}, Bound{"ShardBytes", limits.ShardBytes})
	if full != nil {
		return Overloaded(*full, "shard %d has too much work in progress", number)
	}
	return nil
}

// EnterEntity counts the call in g, one of its entity's counters of work in progress. It returns nil on
// success, or the limit that the call would exceed.
func (c *Call) EnterEntity(g *Gauge, limits *config.Limits) (full *Bound) {
	c.leaveEntity()
	full = g.enter(c.Size, EntityCalls(limits), Bound{"EntityBytes", limits.EntityBytes})
	if full == nil {
		c.entity = g
	}
	return full
}

// EnterWait stops counting the call as work in progress, and counts it in g, a gauge of waiting calls. Long
// waits therefore cannot use up the capacity for commands. EnterWait returns nil on success, or the limit of
// g that the call would exceed.
func (c *Call) EnterWait(g *SharedGauge, items Bound, limits *config.Limits) (full *Bound) {
	// Move the call from its current gauge to g. It is in g already if it began to wait in an earlier
	// activation of the entity.
	if c.shard != g {
		full = g.enter(c, items, Bound{"ShardBytes", limits.ShardBytes})
		if full != nil {
			return full
		}
	}
	c.leaveEntity()
	c.LeaveLoad()
	return nil
}

// EnterLoad counts a client's call as load to which background work yields, until LeaveLoad or EnterWait.
func (c *Call) EnterLoad(tasks *task.Runner) {
	tasks.AddWaiting(1)
	c.load.Store(tasks)
}

// LeaveLoad undoes EnterLoad. Any goroutine may call it, more than once.
func (c *Call) LeaveLoad() {
	if tasks := c.load.Swap(nil); tasks != nil {
		tasks.AddWaiting(-1)
	}
}

// EntityCalls returns the limit on the number of calls in progress for one entity.
func EntityCalls(limits *config.Limits) Bound { return Bound{"EntityCalls", int64(limits.EntityCalls)} }

// retryOverload is the retry delay suggested to a caller that was refused because of load.
const retryOverload = 200 * time.Millisecond

// Overloaded returns the error for work that is refused because a limit is reached.
func Overloaded(full Bound, format string, args ...any) *model.Error {
	return model.Overload(config.LimitName(full.Field), full.Max, format, args...).Retry(retryOverload)
}

// ErrCrowded returns the error for a call to an entity that has reached a limit on its work in progress.
func ErrCrowded(full Bound) *model.Error {
	return Overloaded(full, "the entity has too much work in progress")
}

// NewCall returns a call that takes its deadline from ctx. That also works for a call from another node,
// because gRPC transmits the remaining time, which does not depend on the two clocks agreeing.
func NewCall(ctx context.Context) *Call {
	deadline, _ := ctx.Deadline()
	return &Call{Caller: ctx, Deadline: deadline, Seniority: fair.SeniorityOf(ctx)}
}
