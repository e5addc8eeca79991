package gateway_test

import (
	"context"
	"fmt"
	"log/slog"
	"maps"
	"net"
	"sync"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/anypb"

	"writ/actors/entity"
	"writ/base/metastate"
	"writ/base/rpc"
	"writ/internal/api/auth"
	"writ/internal/api/gateway"
	"writ/internal/api/route"
	accountv1 "writ/proto/writ/account/v1"
	nodev1 "writ/proto/writ/node/v1"
	writv1 "writ/proto/writ/v1"
	"writ/sharding"
)

const (
	clusterID = "c-1"
	shards    = 8
	ended     = 30 * time.Second // a test that waits longer than this has failed
)

func registry(tb testing.TB) *entity.Registry {
	tb.Helper()
	account := entity.NewKind[*accountv1.Balance]("account")
	entity.Handle(account, func(_ *entity.Context, s *accountv1.Balance, _ *accountv1.Deposit) (*accountv1.Balance, error) {
		return s, nil
	})
	entity.Handle(account, func(_ *entity.Context, s *accountv1.Balance, _ *accountv1.Transfer) (*accountv1.Balance, error) {
		return s, nil
	})
	entity.Handle(account, func(_ *entity.Context, s *accountv1.Balance, _ *accountv1.Posted) (*accountv1.Balance, error) {
		return s, nil
	}, entity.AtLeastOnce())
	entity.Read(account, func(s *accountv1.Balance, _ *accountv1.Total) (*accountv1.Balance, error) { return s, nil })
	r, err := entity.NewRegistry(account)
	if err != nil {
		tb.Fatal(err)
	}
	return r
}

// fakeHost answers as its functions say.
type fakeHost struct {
	forward func(ctx context.Context, req *nodev1.ForwardRequest) (*nodev1.ForwardResponse, error)
	deliver func(ctx context.Context, req *nodev1.DeliverRequest) (*nodev1.DeliverResponse, error)
}

func (h *fakeHost) Execute(ctx context.Context, req *nodev1.ForwardRequest) (*nodev1.ForwardResponse, error) {
	return h.forward(ctx, req)
}

func (h *fakeHost) Deliver(ctx context.Context, req *nodev1.DeliverRequest) (*nodev1.DeliverResponse, error) {
	return h.deliver(ctx, req)
}

func fails(err error) *fakeHost {
	return &fakeHost{
		forward: func(context.Context, *nodev1.ForwardRequest) (*nodev1.ForwardResponse, error) { return nil, err },
		deliver: func(context.Context, *nodev1.DeliverRequest) (*nodev1.DeliverResponse, error) { return nil, err },
	}
}

// echoes answers submits with version and the others with an empty answer.
func echoes(version uint64) *fakeHost {
	return &fakeHost{
		forward: func(_ context.Context, req *nodev1.ForwardRequest) (*nodev1.ForwardResponse, error) {
			switch req.GetCall().(type) {
			case *nodev1.ForwardRequest_Read:
				return &nodev1.ForwardResponse{Answer: &nodev1.ForwardResponse_Read{Read: &writv1.ReadResponse{Version: version}}}, nil
			case *nodev1.ForwardRequest_Submit:
				return submitted(&writv1.SubmitResponse{Version: version}), nil
			}
			return &nodev1.ForwardResponse{Answer: &nodev1.ForwardResponse_Outcome{Outcome: &writv1.OutcomeResponse{
				State: writv1.OutcomeResponse_NEVER_SEEN,
			}}}, nil
		},
		deliver: func(_ context.Context, req *nodev1.DeliverRequest) (*nodev1.DeliverResponse, error) {
			return &nodev1.DeliverResponse{Applied: version}, nil
		},
	}
}

func submitted(r *writv1.SubmitResponse) *nodev1.ForwardResponse {
	return &nodev1.ForwardResponse{Answer: &nodev1.ForwardResponse_Submit{Submit: r}}
}

// fakeTable is one table for all nodes of a test.
type fakeTable struct {
	mu        sync.Mutex
	shards    uint32
	sealed    []uint32
	leader    string
	term      uint64
	addresses map[string]string
	replicas  []string
}

