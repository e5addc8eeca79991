package route

import (
	"context"
	"errors"
	"time"

	"writ/base/model"
	nodev1 "writ/proto/writ/node/v1"
)

// Search is a function that answers a request from this node's replica of one shard. The requests come from
// the package "query", and ask for a list or a count, for example.
type Search = func(context.Context, *nodev1.SearchRequest) (*nodev1.SearchResponse, error)

// searchTimeout limits one attempt of a search, after which another replica is tried. A change stream's
// request waits on the replica while there are no changes, and this timeout must be longer than that wait.
const searchTimeout = 5 * time.Second

// SearchGroup names the node that [Router.Search] asks first for a shard, or returns "" if it knows none.
func (r *Router) SearchGroup(shard uint32, needsLeader bool) string {
	leader, _ := r.cfg.Table.Leader(shard)
	if needsLeader {
		return leader
	}
	if replicas := r.replicas(shard, leader); len(replicas) > 0 {
		return replicas[0].node
	}
	return ""
}

// Search sends a request that reads one shard, such as a list or a count, to that shard's leader. If the
// request does not require the leader, any replica may answer it.
func (r *Router) Search(ctx context.Context, req *nodev1.SearchRequest, local Search) (res *nodev1.SearchResponse, err error) {
	send := func(ctx context.Context, at candidate) (*nodev1.SearchResponse, error) {
		if at.node == r.cfg.Node {
			return local(ctx, req)
		}
		try, cancel := context.WithTimeout(ctx, searchTimeout)
		defer cancel()
		res, err := invoke(try, r.cfg.Peers.pool, at.node, searches, req, nodev1.NodeServiceClient.Search)
		if ctx.Err() == nil && errors.Is(err, context.DeadlineExceeded) {
			err = model.Errorf(model.NotExecuted, "node %s does not answer", at.node)
		}
		return res, retryIfDenied(at.node, err)
	}
	if req.GetLeader() {
		res, err = toLeaderOf(ctx, r, req.GetShard(), r.cfg.LeaderWait, send)
	} else {
		res, err = anyReplicaOf(ctx, r, req.GetShard(), send)
	}
	if model.ReasonOf(err) == model.OutcomeUnknown { // a query has no effect, so it is safe to retry
		err = model.Errorf(model.NotExecuted, "the answer of shard %d was lost: retry", req.GetShard())
	}
	return res, err
}
