package guarantee

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"writ/actors/sink"
	"writ/base/problem"
	"writ/internal/services/verify"
	nodev1 "writ/proto/writ/node/v1"
	writv1 "writ/proto/writ/v1"
)

// clause names one of the five parts of Writ's exactly-once guarantee (see docs/concepts/guarantee.md).
type clause string

const (
	clauseScope       clause = "scope"
	clauseWindow      clause = "window"
	clauseReplay      clause = "replay"
	clauseDegradation clause = "degradation"
	clauseBoundary    clause = "boundary"
	// advisory is used in place of a clause for a precondition that only warns of a risk. The guarantee does
	// not depend on such a precondition.
	advisory clause = ""
)

// promises returns the clauses in order, each with a summary. docs/concepts/guarantee.md has the full text.
func promises() []struct {
	clause clause
	text   string
} {
	return []struct {
		clause clause
		text   string
	}{
		{clauseScope, "one execution per (tenant, kind, id, command type, idempotency key)"},
		{clauseWindow, "a key is remembered for at least its window, counted in log time from its acceptance"},
		{clauseReplay, "a retry gets the first outcome unchanged and marked as a replay; the same key with a different payload is refused"},
		{clauseDegradation, "fail closed: a command is refused if the guarantee cannot be kept for it; this clause is held while nothing is degraded"},
		{clauseBoundary, "events between entities are applied exactly once, with no time limit; only sinks cause external effects, each with the guarantee that its receiver supports, and an unknown outcome is never guessed"},
	}
}

// Observation is a snapshot of everything that one node needs to evaluate the preconditions of the
// exactly-once guarantee.
type Observation struct {
	Node      string
	Meta      string // why the meta group does not answer, or ""
	Contract  *nodev1.Contract
	Drift     error
	Windows   map[string]time.Duration // by kind
	Shards    []ObservedShard
	Disk      string // why the disk has too little free space, or ""
	DiskCap   string // why the node is at its disk cap, or ""
	Clock     string // why the node's clock is wrong, or ""
	Kinds     string // why the node's binary would misread stored data, or ""
	State     *nodev1.MetaState
	Audits    []verify.View
	Sinks     []sink.Status
	Replicate int // the number of replicas that each shard should have
	// BrokenLinks lists this node's links to the live nodes that it cannot reach directly, ordered by node.
	BrokenLinks []*nodev1.Link
	// LargePacketLoss lists the nodes whose link with this one loses large packets.
	LargePacketLoss []string
	// Others lists the problems that the guarantee does not depend on.
	Others []*writv1.Problem
}

// ObservedShard is one shard as this node sees it.
type ObservedShard struct {
	Shard  uint32
	Leader string
	// Leads is true if this node leads the shard. Only then are Live and Voters set.
	Leads        bool
	Live, Voters int
	// Dead lists the nodes on which the shard is placed, but which gossip does not consider alive.
	Dead []string
	// Missing says why this node has not yet created its replica of the shard, which is a child of a split.
	// It is "" in all other cases.
	Missing string
	// Problem describes the local replica's problem, or is "".
	Problem string
	// Behind lists the live replicas that lag too far to stand in for another, the voters first.
	Behind []LaggingReplica
}

// LaggingReplica is a replica that is behind its leader.
type LaggingReplica struct {
	Node  string
	Lag   time.Duration
	Votes bool
}

// precondition is a condition that must hold for a clause of Writ's guarantee to be kept.
type precondition struct {
	name   string
	clause clause
	about  string
	// own is true if each node can evaluate the condition only for itself: for its replicas, its disk, or the
	// shards that it leads. The other conditions look the same from every node.
	own bool
	// problems returns what keeps the condition from being met.
	problems func(Observation) problems
}

type problems = []*writv1.Problem

// reasonOf joins the messages of a precondition's problems for display. It returns "" if there are none.
func reasonOf(found problems) string {
	var messages []string
	for _, p := range found {
		messages = append(messages, p.GetMessage())
	}
	return strings.Join(shorten(messages), "; ")
}

