package actors

import (
	"cmp"
	"context"
	"iter"

	"writ/actors/apps/saga"
	"writ/actors/internal/activation"
	"writ/actors/internal/admission"
	"writ/actors/internal/config"
	"writ/actors/internal/relay"
	"writ/actors/sink"
	"writ/base/model"
	journalv1 "writ/proto/writ/journal/v1"
	nodev1 "writ/proto/writ/node/v1"
	recordv1 "writ/proto/writ/record/v1"
	writv1 "writ/proto/writ/v1"
)

// Delete deletes an entity of a shard that this node leads, without running a handler. It returns when the
// deletion is committed.
//
// If the entity is the ledger of a read model, it is reset instead of deleted. The ledger still records which
// revision serves reads, but forgets how many journal entries the read model has missed.
func (r *Runtime) Delete(ctx context.Context, number uint32, ref model.Ref) (err error) {
	c := admission.NewCall(ctx)
	c.Work = activation.ForcedDeletion{}
	if c.Ref, _, err = r.node.CheckRef(ref.Tenant, &writv1.EntityRef{Kind: ref.Kind, Id: ref.ID}); err != nil {
		return err
	}
	_, err = r.enter(ctx, number, c)
	return err
}

// Maintain makes an entity do one step of its background work for journals and read models, and reports
// whether anything was committed. This node must lead the entity's shard. An error without a [model.Reason]
// means that the entity cannot make progress with that work, and its text says why.
func (r *Runtime) Maintain(ctx context.Context, number uint32, ref model.Ref, work *journalv1.Maintenance) (bool, error) {
	if r.cfg.Journals.Plan(ref.Kind) == nil {
		return false, model.Errorf(model.Invalid, "kind %q has neither a journal nor a projection", ref.Kind)
	}
	c := admission.NewCall(ctx)
	c.Ref, c.Work = ref, work
	result, err := r.enter(ctx, number, c)
	if stuck, ok := result.(error); ok {
		return false, stuck
	}
	return result == true, err
}

// UpdateLane resumes or pauses a lane, or skips its first event, on behalf of an operator. This node must
// lead the shard of the lane's emitter. It returns when the change is committed.
//
// A skip is committed at the destination first, and then at the emitter. If the second commit is lost, the
// skip is completed when the operator repeats it, or by the relay when the lane continues.
func (r *Runtime) UpdateLane(ctx context.Context, number uint32, update *recordv1.LaneUpdate) (err error) {
	switch update.GetChange().(type) {
	case *recordv1.LaneUpdate_Resume, *recordv1.LaneUpdate_Pause, *recordv1.LaneUpdate_Skip:
	default:
		return model.Errorf(model.Invalid, "a lane change must be resume, pause or skip")
	}
	source := model.RefOf(update.GetSource())
	if !r.cfg.Limits.ValidRef(source) {
		return model.Errorf(model.Invalid, "the lane's source is not a valid entity name")
	}
	destination := model.RefOf(update.GetDestination())
	if sequence := update.GetSkip(); sequence != 0 {
		s := r.shard(number)
		if s == nil {
			return activation.ErrNoReplica(r.cfg.Node, number)
		}
		leadership := s.latestLeadership.Load()
		if leadership == nil {
			return model.Errorf(model.NotExecuted, "node %s does not lead shard %d: repeat the skip", r.cfg.Node, number)
		}
		taken, err := r.sender.SkipAtDestination(ctx, *leadership, s.Store, source, destination, sequence)
		if err != nil {
			return err
		}
		if taken {
			defer func() {
				if err != nil {
					err = model.Errorf(model.OutcomeUnknown,
						"%v has skipped the event, but its lane may not have recorded that (%v): repeat the skip", destination, err)
				}
			}()
		}
	}
	c := admission.NewCall(ctx)
	c.Ref = source
	c.Work = &relay.Change{To: destination, Update: update}
	_, err = r.enter(ctx, number, c)
	return err
}

// DeliverInstead delivers another payload as the first waiting event of a lane, on behalf of an operator. This node must
// lead the emitter's shard. Restart the lane afterwards, so that it acknowledges the event.
func (r *Runtime) DeliverInstead(ctx context.Context, number uint32, source, destination model.Ref, sequence uint64, event *recordv1.Payload) error {
	s := r.shard(number)
	if s == nil {
		return activation.ErrNoReplica(r.cfg.Node, number)
	}
	leadership := s.latestLeadership.Load()
	if leadership == nil {
		return model.Errorf(model.NotExecuted, "node %s does not lead shard %d: repeat the command", r.cfg.Node, number)
	}
	return r.sender.DeliverInstead(ctx, *leadership, s.Store, source, destination, sequence, event)
}

