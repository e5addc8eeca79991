package gate

import (
	"container/list"
	"context"
	"maps"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/grpc/peer"

	"writ/base/fair"
	"writ/base/model"
	"writ/base/rpc"
	"writ/base/system"
	"writ/internal/api/auth"
	nodev1 "writ/proto/writ/node/v1"
)

const (
	// anonymousIdle is how long a connection without a valid token may stay idle before it is closed. It
	// differs from the usual intervals of health checks, so that a connection is not closed just as the next
	// check arrives on it.
	anonymousIdle = 7 * time.Second
	// reclaimIdle is the minimum time that a client's connection must have been idle before the node may
	// close it to admit a new connection.
	reclaimIdle = time.Second
	// operatorReserve is the number of connections that operators get beyond the limit.
	operatorReserve = 16
	// spareShare and maxSpare set how many anonymous connections are allowed beyond the connection limit.
	// That number is the process's file descriptor limit divided by spareShare, but at most maxSpare. There
	// is no minimum, because a minimum could exhaust a small descriptor limit.
	spareShare, maxSpare = 16, 1024
	// handshakeBytes is the minimum that a client sends in gRPC's handshake: the HTTP/2 preface and one frame
	// header.
	handshakeBytes = 24 + 9
)

// Connections limits the open connections of one protocol, so that no caller can lock out another. It is safe
// for concurrent use.
//
// A connection is anonymous until a call on it presents a credential. Anonymous connections have a separate
// limit, and when that is reached, each new one closes the oldest. Connections of other nodes are never
// closed or refused. Clients share the main limit fairly by tenant, and when it is reached, an idle
// connection is closed to make space.
type Connections struct {
	max, spare  int
	maxStreams  int64        // the limit on concurrent calls of one connection
	busy        atomic.Int64 // the number of connections with a call in progress
	credentials *auth.Credentials

	mu        sync.Mutex
	anonymous list.List                 // of *Conn, the oldest first
	tenants   map[string]map[*Conn]bool // the clients' connections
	stats     ConnectionStats
	stopping  bool
}

// ConnectionStats counts the open connections by owner, and the dropped ones by cause.
type ConnectionStats struct {
	Anonymous, Clients, Nodes int
	// TimedOut counts the connections that were closed because they never presented a valid token. Displaced
	// counts the anonymous connections that were closed to admit new ones, and Reclaimed counts the idle
	// client connections that were closed for the same reason. Refused counts the calls that were refused
	// because their connection exceeded a limit.
	TimedOut, Displaced, Reclaimed, Refused uint64
}

// NewConnections returns a [Connections] that has no connections yet, and enforces the given limits.
func NewConnections(limits rpc.Limits, credentials *auth.Credentials) *Connections {
	return &Connections{
		max: limits.Connections, maxStreams: int64(limits.ConnectionStreams), spare: min(system.OpenFilesMax()/spareShare, maxSpare),
		credentials: credentials, tenants: map[string]map[*Conn]bool{},
	}
}

// Stats returns the current counts.
func (cs *Connections) Stats() ConnectionStats {
	cs.mu.Lock()
	defer cs.mu.Unlock()
	stats := cs.stats
	stats.Anonymous = cs.anonymous.Len()
	return stats
}

// EachLoad calls visit with the number of connections of each tenant. It holds cs.mu during the calls.
func (cs *Connections) EachLoad(visit func(tenant string, load *nodev1.TenantLoad)) {
	cs.mu.Lock()
	defer cs.mu.Unlock()
	for tenant, conns := range cs.tenants {
		if tenant != webhookSenders {
			visit(tenant, &nodev1.TenantLoad{Connections: uint64(len(conns))})
		}
	}
}

// Listen wraps a listener, so that the connections that it accepts count toward the limits.
func (cs *Connections) Listen(l net.Listener) net.Listener { return listener{l, cs} }

type listener struct {
	net.Listener
	set *Connections
}

// Accept returns the next connection. If there are too many anonymous connections, it closes the oldest of
// them instead of blocking, so that the caller on that connection can try another node.
func (l listener) Accept() (net.Conn, error) {
	for {
		raw, err := l.Listener.Accept()
		if err != nil {
			return nil, err
		}
		c := &Conn{Conn: raw, set: l.set, opened: time.Now()}
		surplus := l.set.add(c)
		if surplus != nil {
			_ = surplus.Close()
		}
		if surplus != c {
			return c, nil
		}
	}
}

