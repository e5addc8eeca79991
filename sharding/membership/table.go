package membership

import (
	"maps"
	"net/netip"
	"slices"
	"sync"
	"time"
)

// table holds what this node knows about other members. Unlike memberlist, it remembers dead members, so that
// they can be rejoined. It is safe for concurrent use, and makes no calls while it holds its lock.
type table struct {
	mu      sync.Mutex
	self    Member
	members map[string]*known
	refused map[string]foreignNode // by name
	life    time.Duration          // how long a foreign node is remembered
}

// foreignNode is a node of another cluster that uses this cluster's name.
type foreignNode struct {
	position  string
	clusterID string
	heard     time.Time
}

type known struct {
	Member
	since time.Time // when Alive last changed
}

const maxDead = 1024

func newTable(self Member, life time.Duration) *table {
	self.Alive = true
	return &table{self: self, members: map[string]*known{}, refused: map[string]foreignNode{}, life: life}
}

func (t *table) own() Member {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.self
}

func (t *table) setOwn(m Member) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.self = m
}

// heard stores a member's metadata, and marks the member as alive.
func (t *table) heard(m Member) {
	t.mu.Lock()
	defer t.mu.Unlock()
	m.Alive = true
	delete(t.refused, m.Name)
	if old, ok := t.members[m.Name]; ok && old.Alive {
		old.Member = m
		return
	}
	t.members[m.Name] = &known{Member: m, since: time.Now()}
}

func (t *table) lost(name string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	delete(t.refused, name)
	if m, ok := t.members[name]; ok && m.Alive {
		m.Alive, m.since = false, time.Now()
	}
	t.forget()
}

// forget drops the member that has been dead the longest, if too many dead members are stored.
func (t *table) forget() {
	oldest, dead := "", 0
	for name, m := range t.members {
		if m.Alive {
			continue
		}
		dead++
		if oldest == "" || m.since.Before(t.members[oldest].since) {
			oldest = name
		}
	}
	if dead > maxDead {
		delete(t.members, oldest)
	}
}

// foreign notes that a member has turned out to belong to another cluster.
func (t *table) foreign(name, clusterID, position string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if m, ok := t.members[name]; ok {
		m.ClusterID = clusterID
	}
	maps.DeleteFunc(t.refused, func(_ string, s foreignNode) bool { return time.Since(s.heard) > t.life })
	if len(t.refused) < maxDead {
		t.refused[name] = foreignNode{clusterID: clusterID, position: position, heard: time.Now()}
	}
}

// foreignNodes returns, by cluster id, the live members of other clusters that use this cluster's name.
func (t *table) foreignNodes() map[string][]string {
	t.mu.Lock()
	defer t.mu.Unlock()
	of := map[string]string{}
	for name, s := range t.refused {
		if time.Since(s.heard) <= t.life {
			of[name] = s.clusterID
		}
	}
	for name, m := range t.members {
		if m.Alive {
			of[name] = m.ClusterID
		}
	}
	clusters := map[string][]string{}
	for _, name := range slices.Sorted(maps.Keys(of)) {
		if id := of[name]; differ(t.self.ClusterID, id) {
			clusters[id] = append(clusters[id], name)
		}
	}
	return clusters
}

func (t *table) foreignPosition(clusterID string) string {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, s := range t.refused {
		if s.clusterID == clusterID && s.position != "" {
			return s.position
		}
	}
	return ""
}

// isForeign returns this node's cluster id, and reports whether clusterID names a different cluster.
func (t *table) isForeign(clusterID string) (own string, isForeign bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.self.ClusterID, differ(t.self.ClusterID, clusterID)
}

func differ(a, b string) bool { return a != "" && b != "" && a != b }

// list returns the members of this cluster and those without a cluster, sorted by name.
func (t *table) list() []Member {
	t.mu.Lock()
	defer t.mu.Unlock()
	list := make([]Member, 0, len(t.members)+1)
	for _, name := range slices.Sorted(maps.Keys(t.members)) {
		if m := t.members[name].Member; name != t.self.Name && !differ(t.self.ClusterID, m.ClusterID) {
			list = append(list, m)
		}
	}
	i, _ := slices.BinarySearchFunc(list, t.self.Name, func(m Member, name string) int {
		if m.Name < name {
			return -1
		}
		return 1
	})
	return slices.Insert(list, i, t.self)
}

func (t *table) lookup(name string) (Member, bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if name == t.self.Name {
		return t.self, true
	}
	m, ok := t.members[name]
	if !ok || differ(t.self.ClusterID, m.ClusterID) {
		return Member{}, false
	}
	return m.Member, true
}

// size counts the members believed alive, this node included.
func (t *table) size() int {
	t.mu.Lock()
	defer t.mu.Unlock()
	n := 1
	for _, m := range t.members {
		if m.Alive {
			n++
		}
	}
	return n
}

// present returns the gossip addresses of the members believed alive.
func (t *table) present() map[netip.AddrPort]bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	set := map[netip.AddrPort]bool{}
	for _, m := range t.members {
		if addr, err := netip.ParseAddrPort(m.Gossip); err == nil && m.Alive {
			set[addr] = true
		}
	}
	return set
}

// missing lists the gossip addresses of members believed dead.
func (t *table) missing() []string {
	t.mu.Lock()
	defer t.mu.Unlock()
	var list []string
	for _, m := range t.members {
		if !m.Alive && !differ(t.self.ClusterID, m.ClusterID) {
			list = append(list, m.Gossip)
		}
	}
	return list
}

// aliveSince lists the gossip addresses of the other live members that joined or came back after a time.
func (t *table) aliveSince(after time.Time) []string {
	t.mu.Lock()
	defer t.mu.Unlock()
	var list []string
	for name, m := range t.members {
		if m.Alive && name != t.self.Name && m.since.After(after) && !differ(t.self.ClusterID, m.ClusterID) {
			list = append(list, m.Gossip)
		}
	}
	return list
}
