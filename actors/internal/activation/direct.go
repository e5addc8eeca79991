package activation

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"google.golang.org/protobuf/proto"

	"writ/actors/internal/admission"
	"writ/actors/internal/config"
	"writ/actors/internal/small"
	"writ/actors/sink"
	"writ/base/fault/boundary"
	"writ/base/model"
	"writ/base/syncutil"
	nodev1 "writ/proto/writ/node/v1"
	recordv1 "writ/proto/writ/record/v1"
	sinkv1 "writ/proto/writ/sink/v1"
)

// directCalls is the part of an activation that makes the first attempt at its sagas' calls to sinks.
//
// The step's commit puts the call's event into the outbox, with the record of the attempt. This leadership does not
// deliver that event. One more commit holds the result:
//
//   - If the call has ended, the commit removes the event, and runs the saga's next step.
//   - Otherwise it replaces the record, and the relay delivers the event. So it does if the lane is in use meanwhile, or
//     the shard is being handed over.
//
// After a crash, the next leader delivers the event with the first record, by which the call is taken over or in doubt.
type directCalls struct {
	a *activation
	// unshared holds the calls without a result whose lanes the relay has not been told of, by destination.
	unshared small.Map[model.Ref, *directCall]
	// open counts this activation's calls whose results it has not seen.
	open int
}

// directCall is a direct attempt. It belongs to a leadership, so that a deploy or a handler's panic, which end the
// activation, do not put it in doubt.
type directCall struct {
	owner   *activation
	row     *recordv1.Row
	attempt *sink.Attempt
	open    *openCall
	// result is the record after the attempt, or nil if nothing was sent.
	result *recordv1.DirectAttempt
}

func (dc *directCall) to() model.Ref { return model.RefOf(dc.row.GetDestination()) }

// begin records a direct attempt in each event of a composed decision that can have one. The attempts start when the
// proposal is committed.
func (ds *directCalls) begin(d *decision, p *proposal) {
	a, rows := ds.a, d.record.GetRows()
	if !a.cfg.DirectCalls || a.cfg.Sinks == nil || d.own == nil {
		return
	}
	for _, row := range rows {
		if row.GetRequest().GetSaga() == "" || row.GetRequest().GetCommand() || !ds.hasLaneAlone(d, row) {
			continue
		}
		open, held := a.enterCall(row.GetDestination().GetKind())
		dc := &directCall{owner: a, row: row, open: open}
		if held {
			dc.release()
			continue
		}
		var call *sinkv1.Call
		dc.attempt, call = a.cfg.Sinks.Direct(row, func() bool { return a.node.host.Leads(a.cfg.ShardOf(dc.to())) })
		size := proto.Size(call) + itemBytes
		if dc.attempt == nil || d.size+size > a.cfg.Limits.Record {
			dc.release()
			continue
		}
		d.size += size
		a.cfg.Metrics.Add(config.DirectCalls, "", 1)
		open.attempt.Store(dc.attempt)
		dc.attempt.Bind(a.leadership.Context().Done(), a.current.version+1)
		row.Direct = &recordv1.DirectAttempt{Call: call, Started: a.node.sender.NewFence(a.leadership)}
		ds.unshared.Set(dc.to(), dc)
		ds.open++
		p.then = append(p.then, func(err error) { a.node.system.Go(func() { dc.run(err) }) })
	}
}

// hasLaneAlone reports whether a decision's event is the only one in its lane, and nothing holds that lane back.
func (ds *directCalls) hasLaneAlone(d *decision, row *recordv1.Row) bool {
	a, to := ds.a, model.RefOf(row.GetDestination())
	sameLane := func(other *recordv1.Row) bool { return other != row && model.RefOf(other.GetDestination()) == to }
	if len(a.out.changes) > 0 || slices.ContainsFunc(d.record.GetRows(), sameLane) {
		return false
	}
	if ds.heldBack(row) != nil {
		return false
	}
	if r := d.direct; r != nil && model.RefOf(r.GetDestination()) == to { // this commit ends the previous call
		return true
	}
	lane, err := a.shard.Store.Lane(a.ref, to)
	if err != nil || lane.GetStatus() != recordv1.Lane_ACTIVE || lane.GetConfirmed() != lane.GetNumbered() {
		return false
	}
	for p := a.queue.first; p != nil; p = p.next {
		if slices.ContainsFunc(p.commit.GetRows(), sameLane) {
			return false
		}
	}
	return true
}