func (f *fakeTable) Map() sharding.Map {
	f.mu.Lock()
	defer f.mu.Unlock()
	m := sharding.Unsplit(f.shards)
	for _, shard := range f.sealed {
		m = m.Split(shard)
	}
	return m
}

func (f *fakeTable) NoteSealed(shard uint32) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.sealed = append(f.sealed, shard)
}

func (f *fakeTable) Placed(shard uint32) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	return shard < f.shards
}

func (f *fakeTable) Leader(uint32) (string, uint64) {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.leader, f.term
}

func (f *fakeTable) Address(node string) (string, bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	a, ok := f.addresses[node]
	return a, ok
}

func (f *fakeTable) Replicas(uint32) []string {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.replicas
}

func (f *fakeTable) lead(node string, term uint64) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.leader, f.term = node, term
}

func (f *fakeTable) move(node, address string) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.addresses[node] = address
}

func (f *fakeTable) hold(replicas ...string) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.replicas = replicas
}

func (f *fakeTable) validator(shards uint32) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.shards = shards
}

// fakeControl answers with what identifies the call.
type fakeControl struct{ gateway.Control }

func (fakeControl) Promise(_ context.Context, req *nodev1.PromiseRequest) (*nodev1.PromiseResponse, error) {
	return &nodev1.PromiseResponse{Node: req.GetFrom()}, nil
}

func (fakeControl) Register(_ context.Context, req *nodev1.RegisterRequest) (*nodev1.RegisterResponse, error) {
	return &nodev1.RegisterResponse{Leader: req.GetNode()}, nil
}

func (fakeControl) ReplicaStatus(_ context.Context, req *nodev1.ReplicaStatusRequest) (*nodev1.ReplicaStatusResponse, error) {
	return &nodev1.ReplicaStatusResponse{Reason: req.GetAudit()}, nil
}

func (fakeControl) Report(context.Context, *nodev1.ReportRequest) (*nodev1.ReportResponse, error) {
	return &nodev1.ReportResponse{}, nil
}

// setup says what a test's nodes are like.
type setup struct {
	hosts       map[string]route.Executor // by node name
	leader      string
	credentials *auth.Credentials
	secret      *auth.NodeSecret
	limits      func(*rpc.Limits)
	wait        time.Duration
	grace       time.Duration // of a superseded node
	position    func() metastate.Position
	admin       bool                                                // register an operators' service
	register    func(grpc.ServiceRegistrar, *gateway.EntityService) // registers further services
}

type cluster struct {
	table   *fakeTable
	routers map[string]*route.Router
	servers map[string]*gateway.Server
	peers   map[string]*route.Peers
	conns   map[string]*grpc.ClientConn
	limits  rpc.Limits
}

// start runs the nodes of a cluster on loopback.
func start(tb testing.TB, s setup) *cluster {
	tb.Helper()
	c := &cluster{
		table:   &fakeTable{shards: shards, leader: s.leader, term: 1, addresses: map[string]string{}},
		routers: map[string]*route.Router{},
		servers: map[string]*gateway.Server{},
		peers:   map[string]*route.Peers{},
		conns:   map[string]*grpc.ClientConn{},
		limits:  rpc.DefaultLimits(),
	}
	if s.limits != nil {
		s.limits(&c.limits)
	}
	for node := range maps.Keys(s.hosts) {
		c.table.replicas = append(c.table.replicas, node)
	}
	for node, host := range s.hosts {
		c.node(tb, node, host, s)
	}
	return c
}

