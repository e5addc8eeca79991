package purge

import (
	"cmp"
	"context"
	"maps"
	"math"
	"slices"

	"writ/actors/entity"
	"writ/actors/internal/admission"
	"writ/actors/internal/relay"
	"writ/internal/base/util/protoref"
	recordv1 "writ/proto/writ/record/v1"
)

// An entity is not idle while one of its events is undelivered, or while a sink or an entity to which it has
// sent events holds an answer for it. An answer is emitted in the commit that applies the request. So once a request
// is acknowledged, its answer is either in the opposite lane, or has changed the entity's version. The checks must
// run in that order. An answer that a later commit will emit cannot be foreseen.

// planExpiry plans to delete an idle entity, unless it has undelivered events.
func (p *pass) planExpiry(ref entity.Ref, version uint64) error {
	waiting := false
	if err := p.Store.WaitingLanes(ref, func(entity.Ref, *recordv1.Lane) { waiting = true }); err != nil || waiting {
		return err
	}
	destinations, _, err := p.Store.Peers(ref, math.MaxInt32)
	if err != nil {
		return err
	}
	for _, to := range destinations {
		p.calls = append(p.calls, laneName{ref, to})
	}
	p.idle = append(p.idle, &admission.Call{Ref: ref, Work: &IdleExpiry{Version: version}})
	return nil
}

// expireIdle deletes the planned entities that wait for no answer.
func (p *pass) expireIdle(ctx context.Context) error {
	unanswered, err := p.unanswered(ctx, p.calls)
	waiting := map[entity.Ref]bool{}
	for lane := range unanswered {
		waiting[lane.source] = true
	}
	return cmp.Or(err, p.call(ctx, slices.DeleteFunc(p.idle, func(c *admission.Call) bool { return waiting[c.Ref] })))
}

// keepUnanswered drops from a list of idle lanes those whose emitter can expire and may still get an answer.
// Without the lane, the emitter's shard would not know whom to ask.
func (t *term) keepUnanswered(ctx context.Context, lanes []*recordv1.IdleLane) ([]*recordv1.IdleLane, error) {
	var calls []laneName
	for _, lane := range lanes {
		from := t.cfg.Registry.Kind(lane.GetSource().GetKind())
		if from != nil && from.IdleExpiry() > 0 {
			calls = append(calls, nameOf(lane))
		}
	}
	unanswered, err := t.unanswered(ctx, calls)
	return slices.DeleteFunc(lanes, func(lane *recordv1.IdleLane) bool { return unanswered[nameOf(lane)] }), err
}

func nameOf(lane *recordv1.IdleLane) laneName {
	return laneName{protoref.Entity(lane.GetSource()), protoref.Entity(lane.GetDestination())}
}

// unanswered returns those of the given lanes whose destination may hold an undelivered answer. That includes all
// whose destination's shard could not be asked.
func (t *term) unanswered(ctx context.Context, calls []laneName) (open map[laneName]bool, failed error) {
	open, byShard := map[laneName]bool{}, map[uint32][]*recordv1.IdleLane{}
	for _, call := range calls {
		shard := t.cfg.ShardOf(call.destination)
		open[call] = true
		byShard[shard] = append(byShard[shard], &recordv1.IdleLane{Source: protoref.Of(call.destination), Destination: protoref.Of(call.source)})
	}
	for _, shard := range slices.Sorted(maps.Keys(byShard)) {
		for lanes := range slices.Chunk(byShard[shard], relay.MaxBatchLanes) {
			drained, err := t.ask(ctx, shard, recordv1.Purge_FIND_DRAINED_LANES, lanes)
			if err != nil {
				if entity.ReasonOf(err) != entity.Invalid { // an older version does not know the question
					failed = cmp.Or(failed, err)
				}
				break
			}
			for _, lane := range drained.GetLanes() {
				answers := nameOf(lane)
				delete(open, laneName{answers.destination, answers.source})
			}
		}
	}
	return open, failed
}
