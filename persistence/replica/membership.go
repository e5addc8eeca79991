package replica

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"writ/base/model"
	"writ/persistence/consensus"
)

// errNotLeader returns the error of an operation that only a leader can perform. Its details name the
// presumed leader and its term.
func (g *group) errNotLeader() error {
	v := g.view()
	e := model.Errorf(model.NotExecuted, "this node does not lead shard %d", g.key.Shard)
	return e.With("leader", v.Leader.Node).With("term", fmt.Sprint(v.Term))
}

// Server returns this replica's name in the group's configuration.
func (g *group) Server() Server { return g.self }

// Members returns the servers of the last configuration that this replica has applied.
func (g *group) Members() (voters, learners []Server) {
	m := g.members.Load()
	return slices.Clone(m.Voters), slices.Clone(m.Learners)
}

// AddLearner adds a replica to the group without a vote. Like Promote and Remove, it works only on the
// leader, is idempotent, and fails if the configuration changes concurrently.
func (g *group) AddLearner(ctx context.Context, s Server) error {
	return g.change(ctx, "add learner "+s.String(), func(m consensus.Members) (consensus.Members, error) {
		for _, present := range m.All() {
			if present == s {
				return m, nil
			} else if present.Node == s.Node {
				return m, fmt.Errorf("node %s still has the replica %s", s.Node, present)
			}
		}
		return m.WithLearner(s), s.Validate()
	})
}

// Promote gives a learner its vote.
func (g *group) Promote(ctx context.Context, s Server) error {
	return g.change(ctx, "promote "+s.String(), func(m consensus.Members) (consensus.Members, error) {
		if !m.Has(s) {
			return m, errors.New("it is not a learner")
		}
		return m.WithVoter(s), nil
	})
}

// Remove removes a replica from the group. That replica is not told, and keeps running until it is dropped.
// If the leader is asked to remove itself, it transfers the leadership and returns an error, so that the
// caller asks the next leader.
func (g *group) Remove(ctx context.Context, s Server) error {
	if s == g.self {
		return cmp.Or(g.TransferLeadership(ctx, ""), g.errNotLeader())
	}
	return g.change(ctx, "remove "+s.String(), func(m consensus.Members) (consensus.Members, error) { return m.Without(s), nil })
}

// change makes one change to the Raft group's members. The function "step" computes the new members from the
// current ones. To be sure that those are current, change first performs a linearizable read.
func (g *group) change(ctx context.Context, what string, step func(consensus.Members) (consensus.Members, error)) error {
	v := g.view()
	if !v.Leads {
		return g.errNotLeader()
	}
	err := g.await(ctx, g.submit(v.Term, nil))
	now := g.members.Load()
	next, refused := step(now.Members)
	if err = cmp.Or(err, refused); err == nil && (len(next.Voters) != len(now.Voters) || len(next.Learners) != len(now.Learners)) {
		err = g.await(ctx, g.ask(func(c *consensus.Core, r *request) { c.Change(now.Index, next, r) }))
	}
	if errors.Is(err, consensus.ErrNotLeader) {
		return g.errNotLeader()
	}
	return wrap(what, err)
}

// TransferLeadership transfers the leadership to the given node. If the node's name is empty, it chooses the
// most up-to-date voter.
func (g *group) TransferLeadership(ctx context.Context, to string) error {
	if !g.view().Leads {
		return g.errNotLeader()
	}
	if to == g.self.Node {
		return nil
	}
	if err := g.await(ctx, g.ask(func(c *consensus.Core, r *request) {
		err := c.HandOver(to)
		g.show(c.Status(), time.Now())
		answer(r, nil, err)
	})); err != nil {
		return fmt.Errorf("transfer leadership of shard %d: %w", g.key.Shard, err)
	}
	g.awaitRole(ctx, func(r consensus.Role) bool { return !r.HandsOver })
	// Wait until a new leader is known. The caller may stop this node next, and the election may still need
	// this node's vote.
	ctx, cancel := context.WithTimeout(ctx, 2*g.timing.ElectionTimeout)
	defer cancel()
	g.awaitRole(ctx, func(r consensus.Role) bool { return !r.HandsOver && r.Leader.Node != "" })
	if g.view().Leads {
		return fmt.Errorf("transfer leadership of shard %d: no other replica took over in time", g.key.Shard)
	}
	return nil
}