func (c *cluster) node(tb testing.TB, node string, host route.Executor, s setup) {
	tb.Helper()
	id := func() string { return clusterID }
	pool, err := route.NewPool(route.PoolConfig{Addresses: c.table, Secret: s.secret, Limits: c.limits})
	must(tb, err)
	c.peers[node] = route.NewPeers(pool)
	router, err := route.NewRouter(route.RouterConfig{
		Node: node, ClusterID: id, Executor: host, Table: c.table, Peers: c.peers[node], LeaderWait: max(s.wait, time.Millisecond),
		SupersededGrace: max(s.grace, time.Millisecond),
	})
	must(tb, err)
	c.routers[node] = router
	creds := s.credentials
	if creds == nil {
		creds = auth.OpenCredentials()
	}
	log := slog.New(slog.DiscardHandler)
	clients, err := gateway.NewEntityService(gateway.EntityConfig{
		Registry: registry(tb), Forwarder: router, Credentials: creds, Limits: c.limits, Logger: log,
	})
	must(tb, err)
	nodes, err := gateway.NewNodeService(gateway.NodeConfig{
		ClusterID: id, Map: c.table.Map, Executor: host, Control: fakeControl{}, Credentials: creds, Limits: c.limits, Logger: log,
	})
	must(tb, err)
	server, err := gateway.NewServer(gateway.ServerConfig{
		Entity: clients, Node: nodes, Position: s.position, Secret: s.secret, Credentials: creds, Limits: c.limits, Logger: log,
	})
	must(tb, err)
	c.servers[node] = server
	if s.admin {
		nodev1.RegisterAdminServiceServer(server.Registrar(), nodev1.UnimplementedAdminServiceServer{})
	}
	if s.register != nil {
		s.register(server.Registrar(), clients)
	}
	address := serve(tb, server)
	c.table.move(node, address)
	c.conns[node] = dial(tb, address)
	tb.Cleanup(func() { _ = pool.Close() })
}

// serve runs a server until the test ends and returns its address.
func serve(tb testing.TB, server *gateway.Server) string {
	tb.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	must(tb, err)
	served := make(chan error, 1)
	go func() { served <- server.Serve(l) }()
	tb.Cleanup(func() {
		gone, cancel := context.WithCancel(context.Background())
		cancel()
		server.Shutdown(gone)
		if err := <-served; err != nil {
			tb.Errorf("serve: %v", err)
		}
	})
	return l.Addr().String()
}

func dial(tb testing.TB, address string, opts ...grpc.DialOption) *grpc.ClientConn {
	tb.Helper()
	opts = append(opts, grpc.WithTransportCredentials(insecure.NewCredentials()), grpc.WithNoProxy(),
		grpc.WithDefaultCallOptions(grpc.MaxCallSendMsgSize(64<<20)))
	conn, err := grpc.NewClient("passthrough:///"+address, opts...)
	must(tb, err)
	tb.Cleanup(func() { _ = conn.Close() })
	return conn
}

// single runs one node that leads everything.
func single(t *testing.T, host route.Executor) (*cluster, writv1.EntityServiceClient) {
	t.Helper()
	c := start(t, setup{hosts: map[string]route.Executor{"n1": host}, leader: "n1"})
	return c, c.client("n1")
}

func (c *cluster) client(node string) writv1.EntityServiceClient {
	return writv1.NewEntityServiceClient(c.conns[node])
}

// freeAddress is an address on which nobody listens.
func freeAddress(t *testing.T) string {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	must(t, err)
	must(t, l.Close())
	return l.Addr().String()
}

func deposit(key string) *writv1.SubmitRequest {
	return &writv1.SubmitRequest{
		Entity:         &writv1.EntityRef{Kind: "account", Id: "a"},
		IdempotencyKey: key,
		Command:        packed(&accountv1.Deposit{AmountMinor: 5, Currency: "EUR"}),
	}
}

func packed(m proto.Message) *anypb.Any {
	a, err := anypb.New(m)
	if err != nil {
		panic(fmt.Sprintf("pack: %v", err))
	}
	return a
}

// accountShard is the shard of the account that deposit names.
func accountShard() uint32 {
	return sharding.Locate(shards, entity.Ref{Tenant: auth.DefaultTenant, Kind: "account", ID: "a"})
}

func ctx(tb testing.TB) context.Context {
	tb.Helper()
	c, cancel := context.WithTimeout(tb.Context(), ended)
	tb.Cleanup(cancel)
	return c
}

func must(tb testing.TB, err error) {
	tb.Helper()
	if err != nil {
		tb.Fatal(err)
	}
}

// watched is like echoes(1), but first shows each forwarded call to a function.
func watched(see func(context.Context, *nodev1.ForwardRequest)) *fakeHost {
	host := echoes(1)
	answer := host.forward
	host.forward = func(c context.Context, req *nodev1.ForwardRequest) (*nodev1.ForwardResponse, error) {
		see(c, req)
		return answer(c, req)
	}
	return host
}
