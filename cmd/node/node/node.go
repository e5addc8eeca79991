package node

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"path/filepath"
	"sync"
	"sync/atomic"
	"time"

	"writ/actors/apps"
	"writ/actors/apps/definitions"
	"writ/actors/apps/journal"
	"writ/actors/apps/remote"
	"writ/actors/sink"
	"writ/base/disk"
	"writ/base/format"
	"writ/base/heap"
	"writ/base/observe"
	"writ/base/socket"
	"writ/base/system"
	"writ/base/task"
	"writ/connectors"
	"writ/internal/api/gateway"
	"writ/internal/api/keys"
	"writ/internal/api/route"
	"writ/internal/api/tlsnet"
	"writ/internal/node/background"
	"writ/internal/node/localnode"
	adminserver "writ/internal/node/server"
	"writ/internal/node/telemetry"
	"writ/internal/services/auditlog"
	"writ/internal/services/crashloop"
	"writ/internal/services/jobs"
	"writ/internal/services/query"
	"writ/internal/services/source"
	"writ/internal/services/tenantguard"
	"writ/internal/services/verify"
	writv1 "writ/proto/writ/v1"
	"writ/sharding/cluster"
	"writ/sharding/membership"
)

// Node is one running node. Its methods may be called from any goroutine.
type Node struct {
	cfg     Config
	log     *slog.Logger
	local   *localnode.Node
	admin   *adminserver.Server
	watcher *background.Watcher
	metrics *telemetry.Metrics
	tracing *telemetry.Tracing // nil if tracing is off

	listeners listeners
	pool      *route.Pool
	peers     *route.Peers
	failures  *observe.FailureLog
	router    *route.Router
	server    *gateway.Server
	entities  *gateway.EntityService
	journals  *journal.Keeper
	catalog   *query.Service
	jobs      *jobs.Service
	lists     *gateway.CatalogService
	tenants   *gateway.TenantService
	web       web
	workers   *remote.Pool

	keys        *keys.Set
	keyWatch    *keys.Watch
	tenantGuard *tenantguard.Guard
	auditLog    *auditlog.Log
	auditor     *verify.Auditor
	crashLog    *crashloop.Journal
	sinks       *sink.Set
	sources     *source.Sources
	secrets     connectors.Secrets
	apps        *apps.Set
	// metaChanged wakes resumeLanes.
	metaChanged chan struct{}

	healthDue *time.Timer   // wakes syncHealth
	routesDue chan struct{} // wakes spreadRoutes
	failed    chan error
	cancel    context.CancelFunc
	wg        sync.WaitGroup
	stopOnce  sync.Once
	stopped   chan struct{} // closed when stopErr is valid
	stopErr   error
	step      atomic.Value // a string that names the current step of Stop
}

// listeners holds the node's TCP listeners. They are bound early, so that a port in use fails the start at
// once.
type listeners struct{ grpc, http, raft net.Listener }

