package dial

import (
	"cmp"
	"context"
	"net"
	"net/netip"
	"slices"
	"time"

	"writ/internal/platform/socket"
)

// perAddressTimeout bounds the attempt on one address of a name, so that a lost machine leaves
// time for the next one.
const perAddressTimeout = 500 * time.Millisecond

// lookup finds the addresses of a host name; tests replace it.
type lookup func(ctx context.Context, host string) ([]netip.Addr, error)

func system(ctx context.Context, host string) ([]netip.Addr, error) {
	return net.DefaultResolver.LookupNetIP(ctx, "ip", host)
}

// Count is how many nodes answer to an address, host:port, as far as names tell: 1
// for an IP, and for a name that cannot be resolved just now. A machine with both an
// IPv4 and an IPv6 address counts once.
func Count(ctx context.Context, address string) int { return lookup(system).count(ctx, address) }

func (l lookup) count(ctx context.Context, address string) int {
	host, _, err := net.SplitHostPort(address)
	if err != nil {
		return 1
	}
	return max(1, len(l.nodes(ctx, host)))
}

// Nth connects to the node at place i among those that a name stands for, and to the
// next one if that refuses. The name is resolved at each call.
func Nth(i int) func(ctx context.Context, address string) (net.Conn, error) {
	return lookup(system).nth(i)
}

func (l lookup) nth(i int) func(ctx context.Context, address string) (net.Conn, error) {
	return func(ctx context.Context, address string) (net.Conn, error) {
		host, port, err := net.SplitHostPort(address)
		if err != nil {
			return nil, err
		}
		nodes := l.nodes(ctx, host)
		if len(nodes) < 2 {
			return socket.Dial(ctx, address)
		}
		var own error // the others are only asked for it
		for n := range nodes {
			at := net.JoinHostPort(nodes[(i+n)%len(nodes)].String(), port)
			conn, err := socket.DialTimeout(ctx, at, perAddressTimeout)
			if err == nil {
				return conn, nil
			}
			own = cmp.Or(own, err)
		}
		return nil, own
	}
}

// nodes are the addresses of a name, one for each node, in an order that does not
// depend on that of the answer: name servers rotate it. None for an IP. Of the two
// families it is the one that names more nodes.
func (l lookup) nodes(ctx context.Context, host string) []netip.Addr {
	if _, err := netip.ParseAddr(host); err == nil {
		return nil
	}
	found, err := l(ctx, host)
	if err != nil {
		return nil // whoever dials the name hears why
	}
	var v4, v6 []netip.Addr
	for _, ip := range found {
		ip = ip.Unmap()
		if ip.Is4() {
			v4 = append(v4, ip)
		} else {
			v6 = append(v6, ip)
		}
	}
	longer := v4
	if len(v6) > len(v4) {
		longer = v6
	}
	slices.SortFunc(longer, netip.Addr.Compare)
	return slices.Compact(longer)
}