// add registers a new connection as anonymous. It returns a connection that the caller must close, or nil.
// After StopAccepting, that is the new connection itself. Otherwise it is the oldest anonymous connection, if
// there are too many of them.
func (cs *Connections) add(c *Conn) (surplus *Conn) {
	cs.mu.Lock()
	defer cs.mu.Unlock()
	if cs.stopping {
		return c
	}
	if cs.anonymous.Len() >= cs.spare+max(0, cs.max-cs.stats.Clients) {
		surplus, _ = cs.anonymous.Front().Value.(*Conn)
		cs.remove(surplus)
		cs.stats.Displaced++
	}
	c.waiting = cs.anonymous.PushBack(c)
	if cs.credentials.Required() {
		c.timeout = time.AfterFunc(anonymousIdle, c.expire)
	}
	return surplus
}

// remove takes a connection out of all counts.
func (cs *Connections) remove(c *Conn) {
	switch {
	case c.waiting != nil:
		cs.anonymous.Remove(c.waiting)
		if c.timeout != nil {
			c.timeout.Stop()
		}
	case c.owner.Node:
		cs.stats.Nodes--
	case c.owner.Tenant != "":
		cs.stats.Clients--
		delete(cs.tenants[c.owner.Tenant], c)
		if len(cs.tenants[c.owner.Tenant]) == 0 {
			delete(cs.tenants, c.owner.Tenant)
		}
	}
	c.waiting, c.owner = nil, Owner{}
}

// makeSpace checks whether the connection limit and the tenant's fair share allow a client one more
// connection. If they do not, it selects an idle connection for the caller to close. If none is idle, it
// returns OVERLOADED, unless the client is an operator and fits within operatorReserve.
func (cs *Connections) makeSpace(who Owner) (surplus *Conn, err error) {
	full := cs.stats.Clients >= cs.max
	if !full && (!cs.credentials.Shared(who.Tenant) || !fair.Exceeds(len(cs.tenants[who.Tenant]), cs.max-cs.stats.Clients, fair.TenantFactor)) {
		return nil, nil //nolint:nilnil // there is space
	}
	surplus = cs.idlest(len(cs.tenants[who.Tenant]))
	if surplus != nil {
		cs.remove(surplus)
		cs.stats.Reclaimed++
		return surplus, nil
	}
	switch {
	case who.Operator && cs.stats.Clients < cs.max+operatorReserve:
		return nil, nil //nolint:nilnil // from the reserve
	case full:
		return nil, model.Overload("gateway.Connections", int64(cs.max), "%d client connections are in use on this node", cs.stats.Clients).Retry(reclaimIdle)
	}
	return nil, errShare("gateway.Connections", int64(cs.max), who.Tenant, "connections")
}

// idlest returns the connection that has been idle for the longest time, or nil if none has been idle for
// reclaimIdle. It considers only the tenants that have at least the given number of connections.
func (cs *Connections) idlest(atLeast int) (idlest *Conn) {
	longest, now := reclaimIdle, time.Now()
	for conns := range maps.Values(cs.tenants) {
		if len(conns) < atLeast {
			continue
		}
		for c := range conns {
			if idle := c.idle(now); idle >= longest {
				idlest, longest = c, idle
			}
		}
	}
	return idlest
}

// StopAccepting closes all connections that have not finished their handshake, and refuses new ones.
// Otherwise gRPC's graceful stop would wait for those handshakes, and meanwhile keep accepting calls on older
// connections.
func (cs *Connections) StopAccepting() {
	var silent []*Conn
	cs.mu.Lock()
	cs.stopping = true
	for e := cs.anonymous.Front(); e != nil; e = e.Next() {
		if c, _ := e.Value.(*Conn); c.bytesRead.Load() < handshakeBytes {
			silent = append(silent, c)
		}
	}
	cs.mu.Unlock()
	for _, c := range silent {
		_ = c.Close()
	}
}

// Owner identifies who uses a connection: a tenant's client or another node. It determines which limit the
// connection counts toward. The zero value means that the connection is anonymous.
type Owner struct {
	Tenant         string
	Node, Operator bool
}

// OwnerOf returns the owner of a connection on which a client has authenticated.
func OwnerOf(c *auth.Credentials, id auth.Identity) Owner {
	return Owner{Tenant: id.OwnTenant(), Operator: c.Required() && id.IsOperator()}
}

// Conn is a connection that counts toward the limits of a [Connections]. A nil Conn represents a call from
// within the process. On a nil Conn, the methods Begin, End, Context, Assign and AssignToWebhooks do nothing.
type Conn struct {
	net.Conn
	set    *Connections
	opened time.Time

	bytesRead  atomic.Int64 // counted only until the handshake is over
	identified atomic.Bool
	calls      atomic.Int64
	lastUsed   atomic.Int64 // when the last call ended, as a duration since opened

	// Guarded by set.mu.
	waiting *list.Element // the entry in the list of anonymous connections, or nil
	timeout *time.Timer
	owner   Owner
}

// LocalAddr returns an address from which [ConnAt] can recover the connection. gRPC and net/http give
// handlers the local address, but not the connection.
func (c *Conn) LocalAddr() net.Addr { return localAddr{c.Conn.LocalAddr(), c} }

