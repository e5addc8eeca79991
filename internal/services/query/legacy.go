package query

import (
	"context"

	"writ/internal/base/format"
	"writ/persistence"
	recordv1 "writ/proto/writ/record/v1"
)

// ensureChangeNumbers makes sure that the shard numbers its changes, because change streams need those
// numbers. A shard starts numbering when it applies its first log entry in format 3 (format.Catalog) or
// later. If it has not applied one yet and this replica is the leader, ensureChangeNumbers commits a no-op
// record to create one. Once started, the numbering continues even under a leader that still writes an older
// format.
func (r Replica) ensureChangeNumbers(ctx context.Context) error {
	if r.Store.Format() < format.Catalog && r.Leadership != nil {
		nothing := &recordv1.Record{Body: &recordv1.Record_Checkpoint{Checkpoint: &recordv1.Checkpoint{}}}
		if err := awaitCommit(ctx, func(done func(error)) { r.Leadership.Propose(nothing, done) }); err != nil {
			return err
		}
	}
	if r.Store.Format() < format.Catalog {
		return persistence.ErrBehind
	}
	return nil
}
