// Package mesh keeps nodes connected when the direct link between two of them is broken.
//
// A node probes the gRPC and Raft ports of its live peers. If a port cannot be reached but a
// third node reaches it, new connections to that port are tunneled through the third node.
// A tunnel carries bytes, so every protocol works over it unchanged, and a failure in the
// middle of a call looks like any other broken connection: the outcome is unknown. The
// third node always dials directly, so a connection never has more than one intermediary.
//
// The mesh only chooses paths. Safety never depends on it.
//
// A probe shows only that connections open. It misses a link that drops only large packets, and a fault behind a proxy
// that accepts connections itself. With TLS, each half of a tunnel has its own session, so the third node sees the
// data.
package mesh

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"maps"
	"net"
	"slices"
	"sync"
	"time"

	"writ/base/socket"
	nodev1 "writ/proto/writ/node/v1"
)

const (
	// Each port is probed once per probeInterval, or less often in a cluster so large that a
	// node would exceed probesPerSecond.
	probeInterval   = time.Second
	probesPerSecond = 20
	// probeTimeout is long enough for one retransmission of a lost SYN.
	probeTimeout = 1500 * time.Millisecond
	// recoveryProbes is how many direct probes in a row must succeed before a working tunnel
	// is given up, so that a lossy link does not flap.
	recoveryProbes = 3
	// candidatesPerCheck is the number of nodes through which one check of a broken link tries to open a
	// tunnel.
	candidatesPerCheck = 2
)

// OutageAfter is how long a peer's port must be unreachable before that counts as a network fault. The delay
// rules out a peer that has merely stopped, because gossip has usually declared such a peer dead by then.
const OutageAfter = 10 * time.Second

// Peer is another node and its addresses.
type Peer struct{ Name, GRPC, Raft string }

// Transport opens the connections of a [Mesh].
type Transport interface {
	// Probe checks that an address accepts connections.
	Probe(ctx context.Context, address string) error
	// ProbeSize checks that the given number of bytes, sent at once, reaches a Raft port.
	ProbeSize(ctx context.Context, address string, bytes int) error
	// Dial connects directly.
	Dial(ctx context.Context, address string) (net.Conn, error)
	// Tunnel connects to an address through the given intermediary node. The first context limits the attempt
	// to connect. The connection is closed when the second context ends.
	Tunnel(ctx, life context.Context, via, address string) (net.Conn, error)
	// Rerouted tells the transport that the path to a gRPC address has changed. Calls in progress may finish
	// on the old path, unless the second argument says that the old path is broken.
	Rerouted(address string, broken bool)
}

// Mesh chooses the path to each port of each peer. It is safe for concurrent use.
type Mesh struct {
	peers     func() []Peer
	transport Transport
	log       *slog.Logger

	mu    sync.Mutex
	links map[endpoint]*link
}

// endpoint is one port of a peer.
type endpoint struct {
	node    string
	port    nodev1.Link_Port
	address string
}

// link is the path, direct or tunneled, to one port of a peer. Its fields are guarded by Mesh.mu.
type link struct {
	endpoint
	state nodev1.Link_State
	since time.Time
	// via is the node through which new connections are tunneled, or "" if they are direct. It stays set
	// while the link is unreachable, because one failed check must not end tunnels that still work.
	via string
	// path is a context that is cancelled when the link switches to another intermediary or to a direct
	// connection. That closes the Raft tunnels on the old path.
	path    context.Context //nolint:containedctx // the life of the Raft tunnels
	endPath context.CancelFunc

	checking  bool
	successes int // the number of consecutive successful direct probes
	turn      int // the offset of the next node to try as an intermediary

	size sizeCheck
}

// New returns a mesh that dials directly until Run finds a broken link. peers lists the other
// nodes that are alive, in a stable order.
func New(peers func() []Peer, transport Transport, log *slog.Logger) *Mesh {
	return &Mesh{peers: peers, transport: transport, log: log, links: map[endpoint]*link{}}
}