// WakeLane makes an active lane deliver now, instead of after its backoff. This node must lead the emitter's shard.
func (r *Runtime) WakeLane(ctx context.Context, number uint32, source, destination model.Ref) error {
	c := admission.NewCall(ctx)
	c.Ref, c.Work = source, &relay.Change{To: destination}
	_, err := r.enter(ctx, number, c)
	return err
}

// SettleCall commits an operator's decision on whether a sink's call to an external system took effect, when
// the sink itself cannot know. This node must lead the shard of the sink's entity.
func (r *Runtime) SettleCall(ctx context.Context, number uint32, req *nodev1.SettleCallRequest) (*nodev1.SettleCallResponse, error) {
	c := admission.NewCall(ctx)
	c.Ref, c.Work = model.RefOf(req.GetEntity()), req
	answer, err := r.enter(ctx, number, c)
	res, _ := answer.(*nodev1.SettleCallResponse)
	return res, err
}

// SinkCalls returns the number of a shard's open calls to sinks, and whether a handover would have to wait for a long one.
func (r *Runtime) SinkCalls(number uint32) (open int, long bool) {
	if s := r.shard(number); s != nil {
		return s.SinkCalls()
	}
	return 0, false
}

// AwaitSinkDecisions waits until SinkAttempts lists all of a shard's attempts that an earlier hold has not prevented.
func (r *Runtime) AwaitSinkDecisions(ctx context.Context, number uint32) {
	if s := r.shard(number); s != nil {
		s.AwaitSinkDecisions(ctx)
	}
}

// SinkAttempts names a shard's attempts at calls whose results are not committed.
func (r *Runtime) SinkAttempts(number uint32) []sink.AttemptName {
	if s := r.shard(number); s != nil {
		return s.SinkAttempts()
	}
	return nil
}

// ResumeRunningCall has a lane delivered whose function waits for its takeover, even if a backlog has set the lane aside.
func (r *Runtime) ResumeRunningCall(source, destination model.Ref) {
	if s := r.shard(r.cfg.ShardOf(source)); s != nil {
		if b := s.backlog.Load(); b != nil {
			b.ResumeRunning(relay.LaneName{Source: source, Destination: destination})
		}
	}
}

// QuiesceSinkCalls is like HoldSinkCalls, but while it waits for long calls, it holds only the sinks that have such calls.
func (r *Runtime) QuiesceSinkCalls(ctx context.Context, number uint32) (open int, release func()) {
	s := r.shard(number)
	if s == nil {
		return 0, func() {}
	}
	return s.QuiesceSinkCalls(ctx)
}

// HoldSinkCalls keeps a shard from starting calls to sinks until the returned function is called. It waits for the calls
// that the next leader could not take over, or for ctx to end, and returns how many of them are left. Splits and handovers
// use it because they would interrupt those calls. An interrupted call parks its lane if the sink cannot safely repeat it.
func (r *Runtime) HoldSinkCalls(ctx context.Context, number uint32) (open int, release func()) {
	s := r.shard(number)
	if s == nil {
		return 0, func() {}
	}
	return s.HoldSinkCalls(ctx)
}

// QuieterHalf returns the percentage of a shard's recent changes on this node that went to the less busy half
// of its hash range. It shows how well a split would divide the load: it is near 50 under an even load, and 0
// if one entity receives all changes.
func (r *Runtime) QuieterHalf(number uint32) uint32 {
	s := r.shard(number)
	if s == nil {
		return 0
	}
	return s.QuieterHalf()
}

// ChangeTimer carries out an operator's change of a timer in a shard that this node leads. It returns when
// the change is committed. If the change retries or fires the timer, ChangeTimer does not wait for its
// handler.
func (r *Runtime) ChangeTimer(ctx context.Context, number uint32, req *nodev1.ChangeTimerRequest) error {
	c := admission.NewCall(ctx)
	c.Ref, c.Work = model.RefOf(req.GetEntity()), req
	if !r.cfg.Limits.ValidRef(c.Ref) || !config.ValidName(req.GetName(), activation.MaxTimerName) {
		return model.Errorf(model.Invalid, "give the tenant, kind and id of the entity, and the name of the timer")
	}
	_, err := r.enter(ctx, number, c)
	return err
}

// ChangeSaga carries out an operator's decision on a saga in a shard that this node leads. It returns when the
// decision is committed, and does not wait for the saga to act on it.
func (r *Runtime) ChangeSaga(ctx context.Context, number uint32, req *nodev1.ChangeSagaRequest) error {
	return r.ChangeChildSaga(ctx, number, req, nil)
}

