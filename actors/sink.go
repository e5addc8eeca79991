package actors

import (
	"cmp"
	"context"
	"slices"

	"google.golang.org/protobuf/proto"

	"writ/actors/entity"
	"writ/actors/sink"
	"writ/internal/util/protoref"
	nodev1 "writ/proto/writ/node/v1"
	recordv1 "writ/proto/writ/record/v1"
	sinkv1 "writ/proto/writ/sink/v1"
)

// outCall is the one attempt that a lane to a sink has under way. It comes back to the
// activation as a message when the receiver has answered.
type outCall struct {
	source  entity.Ref
	attempt *sink.Attempt
	cancel  context.CancelFunc
	waiting []*call // deliveries of the lane
}

// isSink reports whether a connector takes this entity's events.
func (a *activation) isSink() bool {
	return a.outCalls != nil || a.def == nil && a.rt.cfg.Sinks.MayBe(a.ref.Kind)
}

// ledger is the state of a sink's entity. It is read at its first use, since the sink may
// be younger than the activation. Without a definition the activation has changed no state,
// so the store's is the current one.
func (a *activation) ledger() (*sinkv1.Ledger, error) {
	if a.outCalls == nil {
		if err := a.rt.cfg.Sinks.Find(a.ref.Kind); err != nil { // no other entity may get a ledger
			return nil, err
		}
		rec, err := a.shard.store.Entity(a.ref)
		if err != nil {
			return nil, a.rt.errUnread(err)
		}
		def := entity.NewKind[*sinkv1.Ledger](a.ref.Kind).Definition()
		stored, err := decodeState(def, rec)
		if err != nil {
			return nil, a.rt.errUnread(err)
		}
		a.def, a.current.state, a.outCalls = def, stored.state, map[entity.Ref]*outCall{}
	}
	return a.current.state.(*sinkv1.Ledger), nil
}

// sendOut is to a sink what deliver is to other entities.
func (a *activation) sendOut(c *call, d *delivery) {
	if out := a.outCalls[d.source]; out != nil {
		out.waiting = append(out.waiting, c)
		return
	}
	s := a.laneOf(c, d)
	if s == nil {
		return
	}
	first := slices.IndexFunc(d.rows, func(row *recordv1.Row) bool { return s.orderOf(row) != known })
	if first < 0 {
		a.settled(func(err error) { a.confirm(c, d, &nodev1.DeliverResponse{}, asNotExecuted(err)) })
		return
	}
	if s.orderOf(d.rows[first]) == beyond {
		a.gap(c, d)
		return
	}
	ledger, err := a.ledger()
	if err = cmp.Or(err, a.checkCapacity()); err != nil {
		c.refuse(err)
		return
	}
	if !a.shard.sinkCalls.enter() {
		c.refuse(entity.Errorf(entity.NotExecuted, "shard %d starts no calls to sinks while it is being sealed for a split", a.shard.number))
		return
	}
	defer a.shard.sinkCalls.leave()
	rows := d.rows[first:min(len(d.rows), first+a.rt.cfg.Limits.Rows)] // each may be answered
	a.carryOut(d.source, a.rt.cfg.Sinks.Begin(ledger, rows), []*call{c})
}

// carryOut commits a step of a lane, and answers the lane's deliveries or goes on with them.
func (a *activation) carryOut(source entity.Ref, step sink.Step, waiting []*call) {
	s, err := a.source(source)
	if err != nil {
		err = a.rt.errUnread(err)
	} else if step.Ledger != nil {
		if d := waiting[0].work.(*delivery); d.opens && s.current == 0 {
			s.opened = d.stamp
		}
		err = a.record(s, step)
	}
	if err == nil && step.Attempt != nil {
		a.callOut(&outCall{source: source, attempt: step.Attempt, waiting: waiting})
		return
	}
	for _, c := range waiting {
		switch d := c.work.(*delivery); {
		case err != nil:
			c.refuse(err)
		case step.Trouble != nil:
			c.refuse(step.Trouble)
		case step.Refusal != nil:
			a.refuseRow(c, d, s.current+1, step.Refusal)
		default:
			a.take(c)
		}
	}
}

// callOut starts an attempt when the ledger that it rests on is committed. The attempt is
// the leadership's, not the delivery's: an answer is worth having when nobody waits for it.
func (a *activation) callOut(out *outCall) {
	ctx, cancel := context.WithCancel(a.leadership.Context())
	out.cancel, a.outCalls[out.source] = cancel, out
	a.shard.sinkCalls.open.Add(1)
	rt, self := a.rt, a.self
	a.settled(func(err error) {
		if err != nil || a.failure != nil {
			a.hangUp(out)
			return
		}
		rt.wg.Go(func() {
			out.attempt.Send(ctx)
			rt.send(self, out)
		})
	})
}

// returned takes in what the receiver has answered.
func (a *activation) returned(out *outCall) {
	if a.outCalls[out.source] != out || a.phase != active || a.leadership.Context().Err() != nil {
		a.hangUp(out)
		return
	}
	out.cancel()
	delete(a.outCalls, out.source)
	a.carryOut(out.source, out.attempt.End(a.current.state.(*sinkv1.Ledger)), out.waiting)
	a.settled(func(error) { a.shard.sinkCalls.leave() })
}

