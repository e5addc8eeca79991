package gateway

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"writ/internal/api/gate"
	"writ/internal/api/route"
	nodev1 "writ/proto/writ/node/v1"
)

const (
	// loadWait is how long another node may take to report its load.
	loadWait = 3 * time.Second
	// defaultTenantLimit bounds a list of tenants unless the caller sets a limit.
	defaultTenantLimit = 1000
)

// TenantConfig holds what a [TenantService] needs.
type TenantConfig struct {
	Node string
	// Nodes returns the names of all nodes of the cluster.
	Nodes       func() []string
	Peers       *route.Peers
	Catalog     *CatalogService
	Connections []*gate.Connections
	// Stored returns each tenant's storage in the whole cluster.
	Stored func(context.Context) (map[string]*nodev1.TenantStorage, error)
	// CountStored counts the whole cluster's data by kind and message type.
	CountStored func(context.Context, *nodev1.CountStoredRequest) (*nodev1.CountStoredResponse, error)
	// FindCommands returns one page of a search for commands.
	FindCommands func(context.Context, *nodev1.FindCommandsRequest) (*nodev1.FindCommandsResponse, error)
}

// TenantService reports each tenant's storage and load to operators. It is safe for concurrent use.
type TenantService struct {
	nodev1.UnimplementedTenantServiceServer
	cfg TenantConfig
}

// NewTenantService returns a service, which must be registered with a [Server].
func NewTenantService(cfg TenantConfig) *TenantService { return &TenantService{cfg: cfg} }

// Load returns each tenant's load on this node.
func (s *TenantService) Load() map[string]*nodev1.TenantLoad {
	all := map[string]*nodev1.TenantLoad{}
	add := func(tenant string, load *nodev1.TenantLoad) { addLoad(all, tenant, load) }
	for _, gate := range []*gate.Gate{s.cfg.Catalog.api.gate, s.cfg.Catalog.lists, s.cfg.Catalog.streams} {
		gate.EachLoad(add)
	}
	for _, set := range s.cfg.Connections {
		set.EachLoad(add)
	}
	return all
}

func addLoad(all map[string]*nodev1.TenantLoad, tenant string, more *nodev1.TenantLoad) {
	sum := all[tenant]
	if sum == nil {
		all[tenant] = more
		return
	}
	sum.Calls += more.GetCalls()
	sum.Refused += more.GetRefused()
	sum.InFlight += more.GetInFlight()
	sum.Streams += more.GetStreams()
	sum.Connections += more.GetConnections()
}

// NodeLoad implements TenantService.
func (s *TenantService) NodeLoad(context.Context, *nodev1.NodeLoadRequest) (*nodev1.NodeLoadResponse, error) {
	return &nodev1.NodeLoadResponse{Tenants: s.Load()}, nil
}

// CountStored implements TenantService.
func (s *TenantService) CountStored(ctx context.Context, req *nodev1.CountStoredRequest) (*nodev1.CountStoredResponse, error) {
	api := s.cfg.Catalog.api
	res, err := s.cfg.CountStored(ctx, req)
	id, refusal := api.credentials.Bearer(ctx)
	if err = cmp.Or(refusal, err); err != nil {
		return nil, api.status(err)
	}
	id.RedactBadValues(res.GetBadValues(), req.GetKind())
	return res, nil
}

// FindCommands implements TenantService. A caller with the permission to call it can search any tenant and
// kind.
func (s *TenantService) FindCommands(ctx context.Context, req *nodev1.FindCommandsRequest) (*nodev1.FindCommandsResponse, error) {
	api := s.cfg.Catalog.api
	if req.GetTenant() == "" {
		id, err := api.credentials.Authenticate(ctx)
		if err != nil {
			return nil, api.status(err)
		}
		req.Tenant = id.Tenant
	}
	res, err := s.cfg.FindCommands(ctx, req)
	if err != nil {
		return nil, api.status(err)
	}
	return res, nil
}

// ListTenants implements TenantService.
func (s *TenantService) ListTenants(ctx context.Context, req *nodev1.ListTenantsRequest) (*nodev1.ListTenantsResponse, error) {
	var stored map[string]*nodev1.TenantStorage
	if !req.GetLoadOnly() {
		var err error
		if stored, err = s.cfg.Stored(ctx); err != nil {
			return nil, s.cfg.Catalog.api.status(err)
		}
	}
	load, silent := s.clusterLoad(ctx)
	names := slices.AppendSeq(slices.Collect(maps.Keys(load)), maps.Keys(stored))
	slices.SortFunc(names, func(a, b string) int {
		size := func(tenant string) uint64 { return stored[tenant].GetStateBytes() + stored[tenant].GetTableBytes() }
		return cmp.Or(cmp.Compare(size(b), size(a)), cmp.Compare(load[b].GetCalls(), load[a].GetCalls()), cmp.Compare(a, b))
	})
	names = slices.Compact(names)
	shown := min(len(names), int(cmp.Or(req.GetLimit(), defaultTenantLimit)))
	res := &nodev1.ListTenantsResponse{Silent: silent, More: uint64(len(names) - shown)}
	credentials := s.cfg.Catalog.api.credentials
	for _, name := range names[:shown] {
		use := &nodev1.TenantUse{Tenant: name, Stored: stored[name], Load: load[name]}
		if credentials.Required() {
			l := credentials.TenantLimits(name)
			use.Limits = &nodev1.TenantLimits{Rate: uint64(l.Rate), InFlight: uint64(l.InFlight), Streams: uint64(l.Streams)}
		}
		res.Tenants = append(res.Tenants, use)
	}
	return res, nil
}

// clusterLoad adds up the load of all nodes, and names those that did not report.
func (s *TenantService) clusterLoad(ctx context.Context) (all map[string]*nodev1.TenantLoad, silent []string) {
	ctx, cancel := context.WithTimeout(ctx, loadWait)
	defer cancel()
	all = s.Load()
	var mu sync.Mutex
	var wg sync.WaitGroup
	for _, node := range s.cfg.Nodes() {
		if node == s.cfg.Node {
			continue
		}
		wg.Go(func() {
			res, err := s.cfg.Peers.NodeLoad(ctx, node)
			mu.Lock()
			defer mu.Unlock()
			if err != nil {
				silent = append(silent, node)
			}
			for tenant, load := range res.GetTenants() {
				addLoad(all, tenant, load)
			}
		})
	}
	wg.Wait()
	slices.Sort(silent)
	return all, silent
}
