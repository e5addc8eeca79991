package membership

import (
	"fmt"
	"slices"
	"strings"
)

// join syncs with whoever is at an address, and notes whether its key is in the way.
func (g *Gossip) join(addr string) error {
	_, err := g.list.Join([]string{addr})
	if keysDiffer(err) {
		g.otherKey.Store(addr, nil)
	} else {
		g.otherKey.Delete(addr)
	}
	return err
}

// keysDiffer also holds if only one side has a key. memberlist tells by its words alone.
func keysDiffer(err error) bool {
	return err != nil && (strings.Contains(err.Error(), "could decrypt") || strings.Contains(err.Error(), "encryption is"))
}

// CutOff says why this node has too little gossip to pass calls on, "" if it has enough:
// it needs the address of each leader, and most of the voters alive. So a single node
// without gossip is cut off, and the others are not. While no voters are known, only a
// key that differs counts.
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

// withOtherKey leaves out the addresses of those who have joined this node since.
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
