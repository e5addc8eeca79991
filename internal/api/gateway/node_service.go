package gateway

import (
	"cmp"
	"context"
	"errors"
	"log/slog"

	"writ/base/model"
	"writ/base/rpc"
	"writ/internal/api/auth"
	"writ/internal/api/gate"
	"writ/internal/api/route"
	nodev1 "writ/proto/writ/node/v1"
	"writ/sharding"
	"writ/sharding/shardmap"
)

// Control answers the calls by which nodes form and manage a cluster. [NodeService] checks the cluster id of
// all calls except Promise and Register. These two can arrive before either side knows the id, so their
// implementations must check it themselves.
type Control interface {
	Promise(ctx context.Context, req *nodev1.PromiseRequest) (*nodev1.PromiseResponse, error)
	Register(ctx context.Context, req *nodev1.RegisterRequest) (*nodev1.RegisterResponse, error)
	ReplicaStatus(ctx context.Context, req *nodev1.ReplicaStatusRequest) (*nodev1.ReplicaStatusResponse, error)
	Report(ctx context.Context, req *nodev1.ReportRequest) (*nodev1.ReportResponse, error)
	LookupLanes(ctx context.Context, req *nodev1.LookupLanesRequest) (*nodev1.LookupLanesResponse, error)
	NoteCrashes(ctx context.Context, req *nodev1.NoteCrashesRequest) (*nodev1.NoteCrashesResponse, error)
	Guarantee(ctx context.Context, req *nodev1.GuaranteeRequest) (*nodev1.GuaranteeResponse, error)
	Redeliver(ctx context.Context, req *nodev1.RedeliverRequest) (*nodev1.RedeliverResponse, error)
	RaiseFormat(ctx context.Context, req *nodev1.RaiseFormatRequest) (*nodev1.RaiseFormatResponse, error)
	ShardSagas(ctx context.Context, req *nodev1.ShardSagasRequest) (*nodev1.ListSagasResponse, error)
	CountWaiting(ctx context.Context, req *nodev1.CountWaitingRequest) (*nodev1.CountWaitingResponse, error)
	SourceBacklog(ctx context.Context, req *nodev1.SourceBacklogRequest) (*nodev1.SourceBacklogResponse, error)
}

// NodeConfig holds what a [NodeService] needs. All fields but Search and Credentials must be set.
type NodeConfig struct {
	// ClusterID returns "" until the cluster has formed.
	ClusterID func() string
	// Map returns the cluster's shards. It is empty until the cluster has formed.
	Map      func() sharding.Map
	Executor route.Executor
	Control  Control
	Search   route.Search
	// Credentials define the tenants among which the node's limits on calls are divided.
	Credentials *auth.Credentials
	Limits      rpc.Limits
	Logger      *slog.Logger
}

// NodeService is the API for other nodes. It passes calls to the local executor and never forwards them
// again. It is safe for concurrent use.
type NodeService struct {
	nodev1.UnimplementedNodeServiceServer
	cfg  NodeConfig
	gate *gate.Gate
}

// NewNodeService returns a service, which must be registered with a [Server].
func NewNodeService(cfg NodeConfig) (*NodeService, error) {
	if cfg.ClusterID == nil || cfg.Map == nil || cfg.Executor == nil || cfg.Control == nil || cfg.Logger == nil {
		return nil, errors.New("node service: cluster id, map, host, control and logger must be set")
	}
	if err := cfg.Limits.Validate(); err != nil {
		return nil, err
	}
	credentials := cmp.Or(cfg.Credentials, auth.OpenCredentials())
	return &NodeService{cfg: cfg, gate: gate.ForNodes(cfg.Limits, credentials)}, nil
}

// Forward executes a client's call that another node has accepted.
func (s *NodeService) Forward(ctx context.Context, req *nodev1.ForwardRequest) (*nodev1.ForwardResponse, error) {
	ref, err := route.CallRef(req)
	if err == nil {
		err = s.check(req.GetClusterId(), req.GetShard(), ref)
	}
	if err != nil {
		return nil, s.status(err)
	}
	pass, err := s.gate.Await(ctx, ref, req)
	if err != nil {
		return nil, s.status(err)
	}
	defer func() { pass.Leave(err) }()
	resp, err := execute(pass.Context(ctx), req, pass.NoWait, s.cfg.Executor.Execute)
	return resp, s.status(err)
}

// Promise asks this node, during cluster formation, to commit to joining one cluster and no other.
func (s *NodeService) Promise(ctx context.Context, req *nodev1.PromiseRequest) (*nodev1.PromiseResponse, error) {
	resp, err := s.cfg.Control.Promise(ctx, req)
	return resp, s.status(err)
}

// Register adds a node to the cluster's list of nodes, or updates its entry.
func (s *NodeService) Register(ctx context.Context, req *nodev1.RegisterRequest) (*nodev1.RegisterResponse, error) {
	resp, err := s.cfg.Control.Register(ctx, req)
	return resp, s.status(err)
}

// ReplicaStatus reports the progress of this node's replica.
func (s *NodeService) ReplicaStatus(ctx context.Context, req *nodev1.ReplicaStatusRequest) (*nodev1.ReplicaStatusResponse, error) {
	return inCluster(ctx, s, req, s.cfg.Control.ReplicaStatus)
}

