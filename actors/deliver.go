package actors

import (
	"context"
	"time"

	"github.com/asynkron/protoactor-go/actor"

	"writ/actors/internal/activation"
	"writ/actors/internal/admission"
	"writ/base/fault"
	"writ/base/model"
	nodev1 "writ/proto/writ/node/v1"
)

// This file holds the receiving side of a batch of events. Each lane becomes a separate call with its own
// answer. The calls reach the shard actor in one message. The calls for the same entity also join its
// queue together, so that they can be committed in one log record.

// batch is the message that carries the deliveries of one batch to a shard actor.
type batch struct {
	calls []*admission.Call
	// refused is the error for the whole batch if this node does not lead the shard. The shard actor sets it
	// before it answers any call.
	refused error
}

// laneAnswer is the answer to one delivery, together with the delivery's index in its batch.
type laneAnswer struct {
	lane int
	admission.Answer
}

// DeliverBatch applies the events of many lanes to a shard that this node leads. It passes each lane's result
// to the callback, as a [Transport] does. The results reflect committed state only. It is safe for concurrent
// use.
func (r *Runtime) DeliverBatch(
	ctx context.Context, req *nodev1.DeliverBatchRequest, answered func(lane int, answer *nodev1.DeliverResponse, err error),
) error {
	if len(req.GetLanes()) > 0 && queryIn(req.GetLanes()[0]) != nil {
		return r.answerQueries(ctx, req, answered)
	}
	answers := make(chan laneAnswer, len(req.GetLanes()))
	b := &batch{calls: make([]*admission.Call, 0, cap(answers))}
	s, err := r.routeBatch(ctx, req, b, answers)
	if err != nil {
		r.cfg.Metrics.Add(Refused, string(model.ReasonOf(err)), cap(answers))
		return err
	}
	// Count the lanes that routeBatch has already refused. Their answers are the first in the channel.
	early := cap(answers) - len(b.calls)
	for i := range cap(answers) {
		a, err := nextAnswer(ctx, s, answers)
		if err != nil {
			return err
		}
		if i >= early && b.refused != nil {
			return b.refused // fail the whole batch, so that the caller looks for the leader
		}
		answer, _ := a.Value.(*nodev1.DeliverResponse)
		answered(a.lane, answer, a.Err)
		if err := fault.Point(fault.MidBatch); err != nil {
			return model.Errorf(model.OutcomeUnknown, "%v", err)
		}
	}
	return nil
}

func nextAnswer(ctx context.Context, s *shard, answers <-chan laneAnswer) (laneAnswer, error) {
	if len(answers) > 0 {
		return <-answers, nil
	}
	select {
	case a := <-answers:
		return a, nil
	case <-ctx.Done():
		return laneAnswer{}, ctx.Err()
	case <-s.left:
	case <-s.ended:
	}
	return laneAnswer{}, model.Errorf(model.OutcomeUnknown, "shard %d was closed in the middle of a batch", s.Number)
}

// routeBatch creates a call for each lane, and sends the admitted calls to the shard actor.
func (r *Runtime) routeBatch(
	ctx context.Context, req *nodev1.DeliverBatchRequest, b *batch, answers chan<- laneAnswer,
) (*shard, error) {
	s := r.shard(req.GetShard())
	if s == nil {
		return nil, activation.ErrNoReplica(r.cfg.Node, req.GetShard())
	}
	for i, lane := range req.GetLanes() {
		c := admission.NewCall(ctx)
		c.Metrics, c.Done = r.cfg.Metrics, func(a admission.Answer) { answers <- laneAnswer{i, a} }
		if err := r.admitDelivery(s, c, lane); err != nil {
			r.cfg.Metrics.Add(Refused, string(model.ReasonOf(err)), 1)
			c.Done(admission.Answer{Err: err})
			continue
		}
		b.calls = append(b.calls, c)
	}
	r.mu.RLock()
	defer r.mu.RUnlock()
	// The shard may have been dropped meanwhile. Its counters of calls in progress then no longer matter, so
	// the admitted calls need not be subtracted from them.
	if r.shards[s.Number] != s {
		return nil, activation.ErrNoReplica(r.cfg.Node, s.Number)
	}
	r.system.Send(s.shardActor, b) // sent under the lock, so that no call arrives after shutdown
	return s, nil
}

func (r *Runtime) admitDelivery(s *shard, c *admission.Call, lane *nodev1.DeliverRequest) error {
	if err := r.node.OpenDelivery(c, lane); err != nil {
		return err
	}
	if err := r.checkShard(s.Number, c.Ref); err != nil {
		return err
	}
	if r.cfg.HoldBack != nil {
		if err := r.cfg.HoldBack(lane); err != nil && !activation.KeepInert(c) {
			return err
		}
	}
	if r.cfg.Registry.Kind(c.Ref.Kind) == nil {
		return c.EnterShard(&s.outside, s.Number, &r.cfg.Limits)
	}
	return c.EnterShard(&s.events, s.Number, &r.cfg.Limits)
}

// sinkGrant tells a shard actor that a delivery to a sink has its memory.
type sinkGrant struct{ call *admission.Call }

// awaitSinkMemory reserves the memory in which a sink's call encodes a delivery's events. The delivery is routed
// once it has that memory, so no activation is started for it before.
func (s *shardActor) awaitSinkMemory(call *admission.Call, bytes int64) {
	system, self := s.rt.system, s.shard.shardActor
	s.forSinks[call] = struct{}{}
	call.Loan = s.rt.node.Memory().RequestForSink(call.Ref, bytes, func(*admission.Loan) { system.Send(self, sinkGrant{call}) })
}

// onSinkGrant routes a delivery, unless the end of a term has answered it.
func (s *shardActor) onSinkGrant(c actor.Context, call *admission.Call) {
	if _, waits := s.forSinks[call]; waits {
		delete(s.forSinks, call)
		s.take(c, call)
	}
}

// takeBatch routes deliveries to their activations. Adjacent deliveries for one entity are queued together.
func (s *shardActor) takeBatch(c actor.Context, b *batch) {
	if !s.leads() {
		b.refused = s.refusal()
	}
	now := time.Now()
	var to *entry
	var together []*admission.Call
	pass := func() {
		if len(together) > 0 {
			s.enqueue(to, now, together...)
		}
	}
	for _, call := range b.calls {
		switch e := s.admit(c, now, call); e {
		case nil:
		case to:
			together = append(together, call)
		default:
			pass()
			to, together = e, append(together[:0], call)
		}
	}
	pass()
}
