package virtual

import (
	"context"
	"fmt"
	"io"
	"maps"
	"net"
	"net/netip"
	"os"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/hashicorp/memberlist"

	"writ/base/socket"
)

// Network is a TCP and UDP network in memory. Data on a cut link waits until the link is healed, as it does
// with TCP retransmission. Datagrams on a cut link are lost.
type Network struct {
	// Caller returns the name of the host on which the calling goroutine runs. By default it is "".
	Caller func() string
	// Latency is called for each write and handshake, and returns its time in transit. By default it is 1 ms.
	Latency func(Link) time.Duration
	// Written is called with the data of each write and datagram. It must not block.
	Written func(host string, data []byte)

	mu        sync.Mutex
	lastPort  int
	hosts     map[string]string // by address: the host that has listened there last
	listeners map[string]*listener
	gossips   map[string]*gossipPort
	conns     []*conn       // the ends that are open
	cuts      map[Link]int  // the number of faults that cut each link
	healed    chan struct{} // closed and replaced when a link is healed
}

// Link is one direction between two hosts.
type Link struct{ From, To string }

func (l Link) reverse() Link { return Link{l.To, l.From} }

var _ socket.Network = (*Network)(nil)

// NewNetwork returns a network without faults, for [socket.Replace].
func NewNetwork() *Network {
	return &Network{
		Caller: func() string { return "" }, Latency: func(Link) time.Duration { return time.Millisecond }, Written: func(string, []byte) {},
		lastPort: 30000, hosts: map[string]string{}, listeners: map[string]*listener{}, gossips: map[string]*gossipPort{},
		cuts: map[Link]int{}, healed: make(chan struct{}),
	}
}

// Cut blocks links until heal is called.
func (n *Network) Cut(links ...Link) (heal func()) {
	n.mu.Lock()
	defer n.mu.Unlock()
	for _, l := range links {
		n.cuts[l]++
	}
	return func() {
		n.mu.Lock()
		defer n.mu.Unlock()
		for _, l := range links {
			n.cuts[l]--
		}
		close(n.healed)
		n.healed = make(chan struct{})
		for _, c := range n.conns {
			c.wakeReader()
		}
	}
}

// CloseHost closes a host's listeners and connections, as the end of its process would.
func (n *Network) CloseHost(host string) {
	n.mu.Lock()
	listeners := slices.Collect(maps.Values(n.listeners))
	n.mu.Unlock()
	for _, l := range listeners {
		if l.host == host {
			_ = l.Close()
		}
	}
	n.closeConns(func(c *conn) bool { return c.incoming.To == host })
}

// ResetPort closes all connections to a port, as the death of their callers would.
func (n *Network) ResetPort(port int) {
	n.closeConns(func(c *conn) bool { return c.peer.local.Port == port })
}

// Reset closes the connections on links at their receiving ends. While the reverse link is cut, the other end does
// not notice.
func (n *Network) Reset(links ...Link) {
	n.closeConns(func(c *conn) bool { return slices.Contains(links, c.incoming) })
}

// Lose discards the data that is in transit from a host to an address.
func (n *Network) Lose(host, address string) {
	n.mu.Lock()
	defer n.mu.Unlock()
	for _, c := range n.conns {
		if c.incoming.From == host && c.local.String() == address {
			c.inbox = slices.DeleteFunc(c.inbox, func(s segment) bool { return s.data != nil && s.inTransit() })
		}
	}
}

func (n *Network) closeConns(selected func(*conn) bool) {
	n.mu.Lock()
	conns := slices.Clone(n.conns)
	n.mu.Unlock()
	for _, c := range conns {
		if selected(c) {
			_ = c.Close()
		}
	}
}

func tcpAddress(address string) *net.TCPAddr {
	at, _ := netip.ParseAddrPort(address) // nobody listens at the zero address
	return net.TCPAddrFromAddrPort(at)
}

// Listen implements socket.Network.
func (n *Network) Listen(address string) (net.Listener, error) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if host, ok := strings.CutSuffix(address, ":0"); ok {
		n.lastPort++
		address = fmt.Sprint(host, ":", n.lastPort)
	}
	if n.listeners[address] != nil {
		return nil, syscall.EADDRINUSE
	}
	l := &listener{network: n, host: n.Caller(), address: address, backlog: make(chan net.Conn, 256), closed: make(chan struct{})}
	n.listeners[address], n.hosts[address] = l, l.host
	return l, nil
}

