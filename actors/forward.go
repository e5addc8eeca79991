package actors

import (
	"context"
	"log/slog"

	"google.golang.org/protobuf/proto"

	"writ/actors/internal/activation"
	"writ/actors/internal/admission"
	"writ/base/model"
	nodev1 "writ/proto/writ/node/v1"
	writv1 "writ/proto/writ/v1"
)

// Forward executes one client call on a shard that this node leads. It is safe for concurrent use.
//
// The error is a *model.Error, or the context's error, in which case the outcome is unknown. A stored
// rejection is returned as a response, not as an error. Responses may be shared between callers and must not
// be modified.
func (r *Runtime) Forward(ctx context.Context, req *nodev1.ForwardRequest) (*nodev1.ForwardResponse, error) {
	c := admission.NewCall(ctx)
	c.Retried = true
	finish := func(value any) (*nodev1.ForwardResponse, error) { return value.(*nodev1.ForwardResponse), nil }
	var err error
	switch body := req.GetCall().(type) {
	case *nodev1.ForwardRequest_Submit:
		if err = r.node.OpenSubmit(c, req, body.Submit); err == nil && r.cfg.Capped != nil {
			err = r.cfg.Capped()
		}
	case *nodev1.ForwardRequest_Read:
		if body.Read.GetConsistency() == writv1.Consistency_STALE {
			return r.forwardStale(req, body.Read)
		}
		var q *activation.Query
		q, err = r.node.OpenRead(c, req.GetShard(), req.GetTenant(), body.Read)
		defer q.Close()
		// Run the query in this goroutine, so that it does not delay the entity's other messages. That is
		// safe because the snapshot of the state is immutable.
		finish = func(value any) (*nodev1.ForwardResponse, error) { return r.finishRead(req.GetShard(), c, q, value) }
	case *nodev1.ForwardRequest_Outcome:
		err = r.node.OpenOutcome(c, req.GetTenant(), body.Outcome, false)
	case *nodev1.ForwardRequest_Cancel:
		err = r.node.OpenOutcome(c, req.GetTenant(), body.Cancel, true)
	default:
		err = model.Errorf(model.Invalid, "the request carries no call")
	}
	if err != nil {
		c.Loan.Return()
		answer, err := r.node.RecallRemoved(req, err)
		if err != nil {
			r.cfg.Metrics.Add(Refused, string(model.ReasonOf(err)), 1)
		}
		return answer, err
	}
	c.Size = int64(proto.Size(req))
	c.EnterLoad(r.cfg.Tasks)
	defer c.LeaveLoad()
	value, err := r.enter(ctx, req.GetShard(), c)
	if err != nil {
		return nil, err
	}
	return finish(value)
}

// finishRead builds the response to a read from the answer to its call.
func (r *Runtime) finishRead(shard uint32, c *admission.Call, q *activation.Query, answer any) (_ *nodev1.ForwardResponse, err error) {
	state := q.Snapshot(answer)
	if state == nil {
		again := admission.NewCall(c.Caller)
		again.Ref, again.Work, again.Size, again.Retried = c.Ref, c.Work, c.Size, c.Retried
		if state, err = r.enter(c.Caller, shard, again); err != nil {
			return nil, err
		}
	}
	return q.Answer(state)
}

// enter sends a call to the shard actor and waits for the answer. If ctx ends while the call is being
// executed, the execution continues.
func (r *Runtime) enter(ctx context.Context, number uint32, c *admission.Call) (any, error) {
	c.Metrics, c.Reply = r.cfg.Metrics, make(chan admission.Answer, 1)
	s, err := r.route(number, c)
	if err != nil {
		c.Loan.Return()
		r.cfg.Metrics.Add(Refused, string(model.ReasonOf(err)), 1)
		return nil, err
	}
	select {
	case a := <-c.Reply:
		return a.Value, a.Err
	case <-ctx.Done():
		return nil, ctx.Err()
	case <-s.left:
		return nil, model.Errorf(model.OutcomeUnknown,
			"the shard was closed while one of its handlers had not returned: retry with the same key")
	case <-s.ended:
	}
	select {
	case a := <-c.Reply:
		return a.Value, a.Err
	default:
		if activation.IsRead(c) { // a shard actor does not wait for the reads of inactive entities
			return nil, errClosed()
		}
		// This should not happen, because a shard actor answers every other call before it stops.
		r.log.Error("a call was left unanswered by a shard actor that has stopped", slog.String("entity", c.Ref.String()))
		return nil, model.Errorf(model.OutcomeUnknown, "the shard was closed: retry with the same key")
	}
}

// route sends a call to the actor of its shard, unless the shard or the entity is overloaded.
func (r *Runtime) route(number uint32, c *admission.Call) (*shard, error) {
	if err := r.checkShard(number, c.Ref); err != nil {
		return nil, err
	}
	if r.cfg.Admit != nil {
		if err := r.cfg.Admit(number); err != nil {
			return nil, err
		}
	}
	r.mu.RLock()
	defer r.mu.RUnlock()
	if r.closed {
		return nil, errClosed()
	}
	s := r.shards[number]
	if s == nil {
		return nil, activation.ErrNoReplica(r.cfg.Node, number)
	}
	if s.crowded.full(c.Ref, r.cfg.Limits.EntityCalls) {
		return nil, admission.ErrCrowded(admission.EntityCalls(&r.cfg.Limits))
	}
	if err := c.EnterShard(&s.calls, s.Number, &r.cfg.Limits); err != nil {
		return nil, err
	}
	r.system.Send(s.shardActor, c) // sent under the lock, so that no call arrives after shutdown
	return s, nil
}

func (r *Runtime) checkShard(number uint32, ref model.Ref) error {
	if owns, known := r.cfg.Owns(number, ref); known && !owns {
		return model.Errorf(model.NotExecuted, "entity %s does not belong to shard %d", ref, number)
	}
	return nil
}

// forwardStale answers a read with consistency STALE.
func (r *Runtime) forwardStale(req *nodev1.ForwardRequest, body *writv1.ReadRequest) (*nodev1.ForwardResponse, error) {
	answer, err := r.ReadStale(req.GetShard(), req.GetTenant(), body)
	if err != nil {
		return nil, err
	}
	return &nodev1.ForwardResponse{Answer: &nodev1.ForwardResponse_Read{Read: answer}}, nil
}

// ReadStale reads from this node's replica, whether or not it is the leader, and reports how up to date the
// replica is. It refuses the read instead of waiting for min_version. It runs in the caller's goroutine.
func (r *Runtime) ReadStale(number uint32, tenant string, body *writv1.ReadRequest) (*writv1.ReadResponse, error) {
	return r.node.ReadStale(number, tenant, body)
}
