package server

import (
	"context"
	"crypto/rand"
	"maps"
	"slices"
	"sync"
	"time"

	"writ/actors/apps/schema"
	"writ/base/disk"
	"writ/base/format"
	"writ/base/system"
	"writ/base/zones"
	"writ/internal/node/localnode"
	"writ/persistence/replica"
	nodev1 "writ/proto/writ/node/v1"
	"writ/sharding/cluster"
	"writ/sharding/membership"
)

// admin implements AdminService.
type admin struct {
	nodev1.UnimplementedAdminServiceServer
	*member
}

const (
	// maxProbeSamples and maxProbePause limit a request to measure the disk's latency: its number of samples,
	// and the pause between them.
	maxProbeSamples = 2000
	maxProbePause   = 10 * time.Millisecond
)

// process is a random id of this process. The pid is unsuitable, because it can be the same in every
// container.
var process = rand.Text() //nolint:gochecknoglobals // one for the process

// Status implements AdminService. It takes each shard's voters from the shard's leader, because the local
// replica may be missing or stale.
func (a *admin) Status(ctx context.Context, req *nodev1.StatusRequest) (*nodev1.StatusResponse, error) {
	n := a.node
	readiness := n.Readiness()
	res := &nodev1.StatusResponse{Node: n.ID, ClusterId: n.ClusterID(), Version: n.Version, Ready: readiness.Ready, FormatMax: format.Max, Kinds: n.Registry.Kinds()}
	res.Process, res.ProcessorNanos = process, int64(system.ProcessorTime())
	res.TimeZones = zones.Version()
	if n.ActiveFormat() < format.FullRequests {
		for _, change := range schema.CompiledRequests(n.Registry, slices.Sorted(maps.Keys(n.MetaState().GetSinks()))) {
			res.ChangedRequests = append(res.ChangedRequests, change.String())
		}
	}
	if req.GetSchemas() {
		res.Schemas = schema.DescribeAll(n.Registry)
	}
	offsets := n.Clocks.Status().Peers
	for _, m := range n.Gossip.Members() {
		member := memberStatus(m)
		if offset, ok := offsets[m.Name]; ok {
			member.ClockOffsetNanos = new(int64(offset))
		}
		res.Members = append(res.Members, member)
	}
	if req.GetStopNode() != "" {
		var err error
		if res.StopCheck, err = a.checkStop(ctx, req.GetStopNode(), ""); err != nil {
			return nil, err
		}
	}
	if n.Parts() == nil {
		return res, nil
	}
	res.Meta, res.MetaLeader, res.Security = withoutBulk(a.Meta.State()), a.Meta.Leader(), n.KeyWatch.Remarks()
	voters, learners := a.Meta.Members()
	res.MetaVoters, res.MetaLearners = localnode.ServerNodes(voters), localnode.ServerNodes(learners)
	for _, placed := range res.GetMeta().GetShards() {
		res.Shards = append(res.Shards, a.shardStatus(placed.GetShard()))
	}
	for _, place := range n.Placements(res.GetMeta()) {
		if !slices.Contains(res.GetMeta().GetShards(), place) {
			res.Children = append(res.Children, a.shardStatus(place.GetShard()))
		}
	}
	var links sync.WaitGroup
	defer links.Wait()
	if req.GetLinks() {
		links.Go(func() { n.addProblems(ctx, res) })
	}
	if req.GetWithoutNode() != "" {
		links.Go(func() { res.StaleSeeds = n.staleSeedsWithout(ctx, req.GetWithoutNode()) })
	}
	if len(res.GetMeta().GetSplits()) > 0 {
		links.Go(func() { res.Splits = cluster.DescribeSplits(ctx, res.GetMeta(), reporter{n}) })
	}
	askLeaders(ctx, reporter{n}, n.ID, slices.Concat(res.GetShards(), res.GetChildren()))
	return res, nil
}

// ReserveStop implements AdminService.
func (a *admin) ReserveStop(ctx context.Context, req *nodev1.ReserveStopRequest) (*nodev1.ReserveStopResponse, error) {
	check, err := cluster.ReserveStop(ctx, a.Meta, req, a.node.Clocks.ClusterTime, func() (*nodev1.StopCheck, error) {
		return a.checkStop(ctx, req.GetNode(), req.GetHolder())
	})
	return &nodev1.ReserveStopResponse{Check: check}, err
}

// checkStop reports whether a node can stop now. The holder is "" unless the caller wants a reservation.
func (a *admin) checkStop(ctx context.Context, node, holder string) (*nodev1.StopCheck, error) {
	s := a.node
	if err := s.checkShardsKnown(); err != nil {
		return nil, err
	}
	if ok, reason := a.Meta.Ready(); !ok {
		return &nodev1.StopCheck{Node: node, Reasons: []string{"node " + s.ID + " is not in step with the meta group: " + reason}}, nil
	}
	if reason := cluster.StopReserved(a.Meta.State(), node, holder, s.Clocks.ClusterTime()); reason != "" {
		return &nodev1.StopCheck{Node: node, Reasons: []string{reason}}, nil
	}
	voters, learners := a.Meta.Members()
	return cluster.CheckStop(ctx, node, cluster.StopView{
		State: a.Meta.State, MetaVoters: localnode.ServerNodes(voters), MetaLearners: localnode.ServerNodes(learners), Reporter: reporter{s},
	})
}