// Dial implements socket.Network.
func (n *Network) Dial(ctx context.Context, _, address string) (net.Conn, error) {
	fail := func(err error) (net.Conn, error) {
		return nil, &net.OpError{Op: "dial", Net: "tcp", Addr: tcpAddress(address), Err: err}
	}
	var out Link
	for passable := false; !passable; {
		n.mu.Lock()
		out = Link{n.Caller(), n.hosts[address]}
		passable = n.cuts[out]+n.cuts[out.reverse()] == 0
		healed, handshake := n.healed, (<-chan time.Time)(nil)
		n.mu.Unlock()
		if passable {
			healed, handshake = nil, time.After(2*n.Latency(out))
		}
		select {
		case <-ctx.Done():
			return fail(ctx.Err())
		case <-healed:
		case <-handshake:
		}
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	l := n.listeners[address]
	if l == nil || len(l.backlog) == cap(l.backlog) {
		return fail(syscall.ECONNREFUSED)
	}
	out.To = l.host
	near := &conn{network: n, incoming: out.reverse(), local: tcpAddress("127.0.0.1:1"), wake: make(chan struct{}, 1)}
	far := &conn{network: n, incoming: out, local: tcpAddress(address), wake: make(chan struct{}, 1), peer: near}
	near.peer, n.conns = far, append(n.conns, near, far)
	l.backlog <- far
	return near, nil
}

type listener struct {
	network *Network
	host    string
	address string
	backlog chan net.Conn
	closed  chan struct{}
}

func (l *listener) Addr() net.Addr { return tcpAddress(l.address) }

func (l *listener) Accept() (net.Conn, error) {
	select {
	case c := <-l.backlog:
		return c, nil
	case <-l.closed:
		return nil, net.ErrClosed
	}
}

func (l *listener) Close() error {
	l.network.mu.Lock()
	if l.network.listeners[l.address] == l {
		delete(l.network.listeners, l.address)
		close(l.closed)
	}
	l.network.mu.Unlock()
	for {
		select {
		case c := <-l.backlog:
			_ = c.Close()
		default:
			return nil
		}
	}
}

// conn is one end of a connection. The network's mutex guards its fields.
type conn struct {
	network  *Network
	peer     *conn
	local    *net.TCPAddr
	incoming Link
	wake     chan struct{}

	inbox    []segment
	deadline time.Time // of reads; writes never block
	closed   bool
}

// segment is data in transit. A segment without data ends the stream.
type segment struct {
	data    []byte
	arrival time.Time
}

func (s segment) inTransit() bool { return s.arrival.After(time.Now()) }

func (c *conn) Read(p []byte) (int, error) {
	for {
		n, retryAt, err := c.tryRead(p)
		if n > 0 || err != nil || len(p) == 0 {
			return n, err
		}
		var due <-chan time.Time
		if !retryAt.IsZero() {
			due = time.After(time.Until(retryAt))
		}
		select {
		case <-c.wake:
		case <-due:
		}
	}
}

// tryRead reads without blocking. If there is nothing to return yet, it returns when to try again.
func (c *conn) tryRead(p []byte) (n int, retryAt time.Time, err error) {
	c.network.mu.Lock()
	defer c.network.mu.Unlock()
	now, retryAt := time.Now(), c.deadline
	switch {
	case c.closed:
		return 0, now, net.ErrClosed
	case !c.deadline.IsZero() && !now.Before(c.deadline):
		return 0, now, os.ErrDeadlineExceeded
	case len(c.inbox) == 0 || c.network.cuts[c.incoming] > 0:
	case c.inbox[0].inTransit():
		if retryAt.IsZero() || c.inbox[0].arrival.Before(retryAt) {
			retryAt = c.inbox[0].arrival
		}
	case c.inbox[0].data == nil:
		return 0, now, io.EOF
	default:
		n = copy(p, c.inbox[0].data)
		if c.inbox[0].data = c.inbox[0].data[n:]; len(c.inbox[0].data) == 0 {
			c.inbox = c.inbox[1:]
		}
		return n, now, nil
	}
	return 0, retryAt, nil
}

func (c *conn) Write(p []byte) (int, error) {
	latency := c.network.Latency(c.peer.incoming)
	c.network.Written(c.incoming.To, p)
	c.network.mu.Lock()
	defer c.network.mu.Unlock()
	switch {
	case c.closed:
		return 0, net.ErrClosed
	case c.peer.closed && c.network.cuts[c.incoming] == 0 && !slices.ContainsFunc(c.inbox, segment.inTransit):
		// Writes fail no earlier than reads, as with TCP. Between the two, gRPC retries its calls without a pause.
		return 0, syscall.EPIPE
	case len(p) > 0:
		c.peer.receive(slices.Clone(p), latency)
	}
	return len(p), nil
}

func (c *conn) receive(data []byte, latency time.Duration) {
	c.inbox = append(c.inbox, segment{data, time.Now().Add(latency)})
	c.wakeReader()
}

func (c *conn) wakeReader() {
	select {
	case c.wake <- struct{}{}:
	default:
	}
}

func (c *conn) Close() error {
	c.network.mu.Lock()
	defer c.network.mu.Unlock()
	if !c.closed {
		c.closed = true
		c.wakeReader()
		c.peer.receive(nil, time.Millisecond)
		c.network.conns = slices.DeleteFunc(c.network.conns, func(open *conn) bool { return open == c })
	}
	return nil
}

func (c *conn) SetReadDeadline(t time.Time) error {
	c.network.mu.Lock()
	defer c.network.mu.Unlock()
	c.deadline = t
	c.wakeReader()
	return nil
}

func (c *conn) SetDeadline(t time.Time) error  { return c.SetReadDeadline(t) }
func (*conn) SetWriteDeadline(time.Time) error { return nil }
func (c *conn) LocalAddr() net.Addr            { return c.local }
func (c *conn) RemoteAddr() net.Addr           { return c.peer.local }

// gossipPort is a node's gossip port, for datagrams and connections.
type gossipPort struct {
	*listener
	packets chan *memberlist.Packet
}

// ListenGossip is called by package membership.
func (n *Network) ListenGossip(address string) (memberlist.NodeAwareTransport, error) {
	l, err := n.Listen(address)
	if err != nil {
		return nil, err
	}
	address = l.Addr().String()
	n.mu.Lock()
	defer n.mu.Unlock()
	n.gossips[address] = &gossipPort{n.listeners[address], make(chan *memberlist.Packet, 256)}
	return n.gossips[address], nil
}

func (g *gossipPort) WriteTo(data []byte, address string) (time.Time, error) {
	n := g.network
	n.Written(g.host, data)
	n.mu.Lock()
	defer n.mu.Unlock()
	if to := n.gossips[address]; to != nil && n.cuts[Link{g.host, to.host}] == 0 {
		select {
		case to.packets <- &memberlist.Packet{Buf: slices.Clone(data), From: g.Addr(), Timestamp: time.Now()}:
		default:
		}
	}
	return time.Now(), nil
}

func (g *gossipPort) WriteToAddress(data []byte, to memberlist.Address) (time.Time, error) {
	return g.WriteTo(data, to.Addr)
}

func (g *gossipPort) DialTimeout(address string, timeout time.Duration) (net.Conn, error) {
	return socket.Dialer{Timeout: timeout}.Dial(context.Background(), address)
}

func (g *gossipPort) DialAddressTimeout(to memberlist.Address, timeout time.Duration) (net.Conn, error) {
	return g.DialTimeout(to.Addr, timeout)
}

func (g *gossipPort) FinalAdvertiseAddr(string, int) (net.IP, int, error) {
	at := tcpAddress(g.address)
	return at.IP, at.Port, nil
}

func (g *gossipPort) PacketCh() <-chan *memberlist.Packet { return g.packets }
func (g *gossipPort) StreamCh() <-chan net.Conn           { return g.backlog }
func (g *gossipPort) Shutdown() error                     { return g.Close() }