// Start binds the ports, opens the data directory and starts the node. It returns before the cluster is
// formed; see [Node.AwaitReady]. The context can only interrupt the lookup of the node's own name: call [Node.Stop] to
// stop the node.
func Start(starting context.Context, cfg Config) (*Node, error) {
	if err := system.Check(); err != nil {
		return nil, err
	}
	cfg = cfg.withDefaults()
	if err := cfg.Validate(); err != nil {
		return nil, err
	}
	cfg.Limits.fitOpenFiles(cfg.Logger)
	cfg.Limits.fitMemory(cfg.Caps.Memory, cfg.Logger)
	registry, err := cfg.newRegistry(cfg.Kinds...)
	if err != nil {
		return nil, fmt.Errorf("kinds: %w", err)
	}
	n := &Node{cfg: cfg, log: cfg.Logger, metrics: telemetry.NewMetrics(), secrets: definitions.Secrets(cfg.Secrets), failed: make(chan error, 1)}
	n.failures = observe.NewFailureLog(cfg.ID, func() time.Time { return n.local.Clocks.ClusterTime() })
	n.workers = n.newWorkers()
	n.local = &localnode.Node{
		ID: cfg.ID, Dir: cfg.Dir, Registry: registry, Log: cfg.Logger, Window: cfg.Window,
		InitialNodes: len(cfg.InitialNodes), MaxUnflushed: cfg.Limits.Store.Unflushed,
		Memory: heap.NewBudget(cfg.Caps.Memory, cfg.Logger), Clocks: cfg.watchClock(), Tasks: task.NewRunner(cfg.Logger),
	}
	n.local.Slowness.KeepLeaderships = cfg.KeepLeadingWhenSlow
	n.local.MemoryCap = &system.Cap{Name: "memory-max-mb", Max: cfg.Caps.Memory, Measure: n.local.MeasureMemory}
	n.local.DiskCap = &system.Cap{Name: "disk-max-mb", Max: cfg.Caps.Disk, Measure: n.local.StoredBytes}
	n.admin, n.metaChanged = adminserver.New(n.local), make(chan struct{}, 1)
	n.healthDue, n.routesDue = time.NewTimer(0), make(chan struct{}, 1)
	if err := n.open(starting); err != nil {
		return nil, errors.Join(err, n.close(context.Background()))
	}
	ctx, cancel := context.WithCancel(context.Background())
	n.cancel = cancel
	n.wg.Go(func() { n.check(n.server.Serve(n.keys.Network.Listen(n.listeners.grpc, tlsnet.GRPC))) })
	for _, port := range n.web.ports {
		bounded := n.web.api.Connections().Listen(port.listener)
		n.metrics.MeasureHTTP(port.server)
		n.keys.Network.Guard(port.server, "/healthz", "/startupz", "/readyz")
		n.wg.Go(func() { n.check(serveHTTP(port.server, n.keys.Network.Listen(bounded, tlsnet.HTTP))) })
	}
	n.wg.Go(func() { n.watchGossip(ctx) })
	n.wg.Go(func() { n.local.Mesh.Run(ctx) })
	n.wg.Go(func() { n.metrics.History().Run(ctx, n.gauges) })
	n.wg.Go(func() { n.check(n.form(ctx)) })
	n.wg.Go(func() { n.syncHealth(ctx) })
	n.wg.Go(func() { n.watcher.Run(ctx) })
	n.wg.Go(func() { n.sinks.WatchWorkers(ctx) })
	n.wg.Go(func() { n.local.WatchDepartures(ctx, n.peers.OwnAttempts) })
	n.wg.Go(func() { n.sources.Run(ctx) })
	n.wg.Go(func() { n.jobs.Run(ctx) })
	n.wg.Go(func() { n.catalog.Run(ctx) })
	n.wg.Go(func() { n.compareIndexes(ctx) })
	n.wg.Go(func() { n.catalog.RunJournals(ctx) })
	n.wg.Go(func() { n.auditor.Run(ctx, cfg.AuditInterval) })
	n.wg.Go(func() { n.keyWatch.Run(ctx) })
	n.wg.Go(func() { n.tenantGuard.Run(ctx) })
	n.wg.Go(func() { n.check(n.tenantGuard.CheckTable(ctx)) })
	n.wg.Go(func() { n.local.Clocks.Keep(ctx, n.clockFile()) })
	n.wg.Go(func() { n.auditLog.Run(ctx) })
	n.wg.Go(func() { n.local.Disk.Run(ctx) })
	n.wg.Go(func() { n.local.MemoryCap.Run(ctx, n.log) })
	n.wg.Go(func() { n.local.DiskCap.Run(ctx, n.log) })
	n.wg.Go(func() { n.check(n.watchDir(ctx)) })
	return n, nil
}

