package localnode

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"strconv"
	"time"

	"writ/base/model"
	"writ/internal/services/query"
	"writ/persistence/replica"
	nodev1 "writ/proto/writ/node/v1"
	writv1 "writ/proto/writ/v1"
)

// Searchable returns this node's replica of a shard for queries such as lists and counts. It returns the zero
// value if the replica cannot answer them.
func (n *Node) Searchable(shard uint32) (none query.Replica) {
	r := n.replica(shard)
	if r == nil || n.Table.Sealed(shard) || n.Schemas.Reason() != "" {
		return none
	}
	if leadership := r.Leadership(); leadership != nil && n.Schemas.Admitted() {
		return query.Replica{Store: r.Store(), Leadership: leadership}
	}
	st := r.Status()
	// Leave the query to another replica while this one is catching up.
	if ready, _ := r.Ready(); st.State != replica.Serving || st.AppliedIndex == 0 || !ready && st.Leader != "" {
		return none
	}
	return query.Replica{Store: r.Store(), Age: max(0, time.Since(st.AsOf)), Leaderless: st.Leader == ""}
}

// Executor passes routed calls to this node's runtime. Calls are routed by the shard map, which is empty until the node has its parts.
type Executor struct{ node *Node }

// Executor returns the route.Executor of this node.
func (n *Node) Executor() Executor { return Executor{n} }

// Execute implements route.Executor.
func (h Executor) Execute(ctx context.Context, req *nodev1.ForwardRequest) (*nodev1.ForwardResponse, error) {
	p := h.node.Parts()
	if req.GetRead() != nil || req.GetOutcome() != nil {
		h.node.Tasks.CountReads(1)
	} else {
		h.node.Tasks.CountCalls(1)
	}
	if read := req.GetRead(); read.GetConsistency() == writv1.Consistency_STALE {
		if err := h.node.Schemas.Check(read.GetEntity().GetKind()); err != nil {
			return nil, err
		}
		res, err := p.Runtime.ReadStale(req.GetShard(), req.GetTenant(), read)
		// Refuse the read if the shard has split, because its data will never be updated again.
		if h.node.Table.Sealed(req.GetShard()) {
			err = model.ErrSealed(req.GetShard())
		}
		if err != nil {
			return nil, err
		}
		return &nodev1.ForwardResponse{Answer: &nodev1.ForwardResponse_Read{Read: res}}, nil
	}
	admitted := h.node.Schemas.Admitted()
	res, err := p.Runtime.Forward(ctx, req)
	// Make an INVALID error retryable until this node has confirmed that its binary's kinds are compatible
	// with the cluster's. Until then the error may be wrong, because the runtime validates a call against
	// this binary's kinds even if another node leads the shard.
	if !admitted && err != nil && model.ReasonOf(err) == model.Invalid {
		err = model.Errorf(model.NotExecuted, "%s", cmp.Or(h.node.Schemas.Reason(), "node "+h.node.ID+" does not serve yet: retry"))
	}
	return res, h.redirected(req.GetShard(), err)
}

// DeliverBatch implements route.Executor.
func (h Executor) DeliverBatch(ctx context.Context, req *nodev1.DeliverBatchRequest, answered func(int, *nodev1.DeliverResponse, error)) error {
	return h.redirected(req.GetShard(), h.node.Parts().Runtime.DeliverBatch(ctx, req, answered))
}

// redirected adds the shard's current leader to a NOT_EXECUTED error, because the caller's routing table may
// be older than this node's. If the shard has split, it returns model.ErrSealed instead.
func (h Executor) redirected(shard uint32, err error) error {
	refused, ok := errors.AsType[*model.Error](err)
	if !ok || refused.Reason != model.NotExecuted {
		return err
	}
	if h.node.Table.Sealed(shard) {
		return model.ErrSealed(shard)
	}
	leader, term := h.node.Table.Leader(shard)
	if leader == "" || leader == h.node.ID {
		return err
	}
	named := *refused // copy the error, because several callers may share it
	named.Details = maps.Clone(refused.Details)
	return named.With("leader", leader).With("term", strconv.FormatUint(term, 10))
}