// heldBack returns the error with which an event would be refused on this node, for example because an operator has paused
// its destination.
func (ds *directCalls) heldBack(event *recordv1.Row) error {
	if ds.a.cfg.HoldBack == nil {
		return nil
	}
	return ds.a.cfg.HoldBack(&nodev1.DeliverRequest{Rows: []*recordv1.Row{event}})
}

// share notes that the relay is about to learn of a lane. A direct call in it must then end through a delivery.
func (ds *directCalls) share(to model.Ref) { ds.unshared.Delete(to) }

// isRunning reports whether an event waits for the result of its direct attempt.
func isRunning(event *recordv1.Row) bool { return event.GetDirect().GetStarted() != nil }

func (dc *directCall) release() {
	dc.attempt.Release()
	dc.owner.shard.sinkCalls.leave(dc.open)
}

// A result may have to wait for its entity, whose handler can be slow or hang.
const (
	// maxSlotWait is how long such a result keeps its slot from other calls.
	maxSlotWait = 5 * time.Second
	// maxHandoverWait is how long it holds up a handover that has no time limit of its own.
	maxHandoverWait = 10 * time.Minute
)

// run makes the attempt, unless its commit has failed. It then offers the result to the entity until that is committed, or
// the leadership ends. It runs in its own goroutine, and reads only those fields of the activation that never change.
func (dc *directCall) run(commitErr error) {
	syncutil.GrowStack()
	a, release := dc.owner, sync.OnceFunc(dc.release)
	defer release()
	ctx, cancel := context.WithCancel(a.leadership.Context())
	defer cancel()
	defer context.AfterFunc(a.shard.Life, cancel)()
	err := commitErr
	if err == nil {
		ended := a.shard.TransientErrors.RunDirect(a.ref, dc.to(), dc.attempt)
		defer ended()
		span := a.node.sender.SendSpan(dc.row, 1, 1)
		boundary.Reach(boundary.BeforeSend)
		boundary.Count(boundary.Sent, 1)
		dc.attempt.Send(ctx)
		boundary.Reach(boundary.BeforeAck)
		dc.result = dc.attempt.EndDirect()
		endSpan(span, dc.failure())
		if ctx.Err() != nil { // the record must stay as it is, for a takeover
			dc.attempt.Settle(false)
			return
		}
		defer time.AfterFunc(maxSlotWait, ended).Stop() // a result that waits for longer is late
	}
	defer time.AfterFunc(maxSlotWait, dc.attempt.Release).Stop()
	defer time.AfterFunc(maxHandoverWait, release).Stop()
	for try := 0; try == 0 || syncutil.Sleep(ctx, syncutil.Backoff(try, a.cfg.Retry.First, a.cfg.Retry.Most)); try++ {
		// After an error, a barrier makes the store show whether the commit has taken effect.
		if err != nil && await(ctx, a.leadership.Barrier) != nil {
			continue
		}
		err = await(ctx, func(done func(error)) {
			a.node.host.Submit(a.shard.Number, &admission.Call{
				Ref: a.ref, Work: dc, Caller: ctx, Size: int64(len(dc.row.GetEvent().GetData()) + len(dc.result.GetAnswer().GetBody())),
				Metrics: a.cfg.Metrics, Done: func(answer admission.Answer) { done(answer.Err) },
			})
		})
		if err == nil {
			break
		}
	}
	dc.attempt.Settle(err == nil)
}

// failure returns why the attempt has not ended the call, or nil if it has.
func (dc *directCall) failure() error {
	if dc.result.GetAnswer() != nil {
		return nil
	}
	return errors.New(dc.result.GetCall().GetReason())
}