type localAddr struct {
	net.Addr
	conn *Conn
}

// ConnAt returns the connection whose [Conn.LocalAddr] returned the given address, or nil for any other
// address.
func ConnAt(local net.Addr) *Conn {
	a, _ := local.(localAddr)
	return a.conn
}

// ConnOf returns the connection of a gRPC call, or nil if the call comes from within the process.
func ConnOf(ctx context.Context) *Conn {
	if p, ok := peer.FromContext(ctx); ok {
		return ConnAt(p.LocalAddr)
	}
	return nil
}

// Begin keeps the connection from counting as idle until End is called.
func (c *Conn) Begin() {
	if c != nil && c.calls.Add(1) == 1 {
		c.set.busy.Add(1)
	}
}

// End ends a call. It must follow each Begin.
func (c *Conn) End() {
	if c != nil {
		c.lastUsed.Store(int64(time.Since(c.opened)))
		if c.calls.Add(-1) == 0 {
			c.set.busy.Add(-1)
		}
	}
}

func (c *Conn) idle(now time.Time) time.Duration {
	if c.calls.Load() > 0 {
		return 0
	}
	return now.Sub(c.opened) - time.Duration(c.lastUsed.Load())
}

// Anonymous reports whether no call on the connection has shown a credential yet.
func (c *Conn) Anonymous() bool { return c != nil && !c.identified.Load() }

// Assign assigns the connection to the first caller who authenticates on it. It returns OVERLOADED if the
// limits leave no space for the connection.
func (c *Conn) Assign(id auth.Identity) error {
	if !c.Anonymous() {
		return nil
	}
	return c.AssignTo(OwnerOf(c.set.credentials, id))
}

// AssignToWebhooks assigns the connection to the pseudo-tenant of webhook senders, who have no token.
func (c *Conn) AssignToWebhooks() {
	if c.Anonymous() {
		_ = c.Identify(Owner{Tenant: webhookSenders}) // on an error the connection stays anonymous
	}
}

// webhookSenders is the pseudo-tenant of webhook senders. No real tenant's name begins with a space.
const webhookSenders = " webhooks"

// AssignTo assigns an anonymous connection to an owner, as [Conn.Identify] does. If that fails, it also
// increments ConnectionStats.Refused.
func (c *Conn) AssignTo(who Owner) error {
	err := c.Identify(who)
	if err != nil {
		c.set.mu.Lock()
		defer c.set.mu.Unlock()
		c.set.stats.Refused++
	}
	return err
}

// Identify records which tenant or node uses a connection that was anonymous so far. It returns OVERLOADED if
// the limits leave no space for the connection.
func (c *Conn) Identify(who Owner) error {
	surplus, err := c.set.assign(c, who)
	if surplus != nil {
		_ = surplus.Close()
	}
	return err
}

func (cs *Connections) assign(c *Conn, who Owner) (surplus *Conn, err error) {
	cs.mu.Lock()
	defer cs.mu.Unlock()
	switch {
	// Do nothing if the connection has meanwhile been closed or got an owner, or if no owner is given.
	case c.waiting == nil, who == Owner{}:
		return nil, nil //nolint:nilnil // nothing to do
	case who.Node:
		cs.stats.Nodes++
	default:
		if surplus, err = cs.makeSpace(who); err != nil {
			return nil, err
		}
		if cs.tenants[who.Tenant] == nil {
			cs.tenants[who.Tenant] = map[*Conn]bool{}
		}
		cs.tenants[who.Tenant][c] = true
		cs.stats.Clients++
	}
	cs.remove(c) // take it off the list of anonymous connections
	c.owner = who
	c.lastUsed.Store(int64(time.Since(c.opened)))
	c.identified.Store(true)
	return surplus, nil
}

// expire closes the connection if it is still anonymous and has been idle for long enough.
func (c *Conn) expire() {
	c.set.mu.Lock()
	left := anonymousIdle - c.idle(time.Now())
	over := c.waiting != nil && left <= 0
	if over {
		c.set.stats.TimedOut++
	} else if c.waiting != nil {
		c.timeout.Reset(left)
	}
	c.set.mu.Unlock()
	if over {
		_ = c.Close()
	}
}

// Read reads from the connection.
func (c *Conn) Read(p []byte) (int, error) {
	n, err := c.Conn.Read(p)
	if c.bytesRead.Load() < handshakeBytes {
		c.bytesRead.Add(int64(n))
	}
	return n, err
}

// Close closes the connection, which then no longer counts toward the limits.
func (c *Conn) Close() error {
	c.set.mu.Lock()
	c.set.remove(c)
	c.set.mu.Unlock()
	return c.Conn.Close()
}