// here returns a problem of the observing node, unless the reason is empty.
func (o Observation) here(code, reason string) problems {
	if reason == "" {
		return nil
	}
	return problems{problem.New(code, &writv1.Subject{Node: o.Node}, "%s", reason)}
}

// These constants name the preconditions of the guarantee that also appear in "writ cluster status".
const (
	NodesConnected  = "nodes_connected"
	ClocksAgree     = "clocks_agree"
	DiskSpace       = "disk_space"
	ZonesRedundant  = "zones_redundant"
	KindsCompatible = "kinds_compatible"
)

// preconditions returns all preconditions. Their names are metric labels that alerts refer to, so they must
// not change.
func preconditions() []precondition {
	return []precondition{
		{"effects_match_keys", clauseScope, "the consistency check finds as many effects as keys, and no inconsistency in the stores", true, found(verify.Recount)},
		{"window_agreed", clauseWindow, "this node's settings equal the contract's", true, windowAgreed},
		{"window_covers_retries", clauseWindow, "no kind's window is shorter than the time for which clients may retry", false, windowCovers},
		{"replicas_equal", clauseReplay, "all replicas of a shard have the same content at one index, so that any of them would replay the same", true, found(verify.Replicas)},
		{"leaders_known", clauseDegradation, "every shard has a leader", false, leadersKnown},
		{"meta_group", clauseDegradation, "the meta group answers", false, func(o Observation) problems { return o.here(problem.MetaUnavailable, o.Meta) }},
		{"replicas_complete", clauseDegradation, "every shard has all its voters, and they are alive and caught up", true, replicasComplete},
		{NodesConnected, clauseDegradation, "every node reaches the gRPC and Raft ports of every other live node directly", true, nodesConnected},
		{"storage_sound", clauseDegradation, "no replica is in quarantine or has failed", true, storageHealthy},
		{DiskSpace, clauseDegradation, "the data disk has enough free space, and the node is below its disk cap", true, diskSpace},
		{ClocksAgree, clauseDegradation, "the node's clock has not jumped, and is close to the clocks of most other nodes", true, func(o Observation) problems { return o.here(problem.ClockWrong, o.Clock) }},
		{KindsCompatible, clauseDegradation, "the node's binary can read the stored data of its kinds", true, func(o Observation) problems { return o.here(problem.KindsIncompatible, o.Kinds) }},
		{ZonesRedundant, advisory, "every shard keeps its majority if one zone is lost", false, zonesRedundant},
		{"sinks_ready", clauseDegradation, "the node has the connector and the secrets of every sink", true, sinksReady},
		{"lanes_agree", clauseBoundary, "both ends of every lane agree: nothing is applied that was not sent, nothing acknowledged that was not applied", true, found(verify.Phantom, verify.Lost, verify.Totals)},
	}
}

// reasonsShown is the maximum number of items, such as shards, that the message for an unmet precondition
// lists.
const reasonsShown = 5

// shorten keeps the first reasonsShown items, and replaces any others with one item, "and N more".
func shorten(items []string) []string {
	if over := len(items) - reasonsShown; over > 0 {
		return append(slices.Clip(items[:reasonsShown]), fmt.Sprintf("and %d more", over))
	}
	return items
}

// found returns the check for a precondition. The check fails while the audit of any shard reports an
// inconsistency in one of the given classes.
func found(kinds ...verify.Class) func(Observation) problems {
	return func(o Observation) (list problems) {
		for _, v := range o.Audits {
			for _, kind := range kinds {
				for _, f := range v.Findings[kind] {
					list = append(list, problem.New(problem.AuditFinding, &writv1.Subject{Shard: new(v.Shard)}, "shard %d: %s", v.Shard, f))
				}
			}
		}
		return sorted(list)
	}
}

func sorted(list problems) problems {
	slices.SortFunc(list, func(a, b *writv1.Problem) int { return strings.Compare(a.GetMessage(), b.GetMessage()) })
	return list
}

func diskSpace(o Observation) problems {
	return append(o.here(problem.DiskFull, o.Disk), o.here(problem.DiskCapReached, o.DiskCap)...)
}

const noContract = "the contract is not known yet"

