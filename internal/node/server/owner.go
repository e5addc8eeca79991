package server

import (
	"context"

	"writ/base/model"
	"writ/base/rpc"
	"writ/internal/api/route"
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

// atOwner finds the shard that owns an entity, and calls the given function with its number. That function
// must return its errors as gRPC statuses.
func atOwner[Resp any](ctx context.Context, a *admin, ref model.Ref, answer func(shard uint32) (*Resp, error)) (*Resp, error) {
	shards, err := a.node.placedShards()
	if err != nil {
		return nil, rpc.ToStatus(err)
	}
	return route.AtOwner(ctx, shards, ref, func(shard uint32) (*Resp, error) {
		res, err := answer(shard)
		if err = a.node.noteSeal(shard, err); model.IsSealed(err) {
			return nil, rpc.ToStatus(err)
		}
		return res, err
	})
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
