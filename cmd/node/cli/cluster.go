package cli

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
	"time"

	"writ/base/problem"
	"writ/internal/tools/adminclient"
	nodev1 "writ/proto/writ/node/v1"
	writv1 "writ/proto/writ/v1"
	"writ/sharding/cluster"
)

// clusterCommand groups the subcommands that manage nodes and shards.
type clusterCommand struct {
	Init    clusterInitCommand    `cmd:"" calls:"node.v1.AdminService/Init" help:"Form a new cluster, once all initial nodes are running on empty data directories. It changes nothing in a cluster that exists."`
	Status  clusterStatusCommand  `cmd:"" help:"Show the cluster's problems, nodes and shards."`
	Nodes   clusterNodesCommand   `cmd:"" help:"List the nodes with their zones and states."`
	Shards  clusterShardsCommand  `cmd:"" help:"List the shards with their replicas, leaders and hash ranges."`
	CanStop clusterCanStopCommand `cmd:"" help:"Check whether a node can stop now without costing a shard or the meta group its majority. Exits with 0 if it can, and with 3 if it cannot."`
	Rollout clusterRolloutCommand `cmd:"" help:"Replace the outdated pods of a StatefulSet, one at a time. The Helm chart runs this in a pod."`
	Accept  clusterAcceptCommand  `cmd:"" help:"List the changes because of which a node refuses to serve, or accept that it will misread stored data."`
	Drain   clusterDrainCommand   `cmd:"" calls:"node.v1.AdminService/SetNodeState" help:"Move all leaderships off a node and place nothing new on it. It keeps its replicas. Before a stop, this is needed only for calls of over 30 seconds that no other node can take over."`
	Remove  clusterRemoveCommand  `cmd:"" calls:"node.v1.AdminService/SetNodeState" help:"Permanently remove a node from the cluster."`
	Move    clusterMoveCommand    `cmd:"" calls:"node.v1.AdminService/MoveShard" help:"Move a shard's replica, or its leadership, to another node."`
	Split   clusterSplitCommand   `cmd:"" calls:"node.v1.AdminService/Split" help:"Split shards while the cluster serves, cancel splits, or set when shards split automatically."`
	Compact clusterCompactCommand `cmd:"" calls:"node.v1.AdminService/CompactReplica" help:"Rewrite the shard files while the cluster serves, to return free space to the file system."`
	Recover clusterRecoverCommand `cmd:"" help:"Build a new cluster from the surviving data directories after a majority of nodes is permanently lost."`
	Resume  clusterResumeCommand  `cmd:"" calls:"node.v1.AdminService/Resume" help:"Make a restored or recovered cluster replace the old one: admit clients, and resume events, sinks, sources and timers."`
	Stage   clusterStageCommand   `cmd:"" calls:"node.v1.AdminService/Stage" help:"Let a restored or recovered cluster execute commands without replacing the old one, for staging or a rehearsal."`
	Upgrade clusterUpgradeCommand `cmd:"" calls:"node.v1.AdminService/Upgrade" help:"Activate the newest data format that all nodes support. After this, no node can be rolled back to the previous version."`
}

// statusFlags are the flags of subcommands that print a status.
type statusFlags struct {
	target      `embed:""`
	reportFlags `embed:""`
}

// nodeListFlags are the flags of subcommands that list nodes.
type nodeListFlags struct {
	statusFlags `embed:""`
	All         bool `help:"Also count and list the removed nodes that are down and hold no replicas. --json always has them."`
}

// nodes returns the names of the nodes to list, sorted.
func (f *nodeListFlags) nodes(s *nodev1.StatusResponse) []string {
	names := slices.Sorted(maps.Keys(s.GetMeta().GetNodes()))
	return slices.DeleteFunc(names, func(name string) bool { return !f.All && adminclient.IsGone(s, name) })
}

// clusterStatusCommand prints the cluster's status as one node sees it.
type clusterStatusCommand struct {
	nodeListFlags `embed:""`
}

