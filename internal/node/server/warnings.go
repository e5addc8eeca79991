package server

import (
	"context"
	"slices"
	"time"

	"writ/internal/services/guarantee"
	nodev1 "writ/proto/writ/node/v1"
)

// addProblems adds the problems that all nodes report to a status.
func (s *Server) addProblems(ctx context.Context, res *nodev1.StatusResponse) {
	service := &guaranteeService{node: s}
	views, silent := service.others(ctx)
	views = slices.Insert(views, 0, s.Guarantee())
	res.Problems = guarantee.MergeProblems(views, silent, time.Now())
}

// staleSeedsWithout returns the nodes whose seeds would lead to no member after a node's removal.
func (s *Server) staleSeedsWithout(ctx context.Context, removed string) []string {
	req := &nodev1.ReportRequest{ClusterId: s.ClusterID(), WithoutNode: removed}
	names, _ := askNodes(ctx, s, func(ctx context.Context, name string) string { // it fails only if there are no nodes
		if name == removed {
			return ""
		}
		if res, _ := ask(ctx, s, name, req, control.Report, s.Peers.Report); !res.GetStaleSeeds() { // a silent node is not known to be affected
			return ""
		}
		return name
	})
	return slices.DeleteFunc(names, func(name string) bool { return name == "" })
}