// open opens the components that can run before the node has joined a cluster, such as the data directory,
// the listeners, gossip and the gateway.
func (n *Node) open(ctx context.Context) (err error) {
	if err := n.openKeys(); err != nil {
		return err
	}
	if err := n.openSchemaGuard(); err != nil {
		return err
	}
	if n.cfg.Tokens == "" {
		if err := cluster.CheckOpen(n.cfg.Dir); err != nil {
			return err
		}
	}
	if n.local.Identity, err = cluster.OpenIdentity(n.cfg.Dir, n.cfg.ID); err != nil {
		return err
	}
	if err := n.local.Identity.UseClusterName(n.cfg.Cluster); err != nil {
		return err
	}
	if n.cfg.Tokens != "" && !n.cfg.ForgetTokens {
		if err := n.local.Identity.NoteTokens(); err != nil {
			return err
		}
	}
	n.pruneQuarantine()
	if err := n.local.Clocks.Load(n.clockFile()); err != nil {
		n.log.Error("cannot read the clock's earlier jumps: timers that were set before them can fire early", slog.Any("error", err))
	}
	if n.crashLog, err = crashloop.Open(n.cfg.Dir, n.cfg.ID, n.local.Clocks.ClusterTime(), n.admin.CrashMeta(), n.log); err != nil {
		return err
	}
	n.tracing = telemetry.OpenTracing(telemetry.TracingConfig{
		Node: n.cfg.ID, Version: Version, Endpoint: n.cfg.TraceEndpoint, Ratio: n.cfg.TraceRatio, Logger: n.log,
	})
	n.local.Disk = disk.NewGuard(n.cfg.Dir, n.cfg.FreeMin, n.log, n.local.ShedLeaderships)
	cannotFound := n.checkNewCluster()
	if cannotFound != nil && len(n.cfg.InitialNodes) == 1 && len(n.cfg.Join) == 0 {
		return cannotFound // the node cannot form a new cluster with its settings, and has no other node to join
	}
	if err := n.bind(); err != nil {
		return err
	}
	if err := n.openGossip(ctx); err != nil {
		return err
	}
	n.local.Table = localnode.NewTable(n.local)
	if err := n.openGateway(); err != nil {
		return err
	}
	n.local.Formation, err = cluster.NewFormation(cluster.FormationConfig{
		Identity: n.local.Identity, Zone: n.cfg.Zone, FormatMax: format.Max, InitialNodes: n.cfg.InitialNodes,
		Directory: n.local.Directory(), Peers: n.peers, Configured: n.local.Configured, Init: n.cfg.Init, CannotFound: cannotFound, Logger: n.log,
	})
	return err
}

func (n *Node) clockFile() string { return filepath.Join(n.cfg.Dir, "clock-jumps") }

func (n *Node) bind() (err error) {
	for _, l := range []struct {
		name, addr string
		to         *net.Listener
	}{{"grpc", n.cfg.GRPC, &n.listeners.grpc}, {"http", n.cfg.HTTP, &n.listeners.http}, {"raft", n.cfg.Raft, &n.listeners.raft}} {
		if *l.to, err = socket.Listen(l.addr); err != nil {
			return fmt.Errorf("%s address %s: %w; is another node running here?", l.name, l.addr, err)
		}
	}
	return nil
}

func (n *Node) openGossip(ctx context.Context) (err error) {
	advertise := ""
	if n.cfg.Advertise != "" {
		_, port, err := net.SplitHostPort(n.cfg.Gossip)
		if err != nil {
			return err
		}
		advertise = net.JoinHostPort(n.cfg.Advertise, port)
	}
	// Announce the cluster id in gossip only if this node is already a member, and not if it has merely
	// promised to form that cluster. Once a node announces an id, its gossip ignores nodes with a different
	// one. But an existing cluster may be the reason why the new one cannot form, and this node must see that
	// cluster in order to report it.
	clusterID := ""
	if n.local.Identity.Member() {
		clusterID = n.local.Identity.ClusterID()
	}
	n.local.Gossip, err = membership.Start(ctx, membership.Config{
		Self: membership.Member{
			Name: n.cfg.ID, Incarnation: n.local.Identity.Incarnation(), ClusterID: clusterID, Zone: n.cfg.Zone,
			GRPC: n.advertised(n.listeners.grpc), HTTP: n.advertised(n.listeners.http), Raft: n.advertised(n.listeners.raft),
			API: n.advertisedAPI(), Build: cmp.Or(n.cfg.build, system.Build()),
		},
		Cluster: n.cfg.Cluster, Keys: n.keys.Ring(), Bind: n.cfg.Gossip, Advertise: advertise, Join: n.cfg.Join,
		Clocks: n.local.Clocks, Logger: n.log,
		Told: func(from string, payload []byte) { n.local.Slowness.Hear(time.Now(), from, payload) },
	})
	return err
}

