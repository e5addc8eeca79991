package membership

import (
	"fmt"
	"slices"
	"strings"
)

// join exchanges gossip state with the node at an address, and records whether that failed because the two
// nodes have different gossip keys.
func (g *Gossip) join(addr string) error {
	_, err := g.list.Join([]string{addr})
	if keysDiffer(err) {
		g.otherKey.Store(addr, nil)
	} else {
		g.otherKey.Delete(addr)
	}
	return err
}

// keysDiffer reports whether an error means that two nodes have different keys, or that only one has a key.
// memberlist has no error type for this, so the text must be matched.
func keysDiffer(err error) bool {
	return err != nil && (strings.Contains(err.Error(), "could decrypt") || strings.Contains(err.Error(), "encryption is"))
}

// CutOff returns the reason why this node knows too little from gossip to route calls, or "" if it knows
// enough. The node must know the address of every node in "leaders", and must see a majority of "voters" as
// alive. It does not require all voters, because every node would then report itself as cut off when a single
// voter dropped out of gossip. If "voters" is empty, the node is also cut off if a peer has a different
// gossip key.
func (g *Gossip) CutOff(leaders, voters []string) string {
	missing := slices.DeleteFunc(slices.Clone(voters), func(name string) bool {
		m, _ := g.Lookup(name)
		return m.Alive
	})
	if 2*len(missing) < len(voters) {
		missing = nil
	}
	for _, name := range leaders {
		if _, known := g.Lookup(name); !known && name != "" {
			missing = append(missing, name)
		}
	}
	if len(missing) == 0 && len(voters) > 0 {
		return ""
	}
	if others := g.withOtherKey(); len(others) > 0 {
		return fmt.Sprintf("the gossip key of this node differs from that at %s: give all nodes the same one", strings.Join(others, ", "))
	}
	if len(missing) == 0 {
		return ""
	}
	slices.Sort(missing)
	return fmt.Sprintf("no gossip with %s: unless they are down, check --join, and that the gossip ports are open for TCP and UDP", strings.Join(slices.Compact(missing), ", "))
}

// AddressAdvice says what to check if the nodes do not find each other: the seeds whose lookups fail, and the address
// that this node announces. It returns "" for a node that is alone and has no seeds.
func (g *Gossip) AddressAdvice() string {
	if len(g.config.Join) == 0 && g.size() == 1 {
		return ""
	}
	var failures []string
	for seed, err := range g.unresolved.Range {
		failures = append(failures, fmt.Sprintf("cannot resolve the seed %s: %v", seed, err))
	}
	slices.Sort(failures)
	advice := fmt.Sprintf("this node announces %s: if the others cannot reach that address, set --advertise", g.address.Addr())
	return strings.Join(append(failures, advice), "; ")
}

// withOtherKey returns the addresses at which a join failed because of a different gossip key. It omits those
// whose node has since become a live member.
func (g *Gossip) withOtherKey() (addrs []string) {
	members := g.Members()
	for addr := range g.otherKey.Range {
		if !slices.ContainsFunc(members, func(m Member) bool { return m.Alive && m.Gossip == addr }) {
			addrs = append(addrs, fmt.Sprint(addr))
		}
	}
	slices.Sort(addrs)
	return addrs
}
