package gateway

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"slices"
	"sync"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/encoding"
	"google.golang.org/grpc/encoding/proto"
	"google.golang.org/grpc/health"
	"google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/keepalive"

	"writ/base/metastate"
	"writ/base/rpc"
	"writ/internal/api/auth"
	"writ/internal/api/gate"
	"writ/internal/api/mesh"
	"writ/internal/api/route"
	"writ/internal/api/tlsnet"
	nodev1 "writ/proto/writ/node/v1"
	writv1 "writ/proto/writ/v1"
)

const (
	// handshakeTimeout bounds how long a new connection may stay silent.
	handshakeTimeout = 10 * time.Second
	// Clients that have vanished are noticed within clientPing + clientPingTimeout.
	clientPing        = 30 * time.Second
	clientPingTimeout = 10 * time.Second
	// callWorkers is the number of goroutines that are kept for calls, because a new one has to grow its stack.
	// It is no limit: further calls get new goroutines. An open stream occupies one of them.
	callWorkers = 128
)

// ServerConfig holds what a [Server] needs. Entity, Node, Credentials, Limits and Logger must be set.
type ServerConfig struct {
	Entity *EntityService
	Node   *NodeService
	// Mesh, if set, lets other nodes tunnel through this one.
	Mesh *mesh.Mesh
	// Credentials define the permissions of callers.
	Credentials *auth.Credentials
	// Secret authenticates other nodes. If it is nil, every caller counts as a node.
	Secret *auth.NodeSecret
	// AuditLog records admin operations. It may be nil.
	AuditLog AuditLog
	Limits   rpc.Limits
	Logger   *slog.Logger
	// Dispatch holds the interceptors that take an authorized call to the node where it runs.
	Dispatch []grpc.ServerOption
	// Observe may be nil.
	Observe Observer
	// Position returns the cluster's epoch, which each restore increases, and its lineage: the id of the
	// original cluster, before any restore. It may be nil.
	Position func() metastate.Position
	// Resumed reports whether clients are told that position. They then turn away from earlier clusters. Nil means true.
	Resumed func() bool
}

// Server is a node's gRPC port: client API, node service, health and reflection.
type Server struct {
	grpc         *grpc.Server
	health       *health.Server
	connections  *gate.Connections
	closeStreams func() // asks the callers of shared streams to close them

	clients, nodes *gate.Gate
}

// NewServer builds the server and registers the services. Health checks report NOT_SERVING until
// [Server.SetServing] is called.
func NewServer(cfg ServerConfig) (*Server, error) {
	if cfg.Entity == nil || cfg.Node == nil || cfg.Credentials == nil || cfg.Logger == nil {
		return nil, errors.New("server: entity service, node service, credentials and logger must be set")
	}
	if err := cfg.Limits.Validate(); err != nil {
		return nil, err
	}
	stopping := make(chan struct{})
	cfg.Entity.stopping, cfg.Entity.observe = stopping, cfg.Observe
	cfg.Node.gate.ShareRetries(cfg.Entity.gate)
	s := &Server{
		grpc:         grpc.NewServer(slices.Concat(cfg.Observe.options(), options(cfg), epochFence{cfg.Position, cfg.Resumed}.options(), cfg.Dispatch)...),
		health:       health.NewServer(),
		connections:  cfg.Entity.NewConnections(),
		clients:      cfg.Entity.gate,
		nodes:        cfg.Node.gate,
		closeStreams: sync.OnceFunc(func() { close(stopping) }),
	}
	writv1.RegisterEntityServiceServer(s.grpc, cfg.Entity)
	nodev1.RegisterNodeServiceServer(s.grpc, cfg.Node)
	nodev1.RegisterForwardServiceServer(s.grpc, forwardService{node: cfg.Node, secret: cfg.Secret, stopping: stopping})
	if cfg.Mesh != nil {
		nodev1.RegisterMeshServiceServer(s.grpc, route.NewMeshService(cfg.Mesh, stopping))
	}
	grpc_health_v1.RegisterHealthServer(s.grpc, s.health)
	for _, service := range []string{"", writv1.EntityService_ServiceDesc.ServiceName} {
		s.SetServing(service, false)
	}
	registerReflection(s.grpc, cfg.Entity.validator.registry)
	return s, nil
}

func options(cfg ServerConfig) []grpc.ServerOption {
	guard := guard{credentials: cfg.Credentials, secret: cfg.Secret, audit: cfg.AuditLog, refusals: cfg.Entity.refusals, log: cfg.Logger, gate: cfg.Entity.gate}
	return []grpc.ServerOption{
		grpc.ForceServerCodecV2(lenientCodec{encoding.GetCodecV2(proto.Name)}),
		grpc.MaxRecvMsgSize(cfg.Limits.Message),
		grpc.MaxSendMsgSize(cfg.Limits.Message),
		grpc.MaxConcurrentStreams(uint32(cfg.Limits.ConnectionStreams)),
		grpc.MaxHeaderListSize(rpc.MaxHeaderBytes),
		grpc.StaticStreamWindowSize(rpc.StreamWindow),
		grpc.StaticConnWindowSize(rpc.ConnectionWindow),
		grpc.ConnectionTimeout(handshakeTimeout),
		grpc.KeepaliveEnforcementPolicy(keepalive.EnforcementPolicy{MinTime: rpc.MinPingInterval, PermitWithoutStream: true}),
		grpc.KeepaliveParams(keepalive.ServerParameters{Time: clientPing, Timeout: clientPingTimeout}),
		// Make Stop wait for the handlers, which would otherwise use components that are already closed.
		grpc.WaitForHandlers(true),
		grpc.NumStreamWorkers(callWorkers),
		grpc.InTapHandle(guard.tap),
		grpc.ChainUnaryInterceptor(guard.unary),
		grpc.ChainStreamInterceptor(guard.stream),
	}
}

// Connections returns the limiter that tracks the open connections of the gRPC port.
func (s *Server) Connections() *gate.Connections { return s.connections }

// Registrar lets the node register further services. It must be used before Serve.
func (s *Server) Registrar() grpc.ServiceRegistrar { return s.grpc }

// SetServing sets the gRPC health status of a service or another named check.
func (s *Server) SetServing(service string, serving bool) {
	state := grpc_health_v1.HealthCheckResponse_NOT_SERVING
	if serving {
		state = grpc_health_v1.HealthCheckResponse_SERVING
	}
	s.health.SetServingStatus(service, state)
}

// Serve answers calls until Shutdown is called, and then returns nil.
func (s *Server) Serve(l net.Listener) error {
	err := s.grpc.Serve(tlsnet.HTTP1Guard{Listener: s.connections.Listen(l)})
	if errors.Is(err, grpc.ErrServerStopped) {
		return nil
	}
	return err
}

// Shutdown reports NOT_SERVING, refuses new calls and waits for those in progress. If ctx ends first, it
// aborts them, and their callers get UNAVAILABLE, which means an unknown outcome. It returns when all
// handlers have returned.
func (s *Server) Shutdown(ctx context.Context) {
	s.health.Shutdown()
	s.closeStreams()
	s.connections.StopAccepting()
	done := make(chan struct{})
	go func() {
		defer close(done)
		s.grpc.GracefulStop()
	}()
	select {
	case <-done:
	case <-ctx.Done():
		s.grpc.Stop()
		<-done
	}
}