// hangUp ends an attempt whose result cannot be committed. The next activation finds what
// it would find after a crash.
func (a *activation) hangUp(out *outCall) {
	if a.outCalls[out.source] != out {
		return
	}
	out.cancel()
	delete(a.outCalls, out.source)
	a.shard.sinkCalls.leave()
	for _, c := range out.waiting {
		c.refuse(entity.Errorf(entity.OutcomeUnknown, "node %s interrupted a call, probably because the shard changed its leader", a.rt.cfg.Node))
	}
}

// record proposes the ledger, the marks and the answers of a step as one commit.
func (a *activation) record(s *source, step sink.Step) error {
	commit, err := a.composeStep(s, step)
	if entity.ReasonOf(err) == entity.TooLarge { // an effect that has happened must not fail by size
		for _, m := range step.Marks {
			if m.Answer != nil {
				m.Answer.Headers, m.Answer.Body, m.Answer.Event.Value, m.Answer.Cut = nil, nil, nil, true
			}
		}
		commit, err = a.composeStep(s, step)
	}
	if err != nil {
		return entity.Errorf(entity.NotExecuted, "the ledger of %v cannot be written: %v", a.ref, err)
	}
	for _, m := range step.Marks {
		if a.sources == nil {
			a.sources = map[entity.Ref]*source{}
		}
		a.sources[protoref.Entity(m.Row.GetSource())] = s
		s.epoch, s.current = m.Row.GetEpoch(), m.Row.GetLaneSequence()
		s.inFlight++
	}
	a.advance(&proposal{commit: commit, after: snapshot{commit.GetBaseVersion() + 1, step.Ledger}})
	return nil
}

func (a *activation) composeStep(s *source, step sink.Step) (*recordv1.Commit, error) {
	commit, err := a.compose(&decision{state: step.Ledger}, origin{})
	if err != nil {
		return nil, err
	}
	for _, m := range step.Marks {
		commit.Applied = append(commit.Applied, s.mark(m.Row))
		if m.Answer == nil {
			continue
		}
		answer, err := a.row(entity.Emission{To: protoref.Entity(m.Row.GetSource()), Event: m.Answer}, 0, derived(m.Row))
		if err == nil {
			err = a.appendRow(commit, answer)
		}
		if err != nil {
			return nil, err
		}
	}
	if size := proto.Size(commit); size > a.rt.cfg.Limits.Record {
		return nil, tooLarge("record", "Record", size, a.rt.cfg.Limits.Record)
	}
	return commit, nil
}

// copyToSinks adds a row for each sink that subscribes to an event of a commit. The copies
// commit with their originals, and go to the sink's entity that has the emitter's id.
func (a *activation) copyToSinks(commit *recordv1.Commit) error {
	for _, row := range commit.GetRows() {
		if to := a.rt.cfg.Registry.Kind(row.GetDestination().GetKind()); to != nil && (to.Internal() || len(to.Projections()) > 0) {
			continue // Writ's own report, such as a rejection to its source: no event of the kind
		}
		sinks, err := a.rt.cfg.Sinks.Subscribers(a.ref, row.GetEvent().GetType(), row.GetDestination().GetKind())
		if err != nil {
			return err
		}
		for _, name := range sinks {
			second := proto.CloneOf(row)
			second.Destination.Kind, second.Destination.Id, second.Copy = name, a.ref.ID, true
			if err := a.appendRow(commit, second); err != nil {
				return err
			}
		}
	}
	return nil
}

// appendRow gives a row the numbers that follow those of a commit's rows.
func (a *activation) appendRow(commit *recordv1.Commit, row *recordv1.Row) error {
	to := protoref.Entity(row.GetDestination())
	last, err := a.numbered(to)
	for _, before := range slices.Backward(commit.GetRows()) {
		if protoref.Entity(before.GetDestination()) == to {
			last = before.GetLaneSequence()
			break
		}
	}
	commit.Rows = append(commit.Rows, row)
	row.Sequence, row.LaneSequence = a.sequence+uint64(len(commit.GetRows())), last+1
	return err
}

// SettleCall commits an operator's decision on a call whose outcome is unknown,
// in a shard that this node leads.
func (r *Runtime) SettleCall(ctx context.Context, number uint32, req *nodev1.SettleCallRequest) error {
	c := newCall(ctx)
	c.ref, c.work = protoref.Entity(req.GetEntity()), req
	_, err := r.enter(ctx, number, c)
	return err
}

func (a *activation) settleCall(c *call, req *nodev1.SettleCallRequest) {
	if !a.isSink() {
		c.refuse(entity.Errorf(entity.Invalid, "sink %.64q is not defined", a.ref.Kind))
		return
	}
	ledger, err := a.ledger()
	if err == nil {
		ledger, err = sink.Settle(ledger, req)
	}
	if err == nil {
		err = a.record(nil, sink.Step{Ledger: ledger})
	}
	if err != nil {
		c.refuse(err)
		return
	}
	a.settled(func(err error) { c.answer(nil, err) })
}