// Dial connects to a peer's address by the current path.
func (m *Mesh) Dial(ctx context.Context, address string) (net.Conn, error) {
	via, life := m.route(address)
	if via == "" {
		return m.transport.Dial(ctx, address)
	}
	return m.transport.Tunnel(ctx, life, via, address)
}

// Via returns the node that connections to an address go through, or "" if they are direct.
func (m *Mesh) Via(address string) string {
	via, _ := m.route(address)
	return via
}

func (m *Mesh) route(address string) (via string, life context.Context) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, l := range m.links {
		switch {
		case l.address != address || l.via == "":
		// Close a Raft tunnel as soon as the path changes. That is safe, because Raft resends the messages
		// that are lost.
		case l.port == nodev1.Link_RAFT:
			return l.via, l.path
		default: // see Transport.Rerouted
			return l.via, context.Background()
		}
	}
	return "", nil
}

// ErrNotAPeer is the error for a tunnel whose destination is not a live node of the cluster.
var ErrNotAPeer = errors.New("the address is not the gRPC or Raft address of a live node of this cluster")

// DialOnward connects this node to the destination of a tunnel that another node has opened through it.
func (m *Mesh) DialOnward(ctx context.Context, address string) (net.Conn, error) {
	if address == "" || !slices.ContainsFunc(m.peers(), func(p Peer) bool { return p.GRPC == address || p.Raft == address }) {
		return nil, ErrNotAPeer
	}
	ctx, cancel := context.WithTimeout(ctx, socket.ConnectTimeout)
	defer cancel()
	return m.transport.Dial(ctx, address)
}

// Links describes the links to all live peers, ordered by node and port.
func (m *Mesh) Links() []*nodev1.Link {
	m.mu.Lock()
	defer m.mu.Unlock()
	var all []*nodev1.Link
	for _, l := range m.links {
		all = append(all, l.describe())
	}
	slices.SortFunc(all, func(a, b *nodev1.Link) int {
		return cmp.Or(cmp.Compare(a.GetTo(), b.GetTo()), cmp.Compare(a.GetPort(), b.GetPort()))
	})
	return all
}

// Broken describes the links that are tunneled, or have been unreachable for OutageAfter.
func (m *Mesh) Broken() []*nodev1.Link {
	return slices.DeleteFunc(m.Links(), func(l *nodev1.Link) bool {
		return l.GetState() == nodev1.Link_DIRECT || l.GetState() == nodev1.Link_UNREACHABLE && time.Duration(l.GetAge()) < OutageAfter
	})
}

// Unreachable reports whether the last check found no path to a port of a peer.
func (m *Mesh) Unreachable(node string, port nodev1.Link_Port) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, l := range m.links {
		if l.node == node && l.port == port {
			return l.state == nodev1.Link_UNREACHABLE
		}
	}
	return false
}

func (l *link) describe() *nodev1.Link {
	d := &nodev1.Link{To: l.node, Port: l.port, State: l.state, Age: int64(time.Since(l.since))}
	if l.state == nodev1.Link_TUNNELED {
		d.Via = l.via
	}
	return d
}

// Run checks the links until the context ends.
func (m *Mesh) Run(ctx context.Context) {
	var checks sync.WaitGroup
	defer checks.Wait()
	for {
		due, all := m.refresh()
		for _, l := range due {
			checks.Go(func() { m.check(ctx, l) })
			if m.sizeCheckDue(l) {
				checks.Go(func() { m.checkSize(ctx, l) })
			}
		}
		select {
		case <-time.After(max(probeInterval, time.Duration(all)*time.Second/probesPerSecond)):
		case <-ctx.Done():
			return
		}
	}
}

