package background

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"writ/actors/sink"
	"writ/base/metastate"
	"writ/base/problem"
	"writ/internal/node/localnode"
	"writ/internal/services/guarantee"
	nodev1 "writ/proto/writ/node/v1"
	writv1 "writ/proto/writ/v1"
)

// These limits are those of the corresponding alerts.
const (
	capNearPercent = 80
	maxBackupAge   = 26 * time.Hour
	maxLogAge      = 5 * time.Minute
	maxSplitPhase  = time.Hour
)

// nodeProblems lists this node's slowness and caps, the nodes that are down, and mixed builds.
func (w *Watcher) nodeProblems(p *localnode.Parts, state *nodev1.MetaState) (list []*writv1.Problem) {
	n, here := w.node, &writv1.Subject{Node: w.node.ID}
	s := n.Slowness.Status()
	if s.Cause != "" {
		list = append(list, problem.New(problem.NodeSlow, here, "%s", s.Reason))
	}
	if saturation := n.DiskLoad.Saturation(); saturation != "" {
		list = append(list, problem.New(problem.CommitsSlow, here, "%s", saturation))
	} else if s.LongSyncs && s.Cause == "" {
		list = append(list, problem.New(problem.CommitsSlow, here, "its disk is slow: the latest syncs took %v, and no majority of its peers is far faster", s.Sync.Round(time.Millisecond)))
	}
	if c := n.MemoryCap; c.Reached() {
		list = append(list, problem.New(problem.MemoryCapReached, here, "it uses %d MiB of its cap of %d MiB (--memory-max-mb), and refuses commands", c.Used()>>20, c.Max>>20))
	}
	if c := n.DiskCap; !c.Reached() && c.Used() > c.Max/100*capNearPercent {
		list = append(list, problem.New(problem.DiskCapNear, here, "it uses %d MiB of its cap of %d MiB (--disk-max-mb)", c.Used()>>20, c.Max>>20))
	}
	if reason := n.StaleSeeds(""); reason != "" {
		list = append(list, problem.New(problem.SeedsStale, here, "none of its seeds leads to a member: %s. Name current nodes in its --join, and restart it", reason))
	}
	list = slices.Concat(list, w.copyProblems(p), w.upkeepProblems(p))
	nodesByBuild := map[string][]string{}
	for _, name := range slices.Sorted(maps.Keys(state.GetNodes())) {
		switch m, _ := n.Gossip.Lookup(name); {
		case state.GetNodes()[name].GetState() == nodev1.NodeEntry_REMOVED:
		case !n.Alive(name):
			list = append(list, guarantee.NodeDown(name))
		default:
			nodesByBuild[m.Build] = append(nodesByBuild[m.Build], name)
		}
	}
	if len(nodesByBuild) > 1 {
		var builds []string
		for _, build := range slices.Sorted(maps.Keys(nodesByBuild)) {
			builds = append(builds, fmt.Sprintf("%s on %s", cmp.Or(build, "an unknown build"), strings.Join(nodesByBuild[build], ", ")))
		}
		list = append(list, problem.New(problem.MixedBuilds, nil, "the nodes run different builds: %s", strings.Join(builds, "; ")))
	}
	return list
}

// upkeepProblems lists this node's shard files that cannot be merged or converted.
func (w *Watcher) upkeepProblems(p *localnode.Parts) (list []*writv1.Problem) {
	for _, r := range p.Host.Replicas() {
		if err := r.Upkeep(); err != nil {
			subject := &writv1.Subject{Node: w.node.ID, Shard: new(r.Shard())}
			list = append(list, problem.New(problem.UpkeepBlocked, subject, "the file of shard %d works, but %v", r.Shard(), err))
		}
	}
	return list
}

// lagProblems lists the replicas of a shard that are behind.
func lagProblems(s guarantee.ObservedShard) (list []*writv1.Problem) {
	for _, r := range s.Behind {
		which := "replica"
		if !r.Votes {
			which = "new replica"
		}
		list = append(list, problem.New(problem.ReplicaBehind, &writv1.Subject{Node: r.Node, Shard: new(s.Shard)},
			"its %s of shard %d is %v behind", which, s.Shard, r.Lag.Round(time.Second)))
	}
	return list
}

// metaProblems lists the problems that follow from the meta state.
func metaProblems(state *nodev1.MetaState, now time.Time) []*writv1.Problem {
	list := problem.Pauses(state)
	age := func(nanos int64) time.Duration { return now.Sub(time.Unix(0, nanos)).Round(time.Second) }
	if metastate.TimersHeld(metastate.LatestRestore(state)) {
		list = append(list, problem.New(problem.TimersHeld, nil, "no timer fires until the restored cluster is resumed, and its lanes and sources have caught up"))
	}
	if crashes := state.GetCrashes(); len(crashes) > 0 {
		list = append(list, problem.New(problem.HandlerCrashed, nil, `in flight during the latest crash: %s. See "writ crashes list"`, crashes[0].GetWhat()))
	}
	if at := state.GetBackups().GetBackup(); at != 0 && age(at) > maxBackupAge {
		list = append(list, problem.New(problem.BackupOld, nil, "the last backup was made %v ago", age(at)))
	}
	if at := state.GetBackups().GetLog(); at != 0 && age(at) > maxLogAge {
		list = append(list, problem.New(problem.BackupLogBehind, nil, "the log was last archived %v ago", age(at)))
	}
	for _, s := range state.GetSplits() {
		if took := age(s.GetSince()); took > maxSplitPhase || s.GetPhase() == nodev1.Split_SEALING && took > lateAfter {
			list = append(list, problem.New(problem.SplitStuck, &writv1.Subject{Shard: new(s.GetParent())},
				"the split of shard %d has been %s for %v", s.GetParent(), strings.ToLower(s.GetPhase().String()), took))
		}
	}
	return list
}

// sinkProblems lists the sinks that lack a definition, or whose calls fail.
func (w *Watcher) sinkProblems(sinks []sink.Status) (list []*writv1.Problem) {
	for _, name := range w.node.Sinks.Missing() {
		if err := w.node.Sinks.Unusable(name); err != nil {
			list = append(list, problem.New(problem.SinkNotReady, &writv1.Subject{Sink: name}, "sink %s: %v", name, err))
			continue
		}
		list = append(list, problem.New(problem.SinkNotReady, &writv1.Subject{Sink: name}, `sink %s is declared, but not defined: see "writ sinks set --help"`, name))
	}
	for _, s := range sinks {
		if s.GetExposure() != "" {
			list = append(list, problem.New(problem.CredentialsExposed, &writv1.Subject{Sink: s.GetName()}, "sink %s: %s", s.GetName(), s.GetExposure()))
		}
		if s.Failure != "" && !s.GetDefinition().GetPaused() {
			list = append(list, problem.New(problem.SinkFailing, &writv1.Subject{Node: w.node.ID, Sink: s.GetName()}, "sink %s: %s", s.GetName(), s.Failure))
		}
	}
	return list
}
