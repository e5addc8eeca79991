package replica

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"writ/base/syncutil"
	"writ/persistence/consensus"
)

const (
	peersInterval = time.Second
	// forkMemory is how long a fork stays listed after the last contact with the other side.
	forkMemory = time.Minute
	// outvotedRounds is how many times in a row a node must find that it has forked from a majority before it exits.
	// Meanwhile it can still meet the nodes that share its history.
	outvotedRounds = 4
)

// watchPeers keeps the stamps and the list of retired nodes current, and ends this node if it has forked from a majority.
func (h *Host) watchPeers() {
	var commits uint64
	w := &h.rollbackDetector
	for rounds := 0; syncutil.Sleep(h.ctx, peersInterval) && !h.LogFailed(); {
		if m := h.openedMeta(); m != nil {
			w.spread(m.members.Load().All())
		}
		commits = w.saveIfIdle(commits)
		w.retire(h.removedAndEmpty()...)
		w.saveRetired()
		forked := h.Forked()
		rounds++
		if len(forked) == 0 || !h.isOutvotedBy(forked) {
			rounds = 0
		}
		if rounds >= outvotedRounds {
			h.exit(fmt.Errorf("the history of data directory %s has forked from that of %s, a majority of the cluster: either it or theirs are copies that have run apart. "+
				"Its data is unchanged. Switch the copies off, and see docs/operate/troubleshooting.md#a-node-was-started-from-a-copy", h.config.Dir, strings.Join(forked, ", ")))
		}
	}
}

// Forked returns the nodes whose history has lately been found to have forked from this node's, sorted.
func (h *Host) Forked() []string {
	w := &h.rollbackDetector
	w.mu.Lock()
	defer w.mu.Unlock()
	maps.DeleteFunc(w.forked, func(_ string, met time.Time) bool { return time.Since(met) > forkMemory })
	return slices.Sorted(maps.Keys(w.forked))
}

// isOutvotedBy reports whether the given nodes are a majority, and no majority shares this node's history. Both can
// be true of the same names, because a copy has the name of its original.
func (h *Host) isOutvotedBy(forked []string) bool {
	if h.AcceptedByMajority() {
		return false
	}
	// This node hears no leader that has forked, and a leader has a majority.
	m := h.openedMeta()
	return m != nil && m.Leader() == "" && isMajority(h.metaVoters(), func(s Server) bool { return slices.Contains(forked, s.Node) })
}

// AcceptedByMajority reports whether a majority of the meta group's voters has accepted this node's stamps since it
// started. It asks those that have not, so a later call may succeed.
func (h *Host) AcceptedByMajority() bool {
	voters, w := h.metaVoters(), &h.rollbackDetector
	w.mu.Lock()
	defer w.mu.Unlock()
	return !h.LogFailed() && isMajority(voters, func(s Server) bool {
		if s.Node == h.config.Node || w.cleared[s.Node].incarnation == s.Incarnation {
			return true
		}
		w.greet(s, askForStamps)
		return false
	})
}

func isMajority(voters []Server, counts func(Server) bool) bool {
	n := 0
	for _, s := range voters {
		if counts(s) {
			n++
		}
	}
	return 2*n > len(voters)
}

// metaVoters returns the meta group's voters according to the log. Without a leader, the applied ones may be unknown.
func (h *Host) metaVoters() []Server {
	m := h.openedMeta()
	if m == nil {
		return nil
	}
	var voters []Server
	if err := m.await(h.ctx, m.ask(func(c *consensus.Core, r *request) {
		voters = slices.Clone(c.Configuration().Voters)
		answer(r, nil, nil)
	})); err != nil {
		return nil
	}
	return voters
}
