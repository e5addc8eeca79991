package server

import (
	"context"
	"maps"
	"slices"
	"sync"

	"writ/internal/base/grpcerr"
	nodev1 "writ/proto/writ/node/v1"
)

// monitorService implements MonitorService, which reports each node's recent activity and the state of its
// connections to other nodes.
type monitorService struct {
	nodev1.UnimplementedMonitorServiceServer
	node *Server
}

// Activity implements MonitorService.
func (s monitorService) Activity(ctx context.Context, req *nodev1.ActivityRequest) (*nodev1.ActivityResponse, error) {
	entries := s.node.MetaState().GetNodes()
	if len(entries) == 0 {
		return nil, grpcerr.ToStatus(s.node.ErrNotFormed())
	}
	ctx, cancel := context.WithTimeout(ctx, peerWait)
	defer cancel()
	names := slices.DeleteFunc(slices.Sorted(maps.Keys(entries)), func(name string) bool { return entries[name].GetState() == nodev1.NodeEntry_REMOVED })
	res := &nodev1.ActivityResponse{Nodes: make([]*nodev1.NodeActivity, len(names))}
	own := &nodev1.OwnActivityRequest{ClusterId: s.node.ClusterID(), LinksOnly: req.GetLinksOnly()}
	var calls sync.WaitGroup
	for i, name := range names {
		calls.Go(func() {
			if name == s.node.ID {
				res.Nodes[i] = s.own(own)
				return
			}
			var err error
			if res.Nodes[i], err = s.node.Peers.OwnActivity(ctx, name, own); err != nil {
				res.Nodes[i] = &nodev1.NodeActivity{Node: name, Error: "does not answer"}
			}
		})
	}
	calls.Wait()
	return res, nil
}

// OwnActivity implements MonitorService.
func (s monitorService) OwnActivity(_ context.Context, req *nodev1.OwnActivityRequest) (*nodev1.NodeActivity, error) {
	if err := (security{node: s.node}).checkCluster(req.GetClusterId()); err != nil {
		return nil, grpcerr.ToStatus(err)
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