// Report describes all of this node's replicas.
func (s *NodeService) Report(ctx context.Context, req *nodev1.ReportRequest) (*nodev1.ReportResponse, error) {
	return inCluster(ctx, s, req, s.cfg.Control.Report)
}

// LookupLanes returns the state of the requested lanes, as either their emitters or their destinations have
// stored it.
func (s *NodeService) LookupLanes(ctx context.Context, req *nodev1.LookupLanesRequest) (*nodev1.LookupLanesResponse, error) {
	return inCluster(ctx, s, req, s.cfg.Control.LookupLanes)
}

// NoteCrashes records which messages another node was handling when it crashed.
func (s *NodeService) NoteCrashes(ctx context.Context, req *nodev1.NoteCrashesRequest) (*nodev1.NoteCrashesResponse, error) {
	return inCluster(ctx, s, req, s.cfg.Control.NoteCrashes)
}

// Guarantee returns this node's own assessment of whether the conditions of Writ's guarantee hold.
func (s *NodeService) Guarantee(ctx context.Context, req *nodev1.GuaranteeRequest) (*nodev1.GuaranteeResponse, error) {
	return inCluster(ctx, s, req, s.cfg.Control.Guarantee)
}

// Redeliver sends an event again, if its lane waits for that.
func (s *NodeService) Redeliver(ctx context.Context, req *nodev1.RedeliverRequest) (*nodev1.RedeliverResponse, error) {
	return inCluster(ctx, s, req, s.cfg.Control.Redeliver)
}

// RaiseFormat brings an idle shard to the active format.
func (s *NodeService) RaiseFormat(ctx context.Context, req *nodev1.RaiseFormatRequest) (*nodev1.RaiseFormatResponse, error) {
	return inCluster(ctx, s, req, s.cfg.Control.RaiseFormat)
}

// ShardSagas returns a page of a shard's sagas.
func (s *NodeService) ShardSagas(ctx context.Context, req *nodev1.ShardSagasRequest) (*nodev1.ListSagasResponse, error) {
	return inCluster(ctx, s, req, s.cfg.Control.ShardSagas)
}

// CountWaiting counts a shard's timers and waiting events.
func (s *NodeService) CountWaiting(ctx context.Context, req *nodev1.CountWaitingRequest) (*nodev1.CountWaitingResponse, error) {
	return inCluster(ctx, s, req, s.cfg.Control.CountWaiting)
}

// SourceBacklog returns the number of records that a source has yet to read.
func (s *NodeService) SourceBacklog(ctx context.Context, req *nodev1.SourceBacklogRequest) (*nodev1.SourceBacklogResponse, error) {
	return inCluster(ctx, s, req, s.cfg.Control.SourceBacklog)
}

// inCluster answers a call that only nodes of this cluster may make.
func inCluster[Req interface{ GetClusterId() string }, Resp any](ctx context.Context, s *NodeService, req Req,
	answer func(context.Context, Req) (*Resp, error),
) (*Resp, error) {
	if err := s.checkCluster(req.GetClusterId()); err != nil {
		return nil, s.status(err)
	}
	resp, err := answer(ctx, req)
	return resp, s.status(err)
}

// check refuses a call that is meant for another cluster, or that names a shard which does not own the
// entity. Executing such a call could activate one entity on two leaders.
func (s *NodeService) check(clusterID string, shard uint32, ref model.Ref) error {
	if err := s.checkCluster(clusterID); err != nil {
		return err
	}
	shards := s.cfg.Map()
	if shards.Len() == 0 {
		return route.NotFormed()
	}
	// The call is also accepted if it names an ancestor or a descendant of the entity's shard, because either
	// the caller or this node may not know of a split yet.
	if !shardmap.Owns(shards.Tree(), shard, ref) {
		return model.Errorf(model.NotExecuted, "the caller puts the entity into shard %d, this node into shard %d of %d", shard, shards.Locate(ref), shards.Len())
	}
	return nil
}

// checkCluster returns NOT_EXECUTED if the caller is a node of another cluster. The error is retryable,
// because the caller may have used an outdated address that now belongs to this cluster.
func (s *NodeService) checkCluster(id string) error {
	own := s.cfg.ClusterID()
	if own == "" {
		return route.NotFormed()
	}
	if id != own {
		return model.Errorf(model.NotExecuted, "the caller's cluster %q is not this node's cluster", rpc.ShortText(id, 64))
	}
	return nil
}

func (s *NodeService) status(err error) error {
	if err == nil {
		return nil
	}
	logUntyped(s.cfg.Logger, err)
	return rpc.ToStatus(err)
}

// Search answers another node's search of one shard, such as a list or a count of entities, from the local
// replica.
func (s *NodeService) Search(ctx context.Context, req *nodev1.SearchRequest) (*nodev1.SearchResponse, error) {
	if s.cfg.Search == nil {
		return s.UnimplementedNodeServiceServer.Search(ctx, req)
	}
	return inCluster(ctx, s, req, s.cfg.Search)
}
