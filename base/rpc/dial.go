package rpc

import (
	"context"
	"net"
	"net/netip"
	"slices"
	"sync"
	"time"

	"writ/base/socket"
)

// perAddressDelay is how long one node of a host name is tried before the next joins the race.
const perAddressDelay = 500 * time.Millisecond

// NameDialer dials the nodes behind host names. The zero value is ready to use, and safe for concurrent use.
type NameDialer struct {
	resolver socket.Resolver
	lookup   func(ctx context.Context, host string) ([]netip.Addr, error) // replaces the resolver in tests
}

// Counts returns the number of nodes that the host name in each host:port address resolves to. It is 1 for
// an IP address, and for a name that cannot be resolved before the context ends. A machine with both an IPv4
// and an IPv6 address counts once.
func (n *NameDialer) Counts(ctx context.Context, addresses []string) []int {
	counts := slices.Repeat([]int{1}, len(addresses))
	var lookups sync.WaitGroup
	for i, address := range addresses {
		if host, ok := nameIn(address); ok {
			lookups.Go(func() {
				found, _ := n.find(ctx, host) // dialing the name will report the error
				nodes, _ := byNode(found)
				counts[i] = max(1, len(nodes))
			})
		}
	}
	lookups.Wait()
	return counts
}

// Nth returns a dialer that connects to the i-th node that a host name resolves to, and races the other family
// and the following nodes against it if it is slow. It resolves the name at each call.
func (n *NameDialer) Nth(i int) DialFunc {
	return func(ctx context.Context, address string) (net.Conn, error) {
		host, ok := nameIn(address)
		if !ok {
			return socket.Dial(ctx, address)
		}
		found, err := n.find(ctx, host)
		if err != nil {
			return nil, err
		}
		nodes, other := byNode(found)
		if len(nodes) < 2 {
			return socket.Dialer{Addresses: found}.Dial(ctx, address)
		}
		return socket.Dialer{Addresses: socket.Interleave(nodes, other, i), Delay: perAddressDelay}.Dial(ctx, address)
	}
}

func (n *NameDialer) find(ctx context.Context, host string) ([]netip.Addr, error) {
	if n.lookup != nil {
		return n.lookup(ctx, host)
	}
	return n.resolver.Lookup(ctx, host)
}

// nameIn returns the host of an address, and whether it is a name that the system resolves.
func nameIn(address string) (host string, ok bool) {
	host, _, _ = net.SplitHostPort(address)
	_, err := netip.ParseAddr(host)
	return host, host != "" && err != nil && socket.Replacement() == nil
}

// byNode returns one address for each node, from the family that has more addresses, and those of the other
// family. It sorts them, because name servers rotate their answers.
func byNode(found []netip.Addr) (nodes, other []netip.Addr) {
	nodes, other = socket.Families(slices.Compact(slices.SortedFunc(slices.Values(found), netip.Addr.Compare)))
	if len(other) > len(nodes) {
		return other, nodes
	}
	return nodes, other
}