func (c *clusterStatusCommand) report(ctx context.Context, std streams) (any, error) {
	s, err := c.cluster.StatusWith(ctx, &nodev1.StatusRequest{Links: true})
	if err != nil {
		return nil, err
	}
	if warnIfUnknown(std.out, s) {
		printProblemList(std.out, s.GetProblems())
		printNodes(std.out, s, c.nodes(s))
		return s, nil
	}
	fmt.Fprintf(std.out, "cluster %s, %s, %s, replication %d, meta leader %s (as %s sees it)\n",
		s.GetClusterId(), count(len(c.nodes(s)), "node"), count(len(s.GetMeta().GetShards()), "shard"), s.GetMeta().GetReplication(), cmp.Or(s.GetMetaLeader(), "unknown"), s.GetNode())
	printProblemList(std.out, s.GetProblems())
	printClockSpread(std.out, s)
	fmt.Fprintln(std.out, formatLine(s))
	fmt.Fprintf(std.out, "time zone rules %s (on %s)\n", cmp.Or(s.GetTimeZones(), "unknown"), s.GetNode())
	fmt.Fprintln(std.out, autoSplitLine(cluster.AutoSplitOf(s.GetMeta())))
	printSplits(std.out, s)
	fmt.Fprintln(std.out, restoredLine(s.GetMeta()))
	printNodes(std.out, s, c.nodes(s))
	fmt.Fprintln(std.out)
	printShards(std.out, s)
	return s, nil
}

// warnIfUnknown prints a line and returns true if the node does not know its cluster, which would otherwise look empty.
func warnIfUnknown(w io.Writer, s *nodev1.StatusResponse) bool {
	if len(s.GetMeta().GetNodes()) > 0 {
		return false
	}
	fmt.Fprintf(w, "cluster %s: its nodes, shards and format are unknown (as %s sees it), and \"writ health\" says why\n", cmp.Or(s.GetClusterId(), "unknown"), s.GetNode())
	return true
}

// problemsShown limits the lines for one group of problems.
const problemsShown = 8

// printProblemList prints a line for each problem. Each group ends with its severity, code and runbook entry.
func printProblemList(w io.Writer, list []*writv1.Problem) {
	for _, group := range problem.Groups(list) {
		for _, p := range group[:min(len(group), problemsShown)] {
			fmt.Fprintf(w, "%s: %s\n", problem.Topic(p), oneLine(problem.Text(p)))
		}
		if more := len(group) - problemsShown; more > 0 {
			fmt.Fprintf(w, "  and %d more, which --json lists\n", more)
		}
		fmt.Fprintf(w, "  %s (%s): %s. See %s\n", problem.Severity(group[0]), group[0].GetCode(), oneLine(group.Title()), group[0].GetRunbook())
	}
}

func printClockSpread(w io.Writer, s *nodev1.StatusResponse) {
	offsets := []time.Duration{0}
	for _, m := range s.GetMembers() {
		if m.ClockOffsetNanos != nil {
			offsets = append(offsets, time.Duration(m.GetClockOffsetNanos()))
		}
	}
	if len(offsets) > 1 {
		spread := time.Time{}.Add(slices.Max(offsets)).Sub(time.Time{}.Add(slices.Min(offsets))) // Time.Sub saturates instead of overflowing
		fmt.Fprintf(w, "clocks of %d nodes differ by up to %v\n", len(offsets), spread.Round(time.Millisecond))
	}
}

// clusterNodesCommand lists the nodes.
type clusterNodesCommand struct {
	nodeListFlags `embed:""`
}

func (c *clusterNodesCommand) report(ctx context.Context, std streams) (any, error) {
	s, err := c.cluster.Status(ctx)
	if err != nil {
		return nil, err
	}
	warnIfUnknown(std.err, s)
	printNodes(std.out, s, c.nodes(s))
	return s.GetMeta(), nil
}

