package purge

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"writ/actors/internal/admission"
	"writ/actors/internal/relay"
	"writ/base/model"
	recordv1 "writ/proto/writ/record/v1"
)

// An entity is not idle while one of its events is undelivered, or while a sink or an entity to which it has
// sent events holds an answer for it. An answer is emitted in the commit that applies the request. So once a request
// is acknowledged, its answer is either in the opposite lane, or has changed the entity's version. The checks must
// run in that order. An answer that a later commit will emit cannot be foreseen.

// askedAtOnce is the number of shards that are asked for such answers concurrently.
const askedAtOnce = 8

// planExpiry plans to delete an idle entity, unless it has undelivered events.
func (p *pass) planExpiry(ref model.Ref, version uint64) error {
	waiting, err := p.Store.Destinations(ref, model.Ref{}, true, 1)
	if err != nil || len(waiting) > 0 {
		return err
	}
	if err := p.planQuestions(laneName{source: ref}); err != nil {
		return err
	}
	p.idle = append(p.idle, &admission.Call{Ref: ref, Work: &IdleExpiry{Version: version}})
	return nil
}

// planQuestions plans to ask for answers on one page of an entity's lanes, which follows the given lane.
func (p *pass) planQuestions(after laneName) error {
	destinations, err := p.Store.Destinations(after.source, after.destination, false, maxPeers)
	for _, to := range destinations {
		p.calls = append(p.calls, laneName{after.source, to})
	}
	if len(destinations) == maxPeers {
		p.fullPages = append(p.fullPages, p.calls[len(p.calls)-1])
	}
	return err
}

// expireIdle deletes the planned entities that wait for no answer.
func (p *pass) expireIdle(ctx context.Context) (failed error) {
	waiting, unreachable := map[model.Ref]bool{}, map[uint32]bool{}
	for len(p.calls) > 0 {
		unanswered, err := p.unanswered(ctx, p.calls, unreachable)
		for lane := range unanswered {
			waiting[lane.source] = true
		}
		continued := slices.DeleteFunc(p.fullPages, func(last laneName) bool { return waiting[last.source] })
		p.calls, p.fullPages, failed = nil, nil, cmp.Or(failed, err)
		for _, last := range continued {
			if err := p.planQuestions(last); err != nil {
				return err
			}
		}
	}
	return cmp.Or(failed, p.call(ctx, slices.DeleteFunc(p.idle, func(c *admission.Call) bool { return waiting[c.Ref] })))
}

// dropUnanswered drops from batches of idle lanes those whose emitter may expire and still get an answer. Without
// the lane, the emitter's shard would not know whom to ask. A deploy can bring back a removed kind, or add ExpireIdle
// to one that calls a sink, so only lanes between known kinds without expiry need no question.
func (s *sweep) dropUnanswered(ctx context.Context, batches [][]*recordv1.IdleLane) error {
	var calls []laneName
	for _, lane := range slices.Concat(batches...) {
		from, to := s.cfg.Registry.Kind(lane.GetSource().GetKind()), s.cfg.Registry.Kind(lane.GetDestination().GetKind())
		if from == nil || to == nil || from.IdleExpiry() > 0 {
			calls = append(calls, nameOf(lane))
		}
	}
	if len(calls) == 0 {
		return nil
	}
	defer s.yieldForQuestions(ctx, len(calls), time.Now())
	unanswered, err := s.unanswered(ctx, calls, s.unreachable)
	for i, lanes := range batches {
		batches[i] = slices.DeleteFunc(lanes, func(lane *recordv1.IdleLane) bool { return unanswered[nameOf(lane)] })
	}
	return err
}

func nameOf(lane *recordv1.IdleLane) laneName {
	return laneName{model.RefOf(lane.GetSource()), model.RefOf(lane.GetDestination())}
}

// unanswered returns those of the given lanes whose destination may hold an undelivered answer. That includes all
// whose destination's shard could not be asked. Such a shard is added to unreachable, and is not asked again.
func (t *term) unanswered(ctx context.Context, calls []laneName, unreachable map[uint32]bool) (open map[laneName]bool, failed error) {
	open, byShard := map[laneName]bool{}, map[uint32][]*recordv1.IdleLane{}
	for _, call := range calls {
		shard := t.cfg.ShardOf(call.destination)
		open[call] = true
		byShard[shard] = append(byShard[shard], &recordv1.IdleLane{Source: model.RecordRef(call.destination), Destination: model.RecordRef(call.source)})
	}
	maps.DeleteFunc(byShard, func(shard uint32, _ []*recordv1.IdleLane) bool { return unreachable[shard] })
	var mu sync.Mutex
	var asking errgroup.Group
	asking.SetLimit(askedAtOnce)
	for _, shard := range slices.Sorted(maps.Keys(byShard)) {
		asking.Go(func() error {
			drained, err := t.findDrained(ctx, shard, byShard[shard])
			mu.Lock()
			defer mu.Unlock()
			unreachable[shard] = err != nil
			for _, lane := range drained {
				answers := nameOf(lane)
				delete(open, laneName{answers.destination, answers.source})
			}
			return err
		})
	}
	return open, asking.Wait()
}

// findDrained returns those of a shard's lanes that hold no events, as far as it gets an answer.
func (t *term) findDrained(ctx context.Context, shard uint32, lanes []*recordv1.IdleLane) (drained []*recordv1.IdleLane, _ error) {
	for batch := range slices.Chunk(lanes, relay.MaxBatchLanes) {
		answer, err := t.ask(ctx, shard, recordv1.Purge_FIND_DRAINED_LANES, batch)
		if err != nil {
			return drained, err
		}
		drained = append(drained, answer.GetLanes()...)
	}
	return drained, nil
}
