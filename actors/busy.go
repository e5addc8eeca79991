package actors

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"writ/actors/internal/admission"
	"writ/actors/internal/relay"
	"writ/base/model"
	"writ/base/problem"
	writv1 "writ/proto/writ/v1"
)

const (
	// An entity is listed as a problem once it has refused calls, or kept one waiting for longWait, for busyFor.
	longWait = time.Second
	busyFor  = 3 * time.Second
	// It stays listed while it works for this share of the time, because its backlog may wait at the senders.
	saturated = 0.9
	// maxBusyListed limits those problems on one node, where a single cause can delay thousands of entities.
	maxBusyListed = 10
)

// EntityLoad describes how busy one entity is.
type EntityLoad struct {
	Ref   model.Ref
	Shard uint32
	admission.Load
}

// busiest sorts the list, the busiest entity first, and cuts it to the given length.
func busiest(list []EntityLoad, limit int) []EntityLoad {
	slices.SortFunc(list, func(a, b EntityLoad) int {
		if order := cmp.Or(cmp.Compare(b.Busy, a.Busy), cmp.Compare(b.Wait, a.Wait), cmp.Compare(b.Handled, a.Handled)); order != 0 {
			return order
		}
		return relay.CompareRefs(&a.Ref, &b.Ref)
	})
	return slices.Clone(list[:min(limit, len(list))])
}

// watchQueues refuses the calls that have waited too long, and publishes the entities that stay busy. It runs at
// every tick.
func (s *shardActor) watchQueues() {
	var list []EntityLoad
	now := time.Now()
	for e, since := range s.contended {
		e.Queue.Expire(now)
		switch load, listed := e.Queue.Load(now), now.Sub(since) >= busyFor; {
		case load.Overloaded || load.Wait >= longWait || listed && load.Busy >= saturated && load.Running < busyFor:
			if listed {
				list = append(list, EntityLoad{e.ref, s.shard.Number, load})
			}
		case load.Clients+load.Background > 0:
			s.contended[e] = now
		default:
			delete(s.contended, e)
		}
	}
	s.shard.busy.Store(new(busiest(list, maxBusyListed)))
}

// Problems lists what is overloaded, and the kinds whose handlers keep failing or hang.
func (r *Runtime) Problems() []*writv1.Problem {
	var busy []EntityLoad
	for _, s := range r.openShards() {
		if list := s.busy.Load(); list != nil {
			busy = append(busy, *list...)
		}
	}
	pools := r.node.Memory().Problems(r.cfg.Node)
	if len(pools) > 0 { // entities that only wait for a pool are not the bottleneck
		busy = slices.DeleteFunc(busy, func(e EntityLoad) bool { return e.Busy < 0.5 })
	}
	list := slices.Concat(r.node.FailingHandlers(), r.node.HungHandlers(), pools, r.node.Sagas().Problems(r.cfg.Node))
	for _, e := range busiest(busy, maxBusyListed) {
		cause := fmt.Sprintf("works %.0f %% of the time, on %.0f messages per second", 100*e.Busy, e.Handled)
		if e.Running >= busyFor {
			cause = fmt.Sprintf("has been in one handler for %v", e.Running.Round(time.Second))
		} else if e.Busy < 0.5 {
			cause += ", and otherwise waits for memory, CPU or commits"
		}
		list = append(list, problem.New(problem.EntityBusy,
			&writv1.Subject{Node: r.cfg.Node, Tenant: e.Ref.Tenant, Kind: e.Ref.Kind, Id: e.Ref.ID},
			`%s %s. It refuses %.0f calls per second. Waiting: %d from clients and %d from events, timers or jobs, the oldest for %v. See "writ entities busiest"`,
			e.Ref, cause, e.Refused, e.Clients, e.Background, e.Wait.Round(100*time.Millisecond)))
	}
	return list
}

// listEntries asks a shard actor for its active entities.
type listEntries struct{ reply chan<- []*entry }

// Busiest returns the busiest entities of the shards that this node leads, at most limit of them. The only error
// is that of ctx.
func (r *Runtime) Busiest(ctx context.Context, limit int) (list []EntityLoad, _ error) {
	for _, s := range r.openShards() {
		reply := make(chan []*entry, 1)
		r.system.Send(s.shardActor, listEntries{reply})
		select {
		case entries := <-reply:
			now := time.Now()
			for _, e := range entries {
				if load := e.Queue.Load(now); load != (admission.Load{}) {
					list = append(list, EntityLoad{e.ref, s.Number, load})
				}
			}
			list = busiest(list, limit)
		case <-s.ended:
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
	return list, nil
}

func (r *Runtime) openShards() []*shard {
	r.mu.RLock()
	defer r.mu.RUnlock()
	return slices.Collect(maps.Values(r.shards))
}

// HungHandler returns the message of the handler that blocks an entity, or "", and for how long it has run.
func (r *Runtime) HungHandler(ref model.Ref) (message string, since time.Duration) {
	return r.node.HungHandler(ref)
}
