package membership

import (
	"fmt"
	"net"
	"net/netip"
	"slices"
)

// CheckAddress returns an error if the node has chosen its address itself, has lost it, and now has another. The
// other nodes cannot reach it until it restarts.
func (g *Gossip) CheckAddress() error {
	if g.addressesAtStart == nil {
		return nil
	}
	if next, moved := replacement(g.address.Addr(), g.addressesAtStart, machineAddresses()); moved {
		return fmt.Errorf("this machine's address has changed from %s to %s: start the node again, so that the other nodes learn it", g.address.Addr(), next)
	}
	return nil
}

// replacement returns the address that has replaced the chosen one. An address that the machine has had all along,
// such as that of Docker's bridge, is none: the chosen one may return.
func replacement(chosen netip.Addr, before, now []netip.Addr) (netip.Addr, bool) {
	at := slices.IndexFunc(now, func(a netip.Addr) bool { return a.Is4() == chosen.Is4() && !slices.Contains(before, a) })
	if at < 0 || slices.Contains(now, chosen) {
		return netip.Addr{}, false
	}
	return now[at], true
}

// machineAddresses returns the addresses at which other machines may reach this one, or none if they cannot be read.
func machineAddresses() (all []netip.Addr) {
	assigned, _ := net.InterfaceAddrs()
	for _, a := range assigned {
		if prefix, err := netip.ParsePrefix(a.String()); err == nil && prefix.Addr().IsGlobalUnicast() {
			all = append(all, prefix.Addr())
		}
	}
	return all
}
