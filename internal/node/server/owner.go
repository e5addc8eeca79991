package server

import (
	"cmp"
	"context"

	"writ/base/model"
	"writ/internal/api/route"
	"writ/persistence"
	"writ/persistence/replica"
	recordv1 "writ/proto/writ/record/v1"
	"writ/sharding"
	"writ/sharding/shardmap"
)

// placedShards returns the shard map according to the meta state. During a split, this map still lists the
// parent, whereas the routing table may already list the children. Callers need the parent: route.Descend
// waits for the children to be ready only if it reaches them through their parent.
func (s *Server) placedShards() (sharding.Map, error) {
	shards, err := shardmap.Of(s.MetaState())
	if err == nil && shards.Len() == 0 {
		return shards, s.ErrNotFormed()
	}
	return shards, err
}

// checkShardsKnown returns an error until this node has the meta state of a formed cluster. It has its parts by then.
func (s *Server) checkShardsKnown() error {
	if s.Table.Map().Len() == 0 {
		return s.ErrNotFormed()
	}
	return nil
}

// atOwner calls a function with the shard that owns an entity, and again with its child if that shard has split.
func atOwner[T any](ctx context.Context, s *Server, ref model.Ref, ask func(shard uint32) (T, error)) (none T, _ error) {
	shards, err := s.placedShards()
	if err != nil {
		return none, err
	}
	return route.AtOwner(ctx, shards, ref, ask)
}

// ledShard is the local replica of a shard that this node leads.
type ledShard struct {
	*replica.Replica
	leadership *replica.Leadership
}

// leading returns a shard if this node leads it, and otherwise nil. For a shard that has split, it returns
// [model.ErrSealed].
func (m *member) leading(shard uint32) (*ledShard, error) {
	if m.node.Table.Sealed(shard) {
		return nil, model.ErrSealed(shard)
	}
	switch r, shards := m.Host.Replica(shard), m.node.Table.Map(); {
	case r != nil:
		if leadership := r.Leadership(); leadership != nil {
			return &ledShard{r, leadership}, nil
		}
	case shards.Has(shard):
	case shards.Len() == 0: // the node has just started
		return nil, m.node.ErrNotFormed()
	case shards.Depth() == 0:
		return nil, model.Errorf(model.Invalid, "shard %d does not exist: there are %d, numbered from 0", shard, shards.Len())
	default:
		return nil, model.Errorf(model.Invalid, "shard %d does not exist: see \"writ cluster shards\"", shard)
	}
	return nil, nil
}

// led is like leading, but fails if this node does not lead the shard.
func (m *member) led(shard uint32) (*ledShard, error) {
	led, err := m.leading(shard)
	if led == nil {
		return nil, cmp.Or[error](err, model.Errorf(model.NotExecuted, "node %s does not lead shard %d", m.node.ID, shard))
	}
	return led, nil
}

// ledStore returns the store of a shard that this node leads, after a read barrier.
func (m *member) ledStore(ctx context.Context, shard uint32) (*persistence.Store, error) {
	_, store, err := m.afterBarrier(ctx, shard)
	return store, err
}

// afterBarrier returns a shard that this node leads, with its store. It waits until a majority has confirmed the
// leadership, and the store has every write that was committed before the call.
func (m *member) afterBarrier(ctx context.Context, shard uint32) (*ledShard, *persistence.Store, error) {
	led, err := m.led(shard)
	if err != nil {
		return nil, nil, err
	}
	done := make(chan error, 1)
	led.leadership.Barrier(func(err error) { done <- err })
	select {
	case err = <-done:
	case <-ctx.Done():
		err = ctx.Err()
	}
	if err != nil {
		return nil, nil, m.node.noteSeal(shard, err)
	}
	store := led.Store()
	if store == nil {
		return nil, nil, m.ErrGone(shard)
	}
	return led, store, nil
}

// shardFor returns the shard that owns an entity.
func (m *member) shardFor(entity *recordv1.Ref) uint32 {
	return m.node.Table.Map().Locate(model.RefOf(entity))
}

// noteSeal updates the routing table if err says that a shard has split, so that later calls reach its
// children. It returns err, with one exception: for a shard that is known to have split, NOT_EXECUTED becomes
// [model.ErrSealed]. Otherwise the caller could mistake the split for a change of leader, and retry on the
// parent.
func (s *Server) noteSeal(shard uint32, err error) error {
	if route.IsSealed(err) {
		s.Table.NoteSealed(shard)
	}
	if route.NotExecuted(err) && s.Table.Sealed(shard) {
		return model.ErrSealed(shard)
	}
	return err
}
