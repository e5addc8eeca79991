package localnode

import (
	"context"
	"fmt"
	"sync/atomic"
	"time"

	"writ/actors"
	"writ/base/model"
	"writ/internal/services/guarantee"
	"writ/persistence"
	"writ/persistence/replica"
	nodev1 "writ/proto/writ/node/v1"
	"writ/sharding/cluster"
)

// Parts are the components that a node has once it belongs to a cluster. They are set before
// [Node.SetParts] and never change afterwards.
type Parts struct {
	Host       *replica.Host
	Meta       *replica.Meta
	Runtime    *actors.Runtime
	Agent      *cluster.Agent
	Controller *cluster.Controller
	Replicas   *Replicas

	node     *Node
	caughtUp atomic.Bool
}

// NewParts returns empty parts for the caller to fill in.
func (n *Node) NewParts() *Parts { return &Parts{node: n} }

// HasCaughtUp reports whether CaughtUp has ever returned true.
func (p *Parts) HasCaughtUp() bool { return p.caughtUp.Load() }

// CaughtUp reports whether the local meta state has been up to date at any time since the node
// started, and if not, why.
func (p *Parts) CaughtUp() (ok bool, reason string) {
	if p.HasCaughtUp() {
		return true, ""
	}
	ok, reason = p.Meta.Ready()
	if ok {
		p.caughtUp.Store(true)
	}
	return ok, reason
}

// Window returns how long a kind's idempotency keys are remembered. For "", it returns the contract's default.
func (p *Parts) Window(kind string) time.Duration {
	// A node that was given a longer window must not forget keys after the cluster's.
	stored := p.Meta.State().GetContract()
	contract := nodev1.Contract{Window: max(stored.GetWindow(), int64(p.node.Window)), WindowByKind: stored.GetWindowByKind()}
	if kind == "" {
		return time.Duration(contract.GetWindow())
	}
	def := p.node.Registry.Kind(kind)
	if def == nil {
		return 0
	}
	return guarantee.WindowOf(&contract, def)
}

// Freshness returns the local replica's applied index and the age of its data. Stale reads report both.
func (p *Parts) Freshness(shard uint32) (logIndex uint64, age time.Duration) {
	r := p.Host.Replica(shard)
	if r == nil {
		return 0, 0
	}
	st := r.Status()
	return st.AppliedIndex, max(0, time.Since(st.AsOf))
}

// handlersTimeout limits how long Close waits for running handlers.
const handlersTimeout = time.Second

// Close stops the runtime, and then closes the replicas.
func (p *Parts) Close(ctx context.Context) error {
	// A hanging handler must not prevent the stores from being flushed and closed. Closing them ends the
	// leadership, so the handler can no longer commit.
	handlers, cancel := context.WithTimeout(ctx, handlersTimeout)
	defer cancel()
	if p.Runtime.Close(handlers) != nil {
		p.node.Log.Warn("stopping without waiting for the handlers that still run; their results will not be committed")
	}
	if err := p.Host.Close(ctx); err != nil {
		return fmt.Errorf("close replicas: %w", err)
	}
	return nil
}

// Store returns a shard's store, or an error if its replica has left this node.
func (p *Parts) Store(shard uint32) (*persistence.Store, error) {
	if r := p.Host.Replica(shard); r != nil && r.Store() != nil {
		return r.Store(), nil
	}
	return nil, p.ErrGone(shard)
}

// ErrGone is the error for a shard whose replica has left this node during a call.
func (p *Parts) ErrGone(shard uint32) error {
	return model.Errorf(model.NotExecuted, "shard %d is no longer open on node %s", shard, p.node.ID)
}