// clusterShardsCommand lists the shards and their replicas.
type clusterShardsCommand struct {
	statusFlags `embed:""`
}

func (c *clusterShardsCommand) report(ctx context.Context, std streams) (any, error) {
	s, err := c.cluster.Status(ctx)
	if err != nil {
		return nil, err
	}
	warnIfUnknown(std.err, s)
	printShards(std.out, s)
	return s, nil
}

func printNodes(w io.Writer, s *nodev1.StatusResponse, names []string) {
	replicas, leads := map[string]int{}, map[string]int{}
	for _, p := range s.GetMeta().GetShards() {
		for _, r := range p.GetReplicas() {
			replicas[r.GetNode()]++
		}
	}
	for _, sh := range s.GetShards() {
		leads[sh.GetLeader()]++
	}
	table := newTable(w, "NODE", "STATE", "ALIVE", "ZONE", "REPLICAS", "LEADS", "META", "FORMATS", "GRPC", "INCARNATION", "BUILD")
	for _, name := range names {
		n, m := s.GetMeta().GetNodes()[name], adminclient.MemberOf(s, name)
		table.row(name, strings.ToLower(n.GetState().String()), yesNo(m.GetAlive()),
			cmp.Or(n.GetZone(), "-"), replicas[name], leads[name], metaRole(s, name), formatRange(n.GetFormatMax()), cmp.Or(m.GetGrpc(), "-"), n.GetIncarnation(), cmp.Or(m.GetBuild(), "-"))
	}
	table.end()
}

// metaRole returns a node's role in the meta group.
func metaRole(s *nodev1.StatusResponse, node string) string {
	switch {
	case slices.Contains(s.GetMetaVoters(), node):
		return "voter"
	case slices.Contains(s.GetMetaLearners(), node):
		return "learner"
	}
	return "-"
}

func printShards(w io.Writer, s *nodev1.StatusResponse) {
	local := map[uint32]*nodev1.ShardStatus{}
	for _, sh := range slices.Concat(s.GetShards(), s.GetChildren()) {
		local[sh.GetShard()] = sh
	}
	table := newTable(w, "SHARD", "LEADER", "PREFERRED", "TERM", "REPLICAS", "VOTERS", "LEARNERS", "APPLIED", "RANGE", "STATE")
	places, sealed := withChildren(s.GetMeta(), local)
	for _, p := range places {
		sh := local[p.GetShard()]
		state := cmp.Or(sh.GetState(), "elsewhere")
		if sealed[p.GetShard()] {
			state = "sealed"
		} else if state == "serving" && sh.GetLeader() == "" {
			state = "no leader" // the replica is healthy, but the shard cannot serve
		}
		if sh.GetReason() != "" {
			state += ": " + sh.GetReason()
		}
		table.row(p.GetShard(), cmp.Or(sh.GetLeader(), "-"), cmp.Or(p.GetPreferred(), "-"), sh.GetTerm(),
			strings.Join(adminclient.PlacedOn(p), ","), cmp.Or(strings.Join(sh.GetVoters(), ","), "-"), cmp.Or(strings.Join(sh.GetLearners(), ","), "-"), sh.GetAppliedIndex(),
			fmt.Sprintf("%04x-%04x", p.GetRangeFirst()>>48, p.GetRangeLast()>>48), state)
	}
	table.end()
	if s.GetMeta().GetNodes()[s.GetNode()].GetState() == nodev1.NodeEntry_REMOVED {
		fmt.Fprintf(w, "\n%s has been removed and no longer receives updates: ask another node with --addr\n", s.GetNode())
	}
	if slices.ContainsFunc(s.GetShards(), func(sh *nodev1.ShardStatus) bool { return sh.GetState() == "quarantined" }) {
		fmt.Fprintln(w, "\nA quarantined replica is replaced immediately. If the replacement is also damaged, the next one is created after --dead-grace (default 5m). Check the node's disk.")
	}
}

func yesNo(b bool) string {
	if b {
		return "yes"
	}
	return "no"
}