// ChangeChildSaga is like [Runtime.ChangeSaga], and also takes what the shard of the saga's parent says, or nil.
func (r *Runtime) ChangeChildSaga(ctx context.Context, number uint32, req *nodev1.ChangeSagaRequest, parent *saga.Parent) error {
	c := admission.NewCall(ctx)
	c.Ref = model.RefOf(req.GetEntity())
	c.Work = &saga.ChangeRequest{ChangeSagaRequest: req, Parent: parent}
	if !r.cfg.Limits.ValidRef(c.Ref) || !config.ValidName(req.GetSaga(), activation.MaxTimerName) {
		return model.Errorf(model.Invalid, "give the tenant, kind and id of the entity, and the id of the saga")
	}
	_, err := r.enter(ctx, number, c)
	return err
}

// LaneTrouble returns why a lane is stuck: the transient error of its latest delivery, or the reason why it
// cannot be purged. It returns "" if no reason is known. Only the node that leads the emitter's shard knows
// these reasons.
func (r *Runtime) LaneTrouble(number uint32, source, destination model.Ref) string {
	s := r.shard(number)
	if s == nil {
		return ""
	}
	text, _ := s.TransientErrors.Of(source, destination)
	if b := s.backlog.Load(); text == "" && b != nil && b.HasSetAside(destination.Kind) {
		if lane, _ := s.Store.Lane(source, destination); relay.IsOpen(lane) {
			text = "it takes turns with other lanes to " + destination.Kind + ", because too many of them wait or fail"
		}
	}
	return cmp.Or(text, s.purgeFailures.Of(source, destination))
}

// LaneFailing reports whether a lane's latest delivery has ended with a transient error. It does not read the store.
func (r *Runtime) LaneFailing(number uint32, source, destination model.Ref) bool {
	s := r.shard(number)
	if s == nil {
		return false
	}
	text, _ := s.TransientErrors.Of(source, destination)
	return text != ""
}

// LanePostponed reports whether the handler at a lane's destination has answered the latest delivery
// with NotYet.
func (r *Runtime) LanePostponed(number uint32, source, destination model.Ref) bool {
	s := r.shard(number)
	if s == nil {
		return false
	}
	_, reason := s.TransientErrors.Of(source, destination)
	return reason == model.NotYet && !r.cfg.Sinks.MayBe(destination.Kind)
}

// CallPostponed reports whether a lane to a sink waits because the receiver has answered NotYet.
func (r *Runtime) CallPostponed(number uint32, source, destination model.Ref) bool {
	s := r.shard(number)
	if s == nil {
		return false
	}
	b := s.backlog.Load()
	return s.TransientErrors.IsPostponed(source, destination) || (b != nil && b.IsPostponed(relay.LaneName{Source: source, Destination: destination}))
}

// CallInProgress reports whether the first call of a lane to a sink runs within its timeout, or waits in a queue that moves.
func (r *Runtime) CallInProgress(number uint32, source, destination model.Ref) bool {
	s := r.shard(number)
	if s == nil {
		return false
	}
	switch b := s.backlog.Load(); {
	case s.TransientErrors.InProgress(source, destination):
		return true
	case b == nil:
		return false
	case b.InProgress(relay.LaneName{Source: source, Destination: destination}):
		return true
	default:
		failure, _ := s.TransientErrors.Of(source, destination)
		return failure == "" && b.ExtendsQueue(destination.Kind)
	}
}

// UnpurgedLanes yields the emitter and the destination of each lane that this node has failed to purge from a
// shard. LaneTrouble returns the reasons.
func (r *Runtime) UnpurgedLanes(number uint32) iter.Seq2[model.Ref, model.Ref] {
	return func(yield func(source, destination model.Ref) bool) {
		if s := r.shard(number); s != nil {
			s.purgeFailures.Lanes(yield)
		}
	}
}

// TimerDelay returns why a due timer has not fired, or "" if no reason is known. This node must lead the
// timer's shard. TimerDelay knows only the reasons that are kept in memory, for example that the node does
// not trust its clock, or that the last attempt to fire the timer was refused. It ignores any reason that is
// stored with the timer.
func (r *Runtime) TimerDelay(number uint32, ref model.Ref, name string) string {
	held, s := r.cfg.TimersHeld(), r.shard(number)
	if held != "" || s == nil {
		return held
	}
	return s.timerRefusals.Of(ref, name)
}