// advertised returns the address at which other nodes reach a listener. An empty host means the host that the
// node uses for gossip.
func (n *Node) advertised(l net.Listener) string {
	host, port, err := net.SplitHostPort(l.Addr().String())
	if err != nil {
		return l.Addr().String()
	}
	if n.cfg.Advertise != "" {
		host = n.cfg.Advertise
	}
	if ip := net.ParseIP(host); ip != nil && ip.IsUnspecified() {
		host = ""
	}
	return net.JoinHostPort(host, port)
}

func (n *Node) openGateway() (err error) {
	limits := n.cfg.Limits.Gateway
	if n.pool, err = route.NewPool(route.PoolConfig{
		Node: n.cfg.ID, Addresses: n.local.Table, Peers: n.local.LivePeers,
		Network: n.keys.Network, Secret: n.keys.Secret, Limits: limits, Logger: n.log,
	}); err != nil {
		return err
	}
	n.peers, n.local.Mesh = route.NewPeers(n.pool), n.pool.Mesh()
	local := n.local.Executor()
	if n.router, err = route.NewRouter(route.RouterConfig{
		Node: n.cfg.ID, ClusterID: n.local.ClusterID, Executor: local, Table: n.local.Table, Peers: n.peers,
	}); err != nil {
		return err
	}
	n.openTenantGuard()
	n.entities, err = gateway.NewEntityService(gateway.EntityConfig{
		Registry: n.local.Registry, Forwarder: n.router, Credentials: n.keys.Credentials, Limits: limits, Names: n.cfg.Limits.names(), Tracer: n.tracing.Tracer(),
		Audit: n.auditLog, CheckKind: n.local.Schemas.Check, CheckTenant: n.tenantGuard.Check, Logger: n.log,
	})
	if err != nil {
		return err
	}
	n.openCatalog()
	nodes, err := gateway.NewNodeService(gateway.NodeConfig{
		ClusterID: n.local.ClusterID, Map: n.local.Table.Map, Executor: local, Control: n.admin.PeerService(), Search: n.catalog.Search,
		Credentials: n.keys.Credentials, Limits: limits, Logger: n.log,
	})
	if err != nil {
		return err
	}
	if n.server, err = gateway.NewServer(gateway.ServerConfig{
		Position: n.local.Position, Resumed: n.local.Resumed, Dispatch: n.admin.Interceptors(),
		Entity: n.entities, Node: nodes, Mesh: n.local.Mesh, Observe: n.metrics.ObserveGRPC, Credentials: n.keys.Credentials, Secret: n.keys.Secret, AuditLog: n.auditLog, Limits: limits, Logger: n.log,
	}); err != nil {
		return err
	}
	writv1.RegisterCatalogServiceServer(n.server.Registrar(), n.lists)
	n.openApps()
	n.openSinks()
	n.openSources()
	n.openJobs()
	n.openAdmin()
	return n.openWeb(healthHandler(n.Readiness, func() bool { return n.local.Parts() != nil }, n.local.NeedsRestart))
}

// check sends a component's fatal error to the channel that [Node.Failed] returns. It ignores nil and
// context.Canceled.
func (n *Node) check(err error) {
	if err == nil || errors.Is(err, context.Canceled) {
		return
	}
	select {
	case n.failed <- err:
	default: // keep only the first error
	}
}

// Failed returns a channel that yields an error if the node cannot continue. The caller must then stop the
// node.
func (n *Node) Failed() <-chan error { return n.failed }

// Addresses holds the addresses on which a node listens.
type Addresses struct{ GRPC, HTTP, Gossip, Raft string }

// Addresses returns the addresses on which the node listens, with port 0 replaced by the actual port.
func (n *Node) Addresses() Addresses {
	return Addresses{
		GRPC: n.listeners.grpc.Addr().String(), HTTP: n.listeners.http.Addr().String(),
		Gossip: n.local.Gossip.Self().Gossip, Raft: n.listeners.raft.Addr().String(),
	}
}
