package route

import (
	"cmp"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"
	"google.golang.org/grpc/connectivity"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/keepalive"

	"writ/base/model"
	"writ/base/rpc"
	"writ/base/socket"
	"writ/internal/api/auth"
	"writ/internal/api/mesh"
	"writ/internal/api/tlsnet"
)

// Addresses looks up the current gRPC address of a node.
type Addresses interface {
	Address(node string) (grpc string, ok bool)
}

// These constants set the timing of pings and dials between nodes. Pings detect a dead peer within
// pingInterval + pingTimeout, and a closed connection is detected at once. gRPC does not let a client ping
// more often than every 10 s. Calls wait for a new connection for connectWait, which covers three round trips
// on any link over which a node can still lead a shard.
const (
	pingInterval   = 10 * time.Second
	pingTimeout    = 3 * time.Second
	connectWait    = 3 * time.Second
	minRedialDelay = 50 * time.Millisecond
	maxRedialDelay = time.Second
	redialFactor   = 1.6
	redialJitter   = 0.2
)

// traffic is a class of calls, each of which has its own connection to a node. With separate connections, a
// batch of large events does not delay commands, and commands that use up a connection's streams do not delay
// control calls.
type traffic int

const (
	commands traffic = iota
	reads
	events
	control
	searches
	backups
	operations // admin operations that this node forwards
	tunnels    // for connections that the peer relays to a third node; this traffic never uses a tunnel itself
)

// PoolConfig says how to connect to other nodes.
type PoolConfig struct {
	// Node is the name of this node.
	Node      string
	Addresses Addresses
	// Peers lists the other live nodes for [Pool.Mesh]. It may be nil.
	Peers func() []mesh.Peer
	// Logger may be nil.
	Logger *slog.Logger
	// Network opens the connections. If it is nil, they do not use TLS.
	Network *tlsnet.Network
	// Secret is sent with every call. It may be nil.
	Secret *auth.NodeSecret
	Limits rpc.Limits
}

// Pool keeps one connection for each kind of traffic to each node that was called. It is
// safe for concurrent use.
type Pool struct {
	node      string
	addresses Addresses
	network   *tlsnet.Network
	mesh      *mesh.Mesh
	open      rpc.DialFunc // by the mesh's current path
	options   []grpc.DialOption
	names     socket.Resolver

	mu     sync.Mutex
	links  map[linkKey]*link
	closed bool
}

type linkKey struct {
	node    string
	traffic traffic
}

// link is a connection to one address of a node. If the node's address changes, calls in progress finish on
// the old link, which is then closed.
type link struct {
	address string
	conn    *grpc.ClientConn
	stream  *forwardStream // used only for commands and reads
	users   int            // guarded by Pool.mu
	retired bool
}

// awaitsRedial reports whether a link for operators' calls has failed. Such calls are not retried, so they must not find
// a node unreachable that has restarted since the last dial.
func (l *link) awaitsRedial(t traffic) bool {
	return (t == operations || t == backups) && l.conn.GetState() == connectivity.TransientFailure
}

func (l *link) close() error {
	defer l.stream.Close()
	return l.conn.Close()
}

// NewPool returns a pool without connections.
func NewPool(cfg PoolConfig) (*Pool, error) {
	if cfg.Addresses == nil {
		return nil, errors.New("pool: addresses must be set")
	}
	if err := cfg.Limits.Validate(); err != nil {
		return nil, err
	}
	options := []grpc.DialOption{
		grpc.WithTransportCredentials(insecure.NewCredentials()), // the dialer provides TLS
		grpc.WithNoProxy(),
		grpc.WithDisableRetry(), // the router decides what is safe to repeat
		grpc.WithDisableServiceConfig(),
		rpc.RecordSent(),
		grpc.WithMaxHeaderListSize(rpc.MaxHeaderBytes),
		grpc.WithStaticStreamWindowSize(rpc.StreamWindow),
		grpc.WithStaticConnWindowSize(rpc.ConnectionWindow),
		grpc.WithDefaultCallOptions(
			grpc.MaxCallRecvMsgSize(cfg.Limits.Message),
			grpc.MaxCallSendMsgSize(cfg.Limits.Message),
		),
		Pings(true),
	}
	if cfg.Secret != nil {
		options = append(options, grpc.WithPerRPCCredentials(cfg.Secret))
	}
	if cfg.Peers == nil {
		cfg.Peers = func() []mesh.Peer { return nil }
	}
	p := &Pool{node: cfg.Node, addresses: cfg.Addresses, network: cfg.Network, options: options, links: make(map[linkKey]*link)}
	p.mesh = mesh.New(cfg.Peers, meshTransport{p}, cmp.Or(cfg.Logger, slog.New(slog.DiscardHandler)))
	p.open = p.mesh.Dial
	return p, nil
}

