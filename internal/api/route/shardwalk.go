package route

import (
	"cmp"
	"context"
	"slices"
	"time"

	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc/status"

	"golang.org/x/sync/errgroup"

	"writ/base/model"
	"writ/base/syncutil"
	"writ/sharding"
	"writ/sharding/shardmap"
)

// This file visits shards while they may be splitting. A shard that has split refuses every call as sealed, and its two
// children are then visited in its place, so a walk that starts from an outdated map still covers every entity once.
//
// The refusal can come in the middle of a visit. A visit must therefore keep its results only if it succeeds, or tell
// the children where to continue.

// After a split, a child shard that is not serving yet is asked again every childPoll, for up to
// childTimeout.
const (
	childPoll    = 20 * time.Millisecond
	childTimeout = 3 * time.Second
)

// IsSealed reports whether an error, which may be a gRPC status, says that the shard has split.
func IsSealed(err error) bool { return model.IsSealed(decoded(err)) }

// NotExecuted reports whether an error, which may be a gRPC status, has the reason NOT_EXECUTED.
func NotExecuted(err error) bool { return model.ReasonOf(decoded(err)) == model.NotExecuted }

// decoded converts a gRPC status with a reason to a model.Error, and returns any other error unchanged.
func decoded(err error) error {
	for _, d := range status.Convert(err).Details() {
		if info, ok := d.(*errdetails.ErrorInfo); ok {
			return &model.Error{Reason: model.Reason(info.GetReason()), Details: info.GetMetadata()}
		}
	}
	return err
}

// Descend visits one shard or, if it has split, its descendants in the order of their ranges.
// It stops at the first error.
func Descend(ctx context.Context, tree sharding.Tree, shard uint32, visit func(shard uint32) error) error {
	return descend(ctx, tree, shard, visit(shard), visit)
}

// descend visits the children of a shard if err, the result of visiting that shard, says that it has split.
// Otherwise it returns err.
func descend(ctx context.Context, tree sharding.Tree, shard uint32, err error, visit func(shard uint32) error) error {
	if !IsSealed(err) || !tree.CanSplit(shard) {
		return err
	}
	low, high := tree.Children(shard)
	for _, child := range [...]uint32{low, high} {
		if err := descend(ctx, tree, child, visitWhenServing(ctx, child, visit), visit); err != nil {
			return err
		}
	}
	return nil
}

func visitWhenServing(ctx context.Context, child uint32, visit func(shard uint32) error) error {
	for deadline := time.Now().Add(childTimeout); ; {
		err := visit(child)
		if !NotExecuted(err) || IsSealed(err) || time.Now().After(deadline) {
			return err
		}
		if !syncutil.Sleep(ctx, childPoll) {
			return err
		}
	}
}

// EachShard visits all shards one after the other, up to the first error.
func EachShard(ctx context.Context, m sharding.Map, visit func(shard uint32) error) error {
	for _, shard := range m.Shards() {
		if err := Descend(ctx, m.Tree(), shard, visit); err != nil {
			return err
		}
	}
	return nil
}

// AllShards asks all shards at once, and returns their answers in the order of their ranges. The first
// error cancels the other calls.
func AllShards[T any](ctx context.Context, m sharding.Map, ask func(ctx context.Context, shard uint32) (T, error)) ([]T, error) {
	group, asking := errgroup.WithContext(ctx)
	answers := make([][]T, m.Len())
	for i, shard := range m.Shards() {
		group.Go(func() error {
			return Descend(asking, m.Tree(), shard, func(shard uint32) error {
				answer, err := ask(asking, shard)
				if err == nil {
					answers[i] = append(answers[i], answer)
				}
				return err
			})
		})
	}
	err := group.Wait()
	return slices.Concat(answers...), cmp.Or(context.Cause(ctx), err)
}

// AtOwner asks the shard that owns an entity.
func AtOwner[T any](ctx context.Context, m sharding.Map, ref model.Ref, ask func(shard uint32) (T, error)) (answer T, err error) {
	err = Descend(ctx, m.Tree(), m.Locate(ref), func(shard uint32) (err error) {
		if shardmap.Owns(m.Tree(), shard, ref) {
			answer, err = ask(shard)
		}
		return err
	})
	return answer, err
}
