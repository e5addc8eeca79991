package actors

import (
	"context"
	"time"

	"github.com/asynkron/protoactor-go/actor"

	"writ/actors/entity"
	"writ/internal/fault"
	"writ/internal/format"
	nodev1 "writ/proto/writ/node/v1"
)

// The receiving side of a batch. Each lane is a call of its own, with its own answer;
// the calls pass the shard actor together, and those for one entity share a turn and a record.

// batch brings the deliveries of one batch to a shard actor.
type batch struct {
	calls []*call
	// refused is set, before any call is answered, by a shard actor that does not lead.
	refused error
}

// deliveries brings calls that have come together to their activation.
type deliveries struct{ calls []*call }

// laneAnswer is the answer to the delivery at one place of a batch.
type laneAnswer struct {
	lane int
	answer
}

// DeliverBatch takes rows of many lanes for a shard that this node leads, and answers
// as a [Transport] does. Answers reflect committed state only. It is safe for concurrent
// use.
func (r *Runtime) DeliverBatch(ctx context.Context, req *nodev1.DeliverBatchRequest, answered func(lane int, answer *nodev1.DeliverResponse, err error)) error {
	answers := make(chan laneAnswer, len(req.GetLanes()))
	b := &batch{calls: make([]*call, 0, cap(answers))}
	s, err := r.handBatch(ctx, req, b, answers)
	if err != nil {
		r.cfg.Metrics.Add(Refused, string(entity.ReasonOf(err)), cap(answers))
		return err
	}
	early := cap(answers) - len(b.calls) // refused on entry: these answers come first
	for i := range cap(answers) {
		a, err := nextAnswer(ctx, s, answers)
		if err != nil {
			return err
		}
		if i >= early && b.refused != nil {
			return b.refused // as a whole, so that the caller looks for the leader
		}
		answer, _ := a.value.(*nodev1.DeliverResponse)
		answered(a.lane, answer, a.err)
		if err := fault.Point(fault.MidBatch); err != nil {
			return entity.Errorf(entity.OutcomeUnknown, "%v", err)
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
	return laneAnswer{}, entity.Errorf(entity.OutcomeUnknown, "shard %d was closed in the middle of a batch", s.number)
}

// handBatch makes a call of each lane and passes to the shard actor those that may enter.
func (r *Runtime) handBatch(ctx context.Context, req *nodev1.DeliverBatchRequest, b *batch, answers chan<- laneAnswer) (*shard, error) {
	s := r.shard(req.GetShard())
	if s == nil {
		return nil, r.errNoReplica(req.GetShard())
	}
	for i, lane := range req.GetLanes() {
		c := newCall(ctx)
		c.metrics, c.done = r.cfg.Metrics, func(a answer) { answers <- laneAnswer{i, a} }
		if err := r.admitDelivery(s, c, lane); err != nil {
			r.cfg.Metrics.Add(Refused, string(entity.ReasonOf(err)), 1)
			c.done(answer{err: err})
			continue
		}
		b.calls = append(b.calls, c)
	}
	r.mu.RLock()
	defer r.mu.RUnlock()
	if r.shards[s.number] != s { // dropped meanwhile, and its counts with it
		return nil, r.errNoReplica(s.number)
	}
	r.send(s.shardActor, b) // under the lock: a shard actor that ends has got all its calls
	return s, nil
}

func (r *Runtime) admitDelivery(s *shard, c *call, lane *nodev1.DeliverRequest) error {
	if err := r.openDelivery(c, lane); err != nil {
		return err
	}
	if err := r.checkShard(s.number, c.ref); err != nil {
		return err
	}
	if r.cfg.HoldBack != nil {
		if err := r.cfg.HoldBack(lane); err != nil {
			return err
		}
	}
	if r.cfg.Registry.Kind(c.ref.Kind) == nil {
		return r.countIn(s, &s.outside, c)
	}
	return r.countIn(s, &s.events, c)
}

// takeBatch routes deliveries to their activations, neighbours for one entity together.
func (g *shardActor) takeBatch(c actor.Context, b *batch) {
	if !g.leads() {
		b.refused = g.refusal()
	}
	var to *entry
	var together []*call
	pass := func() {
		if len(together) > 0 {
			g.rt.send(to.pid, &deliveries{together})
		}
	}
	for _, call := range b.calls {
		switch e := g.admit(c, call); e {
		case nil:
		case to:
			together = append(together, call)
		default:
			pass()
			to, together = e, append(together[len(together):], call)
		}
	}
	pass()
}

// takeTogether does deliveries in one turn. If their handlers are slow it lets the
// answers so far leave, and other work in, well before the senders give up.
func (a *activation) takeTogether(calls []*call) {
	began := time.Now()
	for i, c := range calls {
		if !a.queue.empty() && i > 0 && time.Since(began) > a.rt.cfg.SendTimeout/10 {
			a.settled(func(error) { a.takeTogether(calls[i:]) })
			return
		}
		a.take(c)
	}
}

// sharedBytes is the size, without the state, from which a record takes no more events.
const sharedBytes = 256 << 10

// gather goes on with what an event's commit of the given size leads to, and lets the
// events of this turn share a record: it has the last one's state, and the marks, rows,
// timers and versions of all. One that deletes the entity, or was skipped, has no state
// and a record of its own. So has one that defers or completes a reply.
func (a *activation) gather(p *proposal, size int) {
	commit := p.commit
	if commit.GetTombstone() || commit.GetMutations() == nil || p.timers != nil && p.timers.replies != nil || a.rt.cfg.Format() < format.Batches {
		a.advance(p)
		return
	}
	own := size - len(commit.GetMutations()[0].GetValue().GetData()) // compose puts the state first
	shared := a.shared.proposal
	if shared == nil || a.shared.bytes+own > sharedBytes || a.shared.bytes+size >= a.rt.cfg.Limits.Record {
		a.proposeShared()
		a.runAhead(p)
		a.queue.push(p)
		a.shared = sharedRecord{p, own}
		return
	}
	a.runAhead(p)
	shared.commit.FurtherVersions++
	shared.commit.Mutations[0] = commit.GetMutations()[0]
	shared.commit.Mutations = append(shared.commit.Mutations, commit.GetMutations()[1:]...)
	shared.timers = shared.timers.then(p.timers)
	shared.commit.Rows = append(shared.commit.Rows, commit.GetRows()...)
	shared.commit.Applied = append(shared.commit.Applied, commit.GetApplied()...)
	shared.after, shared.then = p.after, append(shared.then, p.then...)
	a.shared.bytes += own
}

// sharedRecord is the commit that still takes events. It is the last in the queue and
// not with the leadership yet: it goes there before any other proposal, and when the turn ends.
type sharedRecord struct {
	proposal *proposal // nil: none
	bytes    int       // without the state, at most
}

func (a *activation) proposeShared() {
	if p := a.shared.proposal; p != nil {
		a.shared = sharedRecord{}
		a.handOver(p)
	}
}
