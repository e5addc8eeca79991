// Package pgdial makes connections to PostgreSQL cope with dead addresses and lost connections.
package pgdial

import (
	"context"
	"errors"
	"net"
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"writ/base/socket"
)

// hostTimeout is the default limit for one of several hosts, which the driver tries in turn.
const hostTimeout = 10 * time.Second

// Configure sets the default time limit, and races the addresses of a name when the driver gets to that host.
func Configure(config *pgconn.Config) {
	if config.ConnectTimeout == 0 {
		config.ConnectTimeout = socket.ConnectTimeout
		if slices.ContainsFunc(config.Fallbacks, func(other *pgconn.FallbackConfig) bool { return other.Host != config.Host }) {
			config.ConnectTimeout = hostTimeout
		}
	}
	h := &hosts{lookUp: config.LookupFunc, connect: config.DialFunc, names: map[string]*name{}}
	config.LookupFunc, config.DialFunc = h.targets, h.dial
}

// hosts stands between the driver and the network. The driver looks up all hosts first, and then dials their targets in turn.
type hosts struct {
	lookUp  pgconn.LookupFunc
	connect pgconn.DialFunc

	mu    sync.Mutex
	names map[string]*name // those that have several addresses
}

type name struct {
	addresses []netip.Addr
	// failure is why their latest race has failed on port, or nil. It spares the driver from waiting for each one again.
	failure error
	port    string
}

// targets returns what the driver is to dial for a host. A name with several addresses is its own first target, which stands
// for their race. Each address follows by itself, because the winner may be a standby.
func (h *hosts) targets(ctx context.Context, host string) ([]string, error) {
	all, err := h.lookUp(ctx, host)
	n := &name{}
	for _, text := range all {
		if ip, err := netip.ParseAddr(text); err == nil {
			n.addresses = append(n.addresses, ip)
		}
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	if len(n.addresses) < 2 {
		delete(h.names, host)
		return all, err
	}
	h.names[host] = n
	return append([]string{host}, all...), nil
}

func (h *hosts) dial(ctx context.Context, network, address string) (net.Conn, error) {
	host, port, _ := net.SplitHostPort(address)
	n, err := h.find(host, port)
	if err != nil {
		return nil, err
	}
	if n == nil {
		return h.connect(ctx, network, address)
	}
	conn, err := socket.Dialer{Addresses: n.addresses, Connect: h.connect}.Dial(ctx, address)
	if !errors.Is(ctx.Err(), context.Canceled) {
		h.mu.Lock()
		n.failure, n.port = err, port
		h.mu.Unlock()
	}
	return conn, err
}

// find returns the name that a target stands for, or the error of an address that has just lost a race without a winner.
func (h *hosts) find(target, port string) (*name, error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	ip, _ := netip.ParseAddr(target) // a name equals no address
	for _, n := range h.names {
		if n.failure != nil && n.port == port && slices.Contains(n.addresses, ip) {
			return nil, n.failure
		}
	}
	return h.names[target], nil
}

// CloseIfLost makes a connection close when its data stays unacknowledged. It first calls lost, which may be nil.
func CloseIfLost(config *pgconn.Config, lost func()) {
	dial := config.DialFunc
	config.DialFunc = func(ctx context.Context, network, address string) (net.Conn, error) {
		conn, err := dial(ctx, network, address)
		if err != nil {
			return nil, err
		}
		return socket.CloseIfLost(conn, lost), nil
	}
}