// refresh adds links for new peers and removes those of dead peers. It returns the links that are not being
// checked at the moment, and marks them as being checked. It also returns the total number of links.
func (m *Mesh) refresh() (due []*link, all int) {
	live := map[endpoint]bool{}
	for _, p := range m.peers() {
		live[endpoint{p.Name, nodev1.Link_GRPC, p.GRPC}], live[endpoint{p.Name, nodev1.Link_RAFT, p.Raft}] = true, true
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	// Keep a tunneled link even if gossip reports its node as dead, because the broken direct link may have
	// caused that report.
	maps.DeleteFunc(m.links, func(e endpoint, l *link) bool {
		gone := !live[e] && l.state != nodev1.Link_TUNNELED
		if gone {
			l.endPath()
		}
		return gone
	})
	for e := range live {
		if m.links[e] == nil && e.address != "" {
			l := &link{endpoint: e, state: nodev1.Link_DIRECT, since: time.Now()}
			l.path, l.endPath = context.WithCancel(context.Background())
			m.links[e] = l
		}
	}
	for _, l := range m.links {
		if !l.checking {
			l.checking, due = true, append(due, l)
		}
	}
	return due, len(m.links)
}

// check finds the best path for one link.
func (m *Mesh) check(ctx context.Context, l *link) {
	direct := m.works(ctx, "", l.address)
	m.mu.Lock()
	current := l.via
	l.successes++
	if !direct {
		l.successes = 0
	}
	stable := l.successes >= recoveryProbes
	m.mu.Unlock()

	state, via := nodev1.Link_DIRECT, ""
	currentWorks := current != "" && m.works(ctx, current, l.address)
	switch {
	case currentWorks && !stable:
		state, via = nodev1.Link_TUNNELED, current
	case !direct:
		other := m.findIntermediary(ctx, l)
		if other == "" {
			state, via = nodev1.Link_UNREACHABLE, current
		} else if !m.works(ctx, "", l.address) { // a second direct probe rules out a lost packet or a peer that has just started
			state, via = nodev1.Link_TUNNELED, other
		}
	}
	if ctx.Err() == nil && m.set(l, state, via) && l.port == nodev1.Link_GRPC {
		m.transport.Rerouted(l.address, !currentWorks)
	}
}

// works reports whether an address accepts connections. It connects through the node named "via", or directly
// if that name is empty.
func (m *Mesh) works(ctx context.Context, via, address string) bool {
	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	if via == "" {
		return m.transport.Probe(ctx, address) == nil
	}
	conn, err := m.transport.Tunnel(ctx, ctx, via, address)
	if err == nil {
		_ = conn.Close() // nothing was written
	}
	return err == nil
}

// findIntermediary returns a peer through which a tunnel to the link's address works, or "" if it finds none.
// Each call tries the next few peers that this node can reach directly.
func (m *Mesh) findIntermediary(ctx context.Context, l *link) string {
	m.mu.Lock()
	var candidates []string
	for _, other := range m.links {
		if other.node != l.node && other.port == nodev1.Link_GRPC && other.state == nodev1.Link_DIRECT {
			candidates = append(candidates, other.node)
		}
	}
	slices.Sort(candidates)
	// Start at a position that depends on the name of the unreachable node, so that a large cluster spreads
	// its tunnels over many intermediaries.
	first, _ := slices.BinarySearch(candidates, l.node)
	first, l.turn = first+l.turn, l.turn+candidatesPerCheck
	m.mu.Unlock()
	for i := range min(len(candidates), candidatesPerCheck) {
		if via := candidates[(first+i)%len(candidates)]; m.works(ctx, via, l.address) {
			return via
		}
	}
	return ""
}

// set stores the result of a link's check, and reports whether the path has changed.
func (m *Mesh) set(l *link, state nodev1.Link_State, via string) (rerouted bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	l.checking = false
	if state != l.state {
		l.state, l.since = state, time.Now()
	}
	if via == l.via {
		return false
	}
	l.endPath()
	l.via = via
	l.path, l.endPath = context.WithCancel(context.Background())
	log := m.log.With(slog.String("peer", l.node), slog.String("port", l.port.String()), slog.String("address", l.address))
	if via == "" {
		log.Info("the direct link to a node works again")
	} else {
		log.Warn("the direct link to a node is broken: its traffic goes through another node", slog.String("via", via))
	}
	return true
}
