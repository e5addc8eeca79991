package cluster

import (
	"context"
	"errors"
	"time"

	nodev1 "writ/proto/writ/node/v1"
	"writ/sharding"
)

// Server permanently identifies one replica by its node, the node's incarnation and a unique generation.
type Server = sharding.Server

// MetaGeneration is the generation number of every replica of the meta group. Generation numbers distinguish
// successive replicas of a group on the same node. A constant is enough here, because a node's meta replica
// is replaced only together with the node's incarnation.
const MetaGeneration = 1

// MaxMetaVoters is the maximum number of voters in the meta group. All other nodes are learners.
const MaxMetaVoters = 5

// Member is a node as gossip sees it.
type Member struct {
	Name, Incarnation string
	ClusterID         string // empty if the node belongs to no cluster yet
	Alive             bool
}

// Directory is gossip's view of the members. It is only a hint: a live member may be listed as dead, and a
// dead one as alive.
type Directory interface {
	// Members lists all members, this node included.
	Members() []Member
}

// Founders makes the calls with which a node forms or joins a cluster. It addresses nodes by name. If a node
// refuses a call, the error is a *model.Error that includes the Details which that node sent.
type Founders interface {
	Promise(ctx context.Context, node string, req *nodev1.PromiseRequest) (*nodev1.PromiseResponse, error)
	Register(ctx context.Context, node string, req *nodev1.RegisterRequest) (*nodev1.RegisterResponse, error)
}

// Reporter asks another node for the status of all its shard replicas. Each status lists the shard's voters
// and learners by node name, according to the committed Raft configuration.
type Reporter interface {
	Shards(ctx context.Context, node string) ([]*nodev1.ShardStatus, error)
}

// NodeReporter is like [Reporter], but also reports on the node's replica of the meta group.
type NodeReporter interface {
	Report(ctx context.Context, node string) (*nodev1.ReportResponse, error)
}

// Meta is this node's replica of the meta group.
type Meta interface {
	// State returns the locally applied state. It is never nil, and must not be modified.
	State() *nodev1.MetaState
	IsLeader() bool
	// Leader returns the name of the node that is believed to lead, or "".
	Leader() string
	// Update passes a copy of the state to the given function, and commits the modified copy with a
	// compare-and-set. It works only on the meta group's leader.
	Update(ctx context.Context, change func(*nodev1.MetaState) error) error
}

// MetaMembers reads and changes the meta group's Raft configuration. Changes work only on the leader, and
// return nil if there is nothing to change.
type MetaMembers interface {
	Members() (voters, learners []Server)
	AddLearner(ctx context.Context, s Server) error
	AddVoter(ctx context.Context, s Server) error
	Remove(ctx context.Context, s Server) error
	TransferLeadership(ctx context.Context, to string) error
}

// Placements provides this node's copy of the meta state to the reconciler, the loop that makes the replicas
// match the placement. Its method Ready reports whether that copy includes every change that the meta group
// had committed when this node started.
type Placements interface {
	State() *nodev1.MetaState
	Ready() (ok bool, reason string)
}

// ReplicaConfig says which replica of which shard to open.
type ReplicaConfig struct {
	Shard      uint32
	Range      sharding.Range
	Epoch      uint64
	Generation uint64
	// GenerationWidth is the length of the time intervals in which idempotency keys expire together. It is
	// the same for every replica in the cluster.
	GenerationWidth time.Duration
	// Bootstrap is the group's first configuration, which is the same for all its replicas. It is empty for a
	// group that has already been formed.
	Bootstrap []Server
}

// ErrOutOfDate means that the node was told to open a replica that it has already dropped. That happens if
// the instruction comes from an older copy of the meta state than the copy that caused the drop.
var ErrOutOfDate = errors.New("the placement known here is out of date")

// Replicas manages this node's shard replicas. Calls for different shards can be concurrent.
type Replicas interface {
	// Open opens or creates a replica. If the replica is corrupt, Open succeeds, and the replica's status
	// shows it as quarantined. Open returns ErrOutOfDate for a replica that this node has dropped before.
	Open(c ReplicaConfig) error
	// Reopen closes a failed replica and opens it again, and reports whether it did. It does nothing if
	// reopening cannot fix the failure, for example if the data needs a newer binary. The replica can be dropped meanwhile.
	Reopen(c ReplicaConfig) (opened bool, err error)
	// Kept looks for replicas of the given shard and epoch that were on disk when the node started and have
	// not been dropped since. It returns the generation number of the newest, or 0 if there is none.
	Kept(shard uint32, epoch uint64) uint64
	// Drop shuts down this node's replica of a shard and deletes its data.
	Drop(shard uint32) error
	// Statuses describes the replicas that are open.
	Statuses() []*nodev1.ShardStatus
	// Group returns the shard's Raft group, or nil if this node has no replica of it.
	Group(shard uint32) Group
}

// Group reads and changes a shard's Raft configuration. Only the leader can change it, one change at a time.
// A method returns nil if the configuration is already as requested.
type Group interface {
	// Members are the servers of the committed configuration.
	Members() (voters, learners []Server)
	AddLearner(ctx context.Context, s Server) error
	Promote(ctx context.Context, s Server) error
	Remove(ctx context.Context, s Server) error
	TransferLeadership(ctx context.Context, to string) error
}