func windowAgreed(o Observation) problems {
	switch {
	case o.Contract == nil:
		return o.here(problem.MetaUnavailable, noContract)
	case o.Drift != nil:
		return o.here(problem.ContractDiffers, o.Drift.Error())
	}
	return nil
}

func windowCovers(o Observation) (list problems) {
	if o.Contract == nil {
		return o.here(problem.MetaUnavailable, noContract)
	}
	horizon := time.Duration(o.Contract.GetRetryHorizon())
	for kind, window := range o.Windows {
		if window < horizon {
			list = append(list, problem.New(problem.WindowTooShort, &writv1.Subject{Kind: kind},
				"keys of kind %s are remembered for %v, clients may retry for %v", kind, window, horizon))
		}
	}
	return sorted(list)
}

func leadersKnown(o Observation) (list problems) {
	if len(o.Shards) == 0 {
		return o.here(problem.MetaUnavailable, "no shards are placed yet")
	}
	for _, s := range o.Shards {
		if s.Leader == "" {
			list = append(list, problem.New(problem.ShardNoLeader, &writv1.Subject{Shard: new(s.Shard)}, "shard %d has no leader", s.Shard))
		}
	}
	return list
}

func replicasComplete(o Observation) (list problems) {
	for _, s := range o.Shards {
		var reason string
		switch {
		case s.Missing != "":
			reason = s.Missing
		case s.Leads && s.Live < o.Replicate:
			reason = fmt.Sprintf("%d of %d voters are alive, %d are required", s.Live, s.Voters, o.Replicate)
		case !s.Leads && len(s.Dead) > 0: // a follower must rely on gossip to know which replicas are down
			reason = "not alive: " + strings.Join(s.Dead, ", ")
		case len(s.Behind) > 0 && s.Behind[0].Votes:
			reason = "the voter on " + s.Behind[0].Node + " is behind"
		default:
			continue
		}
		list = append(list, problem.New(problem.ShardDegraded, &writv1.Subject{Shard: new(s.Shard)}, "shard %d: %s", s.Shard, reason))
	}
	return list
}

func nodesConnected(o Observation) problems {
	var reasons []string
	for _, node := range o.LargePacketLoss {
		reasons = append(reasons, fmt.Sprintf("the link between %s and %s loses large packets: check the MTU of its path", min(o.Node, node), max(o.Node, node)))
	}
	for i, l := range o.BrokenLinks {
		alike := func(j int) bool {
			return j >= 0 && j < len(o.BrokenLinks) && o.BrokenLinks[j].GetTo() == l.GetTo() && o.BrokenLinks[j].GetVia() == l.GetVia()
		}
		what := "the gRPC port of " + l.GetTo()
		switch {
		case alike(i - 1):
			continue
		case alike(i + 1):
			what = l.GetTo()
		case l.GetPort() == nodev1.Link_RAFT:
			what = "the Raft port of " + l.GetTo()
		}
		if l.GetVia() != "" {
			reasons = append(reasons, fmt.Sprintf("cannot reach %s directly, and goes through %s", what, l.GetVia()))
			continue
		}
		reason := fmt.Sprintf("cannot reach %s, directly or through another node", what)
		if led := slices.IndexFunc(o.Shards, func(s ObservedShard) bool { return s.Leader == l.GetTo() }); led >= 0 {
			reason += fmt.Sprintf(", and %s leads shard %d", l.GetTo(), o.Shards[led].Shard)
		}
		reasons = append(reasons, reason)
	}
	return o.here(problem.NodesDisconnected, strings.Join(shorten(reasons), "; "))
}

func storageHealthy(o Observation) (list problems) {
	for _, s := range o.Shards {
		if s.Problem != "" {
			list = append(list, problem.New(problem.ReplicaFailed, &writv1.Subject{Node: o.Node, Shard: new(s.Shard)}, "shard %d: %s", s.Shard, s.Problem))
		}
	}
	return list
}

func sinksReady(o Observation) (list problems) {
	for _, s := range o.Sinks {
		for _, reason := range s.GetProblems() {
			list = append(list, problem.New(problem.SinkNotReady, &writv1.Subject{Node: o.Node, Sink: s.GetName()}, "sink %s: %s", s.GetName(), reason))
		}
	}
	return list
}
