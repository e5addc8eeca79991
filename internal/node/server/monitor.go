package server

import (
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	nodev1 "writ/proto/writ/node/v1"
)

// monitorService implements MonitorService, which reports each node's recent activity and the state of its
// connections to other nodes.
type monitorService struct {
	nodev1.UnimplementedMonitorServiceServer
	*member
}

// askNodes calls a function for all nodes at once, and returns the results in the order of the nodes' names.
func askNodes[T any](ctx context.Context, node *Server, ask func(ctx context.Context, name string) T) ([]T, error) {
	entries := node.MetaState().GetNodes()
	if len(entries) == 0 {
		return nil, node.ErrNotFormed()
	}
	ctx, cancel := context.WithTimeout(ctx, peerWait)
	defer cancel()
	names := slices.DeleteFunc(slices.Sorted(maps.Keys(entries)), func(name string) bool { return entries[name].GetState() == nodev1.NodeEntry_REMOVED })
	results := make([]T, len(names))
	var calls sync.WaitGroup
	for i, name := range names {
		calls.Go(func() { results[i] = ask(ctx, name) })
	}
	calls.Wait()
	return results, nil
}

// Activity implements MonitorService.
func (s monitorService) Activity(ctx context.Context, req *nodev1.ActivityRequest) (*nodev1.ActivityResponse, error) {
	own := &nodev1.OwnActivityRequest{ClusterId: s.node.ClusterID(), LinksOnly: req.GetLinksOnly()}
	nodes, err := askNodes(ctx, s.node, func(ctx context.Context, name string) *nodev1.NodeActivity {
		if name == s.node.ID {
			return s.own(own)
		}
		activity, err := s.node.Peers.OwnActivity(ctx, name, own)
		if err != nil {
			return &nodev1.NodeActivity{Node: name, Error: "does not answer"}
		}
		return activity
	})
	return &nodev1.ActivityResponse{Nodes: nodes}, err
}

// OwnActivity implements MonitorService.
func (s monitorService) OwnActivity(_ context.Context, req *nodev1.OwnActivityRequest) (*nodev1.NodeActivity, error) {
	if err := s.node.checkCluster(req.GetClusterId()); err != nil {
		return nil, err
	}
	return s.own(req), nil
}

func (s monitorService) own(req *nodev1.OwnActivityRequest) *nodev1.NodeActivity {
	a := &nodev1.NodeActivity{Node: s.node.ID, Links: s.node.Mesh.Links()}
	if _, free, total, err := s.node.Disk.Fullest(); err == nil {
		a.DiskFree, a.DiskTotal = free, total
	}
	if !req.GetLinksOnly() {
		a.Samples = s.node.Samples()
	}
	return a
}

// Application implements MonitorService.
func (s monitorService) Application(ctx context.Context, req *nodev1.ApplicationRequest) (*nodev1.ApplicationResponse, error) {
	if req.GetMinutes() < 1 || req.GetMinutes() > 60 {
		return nil, status.Errorf(codes.InvalidArgument, "the period must be from 1 to 60 minutes, not %d", req.GetMinutes())
	}
	nodes, err := askNodes(ctx, s.node, func(ctx context.Context, name string) *nodev1.NodeApplication {
		if name == s.node.ID {
			return s.ownApplication(req)
		}
		report, err := s.node.Peers.OwnApplication(ctx, name, &nodev1.OwnApplicationRequest{ClusterId: s.node.ClusterID(), Request: req})
		if err != nil {
			return &nodev1.NodeApplication{Node: name, Error: "does not answer"}
		}
		return report
	})
	return &nodev1.ApplicationResponse{Nodes: nodes}, err
}

// OwnApplication implements MonitorService.
func (s monitorService) OwnApplication(_ context.Context, req *nodev1.OwnApplicationRequest) (*nodev1.NodeApplication, error) {
	if err := s.node.checkCluster(req.GetClusterId()); err != nil {
		return nil, err
	}
	return s.ownApplication(req.GetRequest()), nil
}

func (s monitorService) ownApplication(req *nodev1.ApplicationRequest) *nodev1.NodeApplication {
	report := s.node.Application.Report(time.Now(), time.Duration(min(req.GetMinutes(), 60))*time.Minute, req.GetKind())
	report.Node = s.node.ID
	return report
}

// OwnAttempts implements MonitorService.
func (s monitorService) OwnAttempts(ctx context.Context, req *nodev1.OwnAttemptsRequest) (*nodev1.OwnAttemptsResponse, error) {
	if err := s.node.checkCluster(req.GetClusterId()); err != nil {
		return nil, err
	}
	return s.HoldForStop(ctx, req.GetStoppingNode())
}
