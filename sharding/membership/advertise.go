package membership

import (
	"cmp"
	"context"
	"fmt"
	"net"
	"net/netip"
	"regexp"
	"slices"
	"sync"

	"github.com/hashicorp/go-sockaddr"
)

// containerBridge matches the interfaces that Docker, Podman, LXC, libvirt and Kubernetes create for their guests.
var containerBridge = regexp.MustCompile(`^(docker\d+|docker_gwbridge|br-[0-9a-f]{12}|(cni-)?podman\d+|cni\d+|cbr\d+|nerdctl\d+|lx[cd]br\d+|incusbr\d+|virbr\d+)$`)

// machine is the view of the network from which a node chooses its address.
type machine struct {
	// private returns a private address of the machine, or "".
	private func() (string, error)
	resolve func(ctx context.Context, host string) ([]netip.Addr, error)
	// source returns the address from which the machine sends to another.
	source func(to netip.Addr) (netip.Addr, bool)
	// interfaces has the name of the interface of each address.
	interfaces map[netip.Addr]string
}

func thisMachine() machine {
	m := machine{private: sockaddr.GetPrivateIP, resolve: resolve, source: sourceFor, interfaces: map[netip.Addr]string{}}
	all, _ := net.Interfaces()
	for _, device := range all {
		assigned, _ := device.Addrs()
		for _, a := range assigned {
			if prefix, err := netip.ParsePrefix(a.String()); err == nil {
				m.interfaces[prefix.Addr()] = device.Name
			}
		}
	}
	return m
}

// sourceFor asks the routing table. Connecting a UDP socket sends nothing.
func sourceFor(to netip.Addr) (netip.Addr, bool) {
	conn, err := net.DialUDP("udp", nil, net.UDPAddrFromAddrPort(netip.AddrPortFrom(to, 1)))
	if err != nil {
		return netip.Addr{}, false
	}
	defer func() { _ = conn.Close() }()
	return conn.LocalAddr().(*net.UDPAddr).AddrPort().Addr().Unmap(), true
}

// choice is the address that a node announces.
type choice struct {
	ip     netip.Addr
	reason string
	// automatic is set if the node has picked one of the machine's addresses itself.
	automatic bool
}

// choose returns the address that other nodes should use. It is the first of these that is available: the configured
// address, the bind address, or a private address of the machine. If the seeds could not reach that, it is the address
// that routes to them.
func (m machine) choose(ctx context.Context, c Config) (choice, error) {
	host, _, _ := splitPort(cmp.Or(c.Advertise, c.Bind))
	chosen := choice{reason: "--advertise names it"}
	switch {
	case unspecified(host):
		host, _ = m.private()
		if host == "" {
			return choice{}, fmt.Errorf("gossip listens on %s and this machine has no private address that others could use: set the address to advertise with --advertise", c.Bind)
		}
		chosen = choice{reason: "it is the machine's first private address", automatic: true}
	case c.Advertise == "":
		chosen.reason = "gossip listens on it"
	}
	found, err := m.resolve(ctx, host)
	if err != nil {
		return choice{}, fmt.Errorf("cannot resolve this node's own name, so check DNS and --advertise: %w", err)
	}
	chosen.ip = found[0]
	_, notLiteral := netip.ParseAddr(host)
	loopbackName := c.Advertise != "" && notLiteral != nil && chosen.ip.IsLoopback()
	if !loopbackName && (!chosen.automatic || !m.onBridge(chosen.ip)) {
		return chosen, nil
	}
	source, seed := m.routeToSeeds(ctx, c.Join, chosen.ip)
	if seed == "" {
		return chosen, nil
	}
	reason := fmt.Sprintf("the seed %s could not reach %s", seed, chosen.ip)
	bound, _, _ := splitPort(c.Bind)
	if unspecified(bound) {
		return choice{ip: source, reason: reason, automatic: true}, nil
	}
	if listening, err := m.resolve(ctx, bound); err == nil && !listening[0].IsLoopback() {
		return choice{ip: listening[0], reason: reason}, nil
	}
	return chosen, nil
}

func (m machine) onBridge(ip netip.Addr) bool { return containerBridge.MatchString(m.interfaces[ip]) }

// routeToSeeds returns the first seed that cannot reach an address on loopback or on a container bridge, and the address
// that routes to that seed. The seed is "" if there is none. The machine's own containers reach all its bridges.
func (m machine) routeToSeeds(ctx context.Context, seeds []string, own netip.Addr) (source netip.Addr, seed string) {
	found := make([][]netip.Addr, len(seeds))
	var lookups sync.WaitGroup
	for i, seed := range seeds {
		host, _, _ := splitPort(seed)
		lookups.Go(func() { found[i], _ = m.resolve(ctx, host) })
	}
	lookups.Wait()
	for i, seed := range seeds {
		remote := slices.DeleteFunc(found[i], func(ip netip.Addr) bool { return ip.IsLoopback() || ip.IsUnspecified() || m.interfaces[ip] != "" })
		for _, ip := range remote {
			if source, ok := m.source(ip); ok && source.IsGlobalUnicast() && (own.IsLoopback() || !m.onBridge(source)) {
				return source, seed
			}
		}
	}
	return netip.Addr{}, ""
}
