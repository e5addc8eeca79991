package server

import (
	"context"
	"slices"
	"sync"
	"time"

	"writ/internal/services/guarantee"
	nodev1 "writ/proto/writ/node/v1"
	writv1 "writ/proto/writ/v1"
)

// guaranteeService implements GuaranteeService, which reports the state of the guarantee to clients.
type guaranteeService struct {
	writv1.UnimplementedGuaranteeServiceServer
	node *Server
}

// peerWait is the timeout for another node's view.
const peerWait = 2 * time.Second

// Get implements GuaranteeService. It merges the views of all nodes.
func (s *guaranteeService) Get(ctx context.Context, req *writv1.GetGuaranteeRequest) (*writv1.Guarantee, error) {
	id, err := s.node.Keys.Credentials.Authenticate(ctx)
	if err != nil {
		return nil, err
	}
	own := s.node.Guarantee()
	if req.GetLocal() || s.node.Parts() == nil {
		return visibleTo(id, own), nil
	}
	views, silent := s.others(ctx)
	return visibleTo(id, guarantee.Merge(append([]*writv1.Guarantee{own}, views...), silent, s.down, time.Now())), nil
}

// others asks all other registered nodes, in parallel, for their view of the guarantee. It also returns the
// names of the nodes that do not answer.
func (s *guaranteeService) others(ctx context.Context) (views []*writv1.Guarantee, silent []string) {
	ctx, cancel := context.WithTimeout(ctx, peerWait)
	defer cancel()
	var (
		mu sync.Mutex
		wg sync.WaitGroup
	)
	for name, entry := range s.node.MetaState().GetNodes() {
		if name == s.node.ID || entry.GetState() == nodev1.NodeEntry_REMOVED {
			continue
		}
		wg.Go(func() {
			res, err := s.node.Peers.Guarantee(ctx, name, &nodev1.GuaranteeRequest{ClusterId: s.node.ClusterID()})
			mu.Lock()
			defer mu.Unlock()
			if err != nil || len(res.GetGuarantee().GetPreconditions()) == 0 {
				silent = append(silent, name)
				return
			}
			views = append(views, res.GetGuarantee())
		})
	}
	wg.Wait()
	slices.SortFunc(views, func(a, b *writv1.Guarantee) int { return slices.Compare(a.GetNodes(), b.GetNodes()) })
	slices.Sort(silent)
	return views, silent
}

// down reports whether gossip considers a node dead.
func (s *guaranteeService) down(name string) bool {
	m, ok := s.node.Gossip.Lookup(name)
	return ok && !m.Alive
}
