package localnode

import (
	"log/slog"
	"strings"
	"sync/atomic"
	"time"

	"writ/actors/sink"
	"writ/base/disk"
	"writ/base/heap"
	"writ/base/model"
	"writ/base/system"
	"writ/base/task"
	"writ/internal/api/mesh"
	"writ/internal/services/clockwatch"
	"writ/internal/services/schemaguard"
	"writ/persistence/replica"
	nodev1 "writ/proto/writ/node/v1"
	"writ/sharding/cluster"
	"writ/sharding/membership"
	"writ/sharding/slowness"
)

// Node is the local node's view of itself and of its cluster. The exported fields are set while the
// node opens, before any other goroutine uses it.
type Node struct {
	ID, Dir  string
	Registry *model.Registry
	Log      *slog.Logger
	// InitialNodes is the number of nodes that the cluster starts with.
	InitialNodes int
	// MaxUnflushed is the size of a shard's unflushed data above which commands are refused.
	MaxUnflushed int64
	// Window is the value of --window, or 0.
	Window time.Duration

	Clocks             *clockwatch.Monitor
	Identity           *cluster.Identity
	Formation          *cluster.Formation
	Gossip             *membership.Gossip
	Table              *Table
	Mesh               *mesh.Mesh
	Disk               *disk.Guard
	MemoryCap, DiskCap *system.Cap
	Memory             *heap.Budget
	Schemas            *schemaguard.Guard
	Slowness           slowness.Detector
	DiskLoad           disk.Load
	Tasks              *task.Runner

	inner      atomic.Pointer[Parts]
	stopping   atomic.Bool
	migration  atomic.Value                       // a string; see NoteMigration
	awaited    atomic.Pointer[[]sink.AttemptName] // the attempts that keep a stopping node from exiting
	departures departures
	wasReady   readyHistory
	stores     atomic.Int64 // the number of stores at the last MeasureMemory
}

// Parts returns the components that exist only once the node belongs to a cluster, such as its replicas and
// its runtime. It returns nil until the cluster is formed.
func (n *Node) Parts() *Parts { return n.inner.Load() }

// SetParts sets the components that [Node.Parts] returns. Call it once all of them are open.
func (n *Node) SetParts(p *Parts) { n.inner.Store(p) }

// NoteMigration sets the progress of the migration of old shard files, which the readiness shows. It is "" if none runs.
func (n *Node) NoteMigration(progress string) { n.migration.Store(progress) }

// BeginStop marks the node as stopping: it is no longer ready and accepts no leadership.
func (n *Node) BeginStop() { n.stopping.Store(true) }

// Stopping reports whether BeginStop has been called.
func (n *Node) Stopping() bool { return n.stopping.Load() }

// ClusterID returns the id of the cluster that the node has joined, or has agreed with other nodes to form. It
// returns "" if there is none yet.
func (n *Node) ClusterID() string { return n.Identity.ClusterID() }

// MetaState is the local copy of the meta group's state, which may be stale. It is nil until the
// cluster is formed.
func (n *Node) MetaState() *nodev1.MetaState {
	if p := n.Parts(); p != nil {
		return p.Meta.State()
	}
	return nil
}

// CurrentMeta is like MetaState, but returns nil until the local copy has caught up with the meta group after
// the node's start.
func (n *Node) CurrentMeta() *nodev1.MetaState {
	if p := n.Parts(); p != nil {
		if ok, _ := p.CaughtUp(); ok {
			return p.Meta.State()
		}
	}
	return nil
}

// Replicas returns the shard replicas that are open on this node.
func (n *Node) Replicas() []*replica.Replica {
	if p := n.Parts(); p != nil {
		return p.Host.Replicas()
	}
	return nil
}

// replica returns this node's open replica of a shard, or nil.
func (n *Node) replica(shard uint32) *replica.Replica {
	if p := n.Parts(); p != nil {
		return p.Host.Replica(shard)
	}
	return nil
}

// Leads reports whether this node leads the shard of an entity. It returns false while package schemaguard
// keeps the node from serving, which it does if the binary would misread stored data.
func (n *Node) Leads(ref model.Ref) bool {
	shards := n.Table.Map()
	if shards.Len() == 0 || !n.Schemas.Admitted() {
		return false
	}
	r := n.replica(shards.Locate(ref))
	return r != nil && r.Leadership() != nil
}

// ActiveFormat is the cluster's active format as far as this node knows it.
func (n *Node) ActiveFormat() uint32 {
	if p := n.Parts(); p != nil {
		return p.Host.ActiveFormat()
	}
	return replica.ActiveFormat(nil)
}

// ErrNotFormed returns the error for a call that arrives before this node knows the cluster's shards.
func (n *Node) ErrNotFormed() *model.Error {
	if reason := n.lastCopy(); reason != "" {
		return model.Errorf(model.NotExecuted, "%s", reason)
	}
	if n.Identity.Member() {
		return model.Errorf(model.NotExecuted, "this node has just started and does not know the shards of its cluster yet: retry, or ask another node")
	}
	if holders := n.membersOfACluster(); n.ClusterID() == "" && len(holders) > 0 {
		return model.Errorf(model.NotExecuted, "node %s has no data, and waits to join the cluster of %s: see \"writ health\" there", n.ID, strings.Join(holders, ", "))
	}
	return model.Errorf(model.NotExecuted, "the cluster is not formed yet: \"writ health\" says which nodes it waits for")
}

// Alive reports whether gossip considers a node alive. This node always is.
func (n *Node) Alive(name string) bool {
	m, known := n.Gossip.Lookup(name)
	return name == n.ID || (known && m.Alive)
}

// Configured reports whether this node knows the members of the meta group.
func (n *Node) Configured() bool {
	p := n.Parts()
	if p == nil {
		return false
	}
	voters, learners := p.Meta.Members()
	return len(voters)+len(learners) > 0
}

// RaftAddress returns a node's current Raft address. Raft calls it at every dial, because addresses can
// change.
func (n *Node) RaftAddress(node string) (string, bool) {
	m, ok := n.Gossip.Lookup(node)
	return m.Raft, ok && m.Raft != ""
}

// LivePeers returns the other nodes that gossip considers alive. Package mesh probes the links to them.
func (n *Node) LivePeers() (peers []mesh.Peer) {
	for _, m := range n.Gossip.Members() {
		if m.Alive && m.Name != n.ID {
			peers = append(peers, mesh.Peer{Name: m.Name, GRPC: m.GRPC, Raft: m.Raft})
		}
	}
	return peers
}

// Directory returns an adapter through which package cluster lists the members that gossip knows.
func (n *Node) Directory() cluster.Directory { return directory{n.Gossip} }

// directory implements cluster.Directory with gossip's list of members.
type directory struct{ gossip *membership.Gossip }

// Members implements cluster.Directory.
func (d directory) Members() []cluster.Member {
	var list []cluster.Member
	for _, m := range d.gossip.Members() {
		list = append(list, cluster.Member{Name: m.Name, Incarnation: m.Incarnation, ClusterID: m.ClusterID, Alive: m.Alive})
	}
	return list
}