// await starts an operation, and waits for the error that it passes to its callback.
func await(ctx context.Context, start func(done func(error))) error {
	result := make(chan error, 1)
	start(func(err error) { result <- err })
	select {
	case err := <-result:
		return err
	case <-ctx.Done():
		return ctx.Err()
	}
}

// finish commits the result of a direct attempt, which an earlier activation may have begun.
func (ds *directCalls) finish(c *admission.Call, dc *directCall) {
	a, to := ds.a, dc.to()
	if dc.owner.leadership != a.leadership {
		c.Refuse(NotLeading(a.cfg.Node, a.shard.Number))
		return
	}
	if dc.owner == a {
		ds.open--
	}
	done := func(err error) { c.Answer(nil, err) }
	unshared := ds.unshared.Get(to) == dc
	if unshared {
		ds.unshared.Delete(to)
	}
	// A handover waits for all results, so they must not wait for each other's steps.
	if unshared && dc.result.GetAnswer() != nil && !a.shard.sinkCalls.isHeld(to.Kind) && ds.answer(dc, done) == nil {
		return
	}
	if err := ds.passToLane(dc, done); err != nil {
		a.stopAccepting() // so that the next try reaches another activation
		c.Refuse(err)
	}
}

// answer ends a call in the commit that gives its answer to the saga.
func (ds *directCalls) answer(dc *directCall, done func(error)) error {
	a, row, d := ds.a, dc.row, ds.a.newDecision()
	if n, err := a.out.lastNumber(dc.to()); err != nil || n != row.GetLaneSequence() {
		return cmp.Or(err, errLaneInUse)
	}
	event := &recordv1.Row{
		Source: row.GetDestination(), Destination: a.name, Event: &recordv1.Payload{}, Answers: row.GetRequest(), AcceptedAt: d.now.UnixNano(),
	}
	if err := cmp.Or(a.checkCapacity(), ds.heldBack(event)); err != nil {
		return err
	}
	d.direct = &recordv1.DirectResult{Destination: row.GetDestination(), LaneSequence: row.GetLaneSequence(), Ended: dc.result.GetCall().GetState()}
	d.span, d.from = a.inbox.applySpan(row), derived(row)
	d.from.parent = nil // no other entity has had a part in it
	err := a.sagas.answered(&d, event, dc.result.GetAnswer())
	if err == nil {
		boundary.Reach(boundary.DuringApply)
		err = a.commit(&d, func(err error) {
			if err == nil {
				a.usage.Pending.Add(-1)
				a.cfg.Metrics.Add(config.Confirms, "", 1)
				a.cfg.Metrics.Add(config.Applied, "", 1)
			}
			done(err)
		})
	}
	if err != nil {
		endSpan(d.span, err)
	}
	return err
}

var errLaneInUse = errors.New("later events wait in the lane")

// passToLane commits the attempt's result to the call's event, and has the relay deliver that.
func (ds *directCalls) passToLane(dc *directCall, done func(error)) error {
	a, position := ds.a, dc.row.GetLaneSequence()
	stored, err := a.shard.Store.Rows(a.ref, dc.to(), position, 1, 0)
	if err != nil {
		return a.errRead("lane", err)
	}
	if len(stored) == 0 || !bytes.Equal(stored[0].GetDirect().GetStarted(), dc.row.GetDirect().GetStarted()) {
		done(nil) // the attempt was never committed, or an earlier try has committed its result
		return nil
	}
	row, d := stored[0], a.newDecision()
	row.Direct = dc.result
	d.direct, d.bookkeeping = &recordv1.DirectResult{Destination: row.GetDestination(), LaneSequence: position, Row: row}, true
	return a.commit(&d, done)
}

// IsDirectResult reports whether a call brings the result of a direct attempt, which counts like the event of an answer.
func IsDirectResult(c *admission.Call) bool {
	_, ok := c.Work.(*directCall)
	return ok
}
