package server

import (
	"context"

	"google.golang.org/grpc"

	"writ/actors/apps"
	"writ/actors/apps/remote"
	"writ/actors/sink"
	"writ/base/observe"
	"writ/base/problem"
	"writ/connectors"
	"writ/internal/api/gateway"
	"writ/internal/api/keys"
	"writ/internal/api/route"
	"writ/internal/node/localnode"
	"writ/internal/services/auditlog"
	"writ/internal/services/backup"
	"writ/internal/services/crashloop"
	"writ/internal/services/schemaguard"
	"writ/internal/services/source"
	"writ/internal/services/tenantguard"
	"writ/internal/services/verify"
	nodev1 "writ/proto/writ/node/v1"
	sourcev1 "writ/proto/writ/source/v1"
	writv1 "writ/proto/writ/v1"
	"writ/sharding/cluster"
)

// Server implements the admin, backup, security, guarantee, source and peer services of one node.
type Server struct {
	*localnode.Node
	Deps
	member   *member
	catchUps catchUps
	// Refusals holds the limits of apps and definitions that have refused a change on this node.
	Refusals problem.Refusals
}

// Deps are the components that the services use besides the local node.
type Deps struct {
	Version string
	// Open is true if the node runs without tokens.
	Open bool
	// Guarantee returns this node's view of whether the conditions of the cluster's guarantee hold.
	Guarantee func() *writv1.Guarantee

	Pool        *route.Pool
	Peers       *route.Peers
	Keys        *keys.Set
	KeyWatch    *keys.Watch
	TenantGuard *tenantguard.Guard
	AuditLog    *auditlog.Log
	Journal     *crashloop.Journal
	Auditor     *verify.Auditor
	Sinks       *sink.Set
	Sources     *source.Sources
	Secrets     connectors.Secrets
	Connectors  map[string]connectors.Open
	Apps        *apps.Set
	CountStored schemaguard.Counter
	Jobs        gateway.Jobs
	Workers     *remote.Pool
	// Samples returns periodic measurements of this node, such as its throughput and latency, for the last
	// hour.
	Samples func() []*nodev1.Sample
	// Application holds the last hour of the application's metrics on this node.
	Application *observe.History
	// Failures holds the latest failures of user code on this node.
	Failures *observe.FailureLog
}

// New returns a server that cannot answer calls until Register is called. Construction takes two steps
// because several of the server's dependencies need the server to reach other nodes.
func New(node *localnode.Node) *Server {
	s := &Server{Node: node}
	s.member = &member{node: s}
	return s
}

// member is the node with the parts that it has in a cluster. The services are built on it. Their methods can rely on
// the parts, unless package auth lists them for a node that is not a member yet.
type member struct {
	*localnode.Parts
	node *Server
}

// UseParts gives the services their parts, and loads the deployed apps. Call it before [localnode.Node.SetParts], which lets
// the services' calls in.
func (s *Server) UseParts(p *localnode.Parts) {
	s.member.Parts = p
	s.SyncApps()
}

// Register gives the server its dependencies, and adds its gRPC services to r.
func (s *Server) Register(r grpc.ServiceRegistrar, deps Deps) {
	s.Deps = deps
	nodev1.RegisterAdminServiceServer(r, &admin{member: s.member})
	nodev1.RegisterSecurityServiceServer(r, security{member: s.member})
	nodev1.RegisterBackupServiceServer(r, &backupService{member: s.member, backupServer: backup.NewServer(s.Replicas, s.Tasks)})
	nodev1.RegisterMonitorServiceServer(r, monitorService{member: s.member})
	sourcev1.RegisterSourceServiceServer(r, &sourceService{node: s})
	writv1.RegisterGuaranteeServiceServer(r, &guaranteeService{node: s})
}

// PeerService returns the handler for the calls by which other nodes form and manage the cluster.
func (s *Server) PeerService() gateway.Control { return control{s.member} }

// Reporter returns an adapter through which package cluster asks any node, including this one, about its
// replicas.
func (s *Server) Reporter() cluster.NodeReporter { return reporter{s} }

// CrashMeta gives package crashloop access to the meta group.
func (s *Server) CrashMeta() crashloop.Meta { return crashMeta{s} }

// KeysCluster returns an adapter through which keys.Watch compares the certificates, gossip keys and tokens
// of all nodes.
func (s *Server) KeysCluster() keys.Cluster { return security{member: s.member} }

// VerifyCluster returns an adapter through which the audit (package verify) reaches other shards and
// replicas.
func (s *Server) VerifyCluster() verify.Cluster { return verifyCluster{reporter{s}} }

// WriteAuditLog appends entries to the cluster's audit log.
func (s *Server) WriteAuditLog(ctx context.Context, entries []*nodev1.Order) error {
	return security{member: s.member}.write(ctx, entries)
}