// reportWait is the timeout for one node's report.
const reportWait = time.Second

// askLeaders fetches the voters of each shard from its leader, because the local replica may be stale. It
// keeps the local view if the supposed leader does not answer or no longer leads.
func askLeaders(ctx context.Context, nodes cluster.Reporter, self string, shards []*nodev1.ShardStatus) {
	elsewhere := map[string][]*nodev1.ShardStatus{}
	for _, s := range shards {
		switch s.GetLeader() {
		case "":
		case self:
			s.ByLeader = len(s.GetVoters()) > 0
		default:
			elsewhere[s.GetLeader()] = append(elsewhere[s.GetLeader()], s)
		}
	}
	var wg sync.WaitGroup
	for leader, lines := range elsewhere {
		wg.Go(func() {
			ctx, cancel := context.WithTimeout(ctx, reportWait)
			defer cancel()
			report, err := nodes.Shards(ctx, leader)
			if err != nil {
				return
			}
			for _, line := range lines {
				for _, there := range report {
					if there.GetShard() == line.GetShard() && there.GetLeader() == leader && len(there.GetVoters()) > 0 {
						complete(line, there)
					}
				}
			}
		})
	}
	wg.Wait()
}

// complete copies the voters and learners that a shard's leader has reported into this node's status of that
// shard. If this node has no replica of the shard, it also copies the leader's log indexes and epoch.
func complete(line, leader *nodev1.ShardStatus) {
	line.Voters, line.Learners, line.ByLeader = leader.GetVoters(), leader.GetLearners(), true
	line.ReconciledVersion = leader.ReconciledVersion
	if !line.GetLocal() {
		line.AppliedIndex, line.CommitIndex, line.Epoch = leader.GetAppliedIndex(), leader.GetCommitIndex(), leader.GetEpoch()
	}
}

func memberStatus(m membership.Member) *nodev1.MemberStatus {
	return &nodev1.MemberStatus{Name: m.Name, Incarnation: m.Incarnation, Grpc: m.GRPC, Http: m.HTTP, Raft: m.Raft, Gossip: m.Gossip, Zone: m.Zone, Alive: m.Alive, Build: m.Build}
}

// shardStatus returns the local replica's status, with the most recent leader that this node knows.
func (a *admin) shardStatus(shard uint32) *nodev1.ShardStatus {
	out := &nodev1.ShardStatus{Shard: shard}
	if reason := a.Replicas.Unopened(shard); reason != "" {
		out.State, out.Reason = string(replica.Failed), reason
	} else if r := a.Host.Replica(shard); r != nil {
		reconciled := a.Agent.ReconciledVersion() // before the status, so that it shows the transfers' results
		out = localnode.ReplicaStatus(r)
		out.FileBytes, out.ReconciledVersion = r.FileBytes(), &reconciled
	} else if reason := a.node.MissingChild(shard); reason != "" {
		out.State, out.Reason = "missing", reason
	}
	if leader, term := a.node.Table.Leader(shard); term >= out.GetTerm() {
		out.Leader, out.Term = leader, term
	}
	return out
}

// DiskProbe implements AdminService.
func (a *admin) DiskProbe(ctx context.Context, req *nodev1.DiskProbeRequest) (*nodev1.DiskProbeResponse, error) {
	pause := min(max(time.Duration(req.GetPause()), 0), maxProbePause)
	p50, p99, err := disk.Probe(ctx, a.node.Dir, int(min(max(req.GetSamples(), 1), maxProbeSamples)), pause)
	if err != nil {
		return nil, err
	}
	return &nodev1.DiskProbeResponse{FdatasyncP50: int64(p50), FdatasyncP99: int64(p99)}, nil
}

// SetNodeState implements AdminService. It runs on the meta group's leader, which changes the node registry.
func (a *admin) SetNodeState(ctx context.Context, req *nodev1.SetNodeStateRequest) (*nodev1.SetNodeStateResponse, error) {
	err := a.Controller.SetNodeState(ctx, req)
	return &nodev1.SetNodeStateResponse{Version: a.Meta.State().GetVersion()}, err
}

// MoveShard implements AdminService.
func (a *admin) MoveShard(ctx context.Context, req *nodev1.MoveShardRequest) (*nodev1.MoveShardResponse, error) {
	err := a.Controller.MoveShard(ctx, req)
	return &nodev1.MoveShardResponse{Version: a.Meta.State().GetVersion()}, err
}

// Upgrade implements AdminService.
func (a *admin) Upgrade(ctx context.Context, _ *nodev1.UpgradeRequest) (*nodev1.UpgradeResponse, error) {
	from, to, err := a.Controller.Upgrade(ctx)
	return &nodev1.UpgradeResponse{From: from, To: to}, err
}