// Mesh returns the mesh, which decides whether a connection is direct or uses a tunnel. All connections are
// direct until the mesh is running.
func (p *Pool) Mesh() *mesh.Mesh { return p.mesh }

// Close ends all connections. Calls in progress fail with OUTCOME_UNKNOWN.
func (p *Pool) Close() error {
	p.mu.Lock()
	links := p.links
	p.links = nil
	p.closed = true
	p.mu.Unlock()
	var errs []error
	for _, l := range links {
		errs = append(errs, l.close())
	}
	return errors.Join(errs...)
}

// Renew makes later calls use new connections, which present the current
// certificate and secret. Calls in progress finish on the old ones.
func (p *Pool) Renew() { p.retire(func(*link) bool { return true }, false) }

// retire removes the selected connections from the pool, so that later calls open new ones. If "abort" is
// true, the calls in progress on them fail at once, as they do when a connection breaks.
func (p *Pool) retire(which func(*link) bool, abort bool) {
	p.mu.Lock()
	var old []*link
	for key, l := range p.links {
		if which(l) {
			l.retired, l.users, old = true, l.users+1, append(old, l)
			delete(p.links, key)
		}
	}
	p.mu.Unlock()
	for _, l := range old {
		if abort {
			// Close only the gRPC connection. The shared stream that carries commands over it is closed
			// later, when the last call releases the connection.
			_ = l.conn.Close()
		}
		p.release(l)
	}
}

// acquire returns the connection to a node for one class of traffic, and creates it if necessary. Its error
// is always NOT_EXECUTED.
func (p *Pool) acquire(node string, t traffic) (*link, error) {
	address, ok := p.addresses.Address(node)
	if !ok {
		return nil, model.Errorf(model.NotExecuted, "the address of node %s is not known here", rpc.ShortText(node, 64))
	}
	l, old, err := p.use(linkKey{node, t}, address)
	if old != nil {
		_ = old.close() // it has no users
	}
	if err != nil {
		return nil, model.Errorf(model.NotExecuted, "connect to node %s: %s", rpc.ShortText(node, 64), err)
	}
	return l, nil
}

// use returns the link (connection) for the given key, and increments the link's count of users. If the
// existing link leads to a different address or awaits its redial, it is replaced with a new one. The result "old" is
// the replaced link if no call is using it, and the caller must then close it.
func (p *Pool) use(key linkKey, address string) (l, old *link, err error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.closed {
		return nil, nil, errors.New("the node is shutting down")
	}
	l = p.links[key]
	if l != nil && (l.address != address || l.awaitsRedial(key.traffic)) {
		l.retired = true
		if l.users == 0 {
			old = l
		}
		l = nil
	}
	if l == nil {
		open := p.open
		if key.traffic == tunnels {
			open = meshTransport{p}.Dial
		}
		conn, err := p.connect(address, open)
		if err != nil {
			delete(p.links, key)
			return nil, old, fmt.Errorf("address %q: %w", address, err)
		}
		l = &link{address: address, conn: conn, stream: newForwardStream(conn)}
		p.links[key] = l
	}
	l.users++
	return l, old, nil
}

func (p *Pool) connect(address string, open rpc.DialFunc) (*grpc.ClientConn, error) {
	patience := &rpc.Patience{Wait: connectWait}
	redial := backoff.Config{BaseDelay: minRedialDelay, Multiplier: redialFactor, Jitter: redialJitter, MaxDelay: maxRedialDelay}
	dialer := grpc.WithContextDialer(patience.Dialer(open, pingTimeout))
	return grpc.NewClient("passthrough:///"+address, slices.Concat(p.options, patience.Options(redial), []grpc.DialOption{dialer})...)
}

// Pings returns a dial option that enables keepalive pings, so that calls to a dead machine fail instead of
// hanging. If "idle" is true, pings are also sent while no call is in progress.
func Pings(idle bool) grpc.DialOption {
	return grpc.WithKeepaliveParams(keepalive.ClientParameters{Time: pingInterval, Timeout: pingTimeout, PermitWithoutStream: idle})
}

// ForOperator returns the connection for forwarding a call that needs an operator's permission. Backups have their own,
// so that a copy delays no other call. The caller must call release afterwards.
func (p *Pool) ForOperator(node string, permission auth.Permission) (conn *grpc.ClientConn, release func(), err error) {
	class := operations
	if permission == auth.ManageBackups {
		class = backups
	}
	l, err := p.acquire(node, class)
	if err != nil {
		return nil, nil, err
	}
	return l.conn, func() { p.release(l) }, nil
}

func (p *Pool) release(l *link) {
	p.mu.Lock()
	l.users--
	last := l.retired && l.users == 0
	p.mu.Unlock()
	if last {
		_ = l.close() // it has no users
	}
}
