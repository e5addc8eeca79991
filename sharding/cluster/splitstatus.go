package cluster

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	nodev1 "writ/proto/writ/node/v1"
)

// DescribeSplits asks the nodes that take part in splits for their progress, and returns a status for each
// split.
func DescribeSplits(ctx context.Context, s *nodev1.MetaState, reporter Reporter) []*nodev1.SplitStatus {
	reports := map[string][]*nodev1.ShardStatus{}
	for _, split := range s.GetSplits() {
		for _, node := range holders(placeOf(s, split.GetParent())) {
			reports[node] = nil
		}
	}
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	nodes := slices.Collect(maps.Keys(reports))
	answers, errs := make([][]*nodev1.ShardStatus, len(nodes)), make([]error, len(nodes))
	each(len(nodes), func(i int) { answers[i], errs[i] = reporter.Shards(ctx, nodes[i]) })
	for i, node := range nodes {
		reports[node] = answers[i]
		if errs[i] != nil {
			delete(reports, node)
		}
	}
	var list []*nodev1.SplitStatus
	for _, split := range s.GetSplits() {
		list = append(list, describeSplit(s, split, reports))
	}
	return list
}

func describeSplit(s *nodev1.MetaState, split *nodev1.Split, reports map[string][]*nodev1.ShardStatus) *nodev1.SplitStatus {
	status := &nodev1.SplitStatus{Parent: split.GetParent(), Replicas: map[string]*nodev1.SplitProgress{}}
	nodes := holders(placeOf(s, split.GetParent()))
	var waits []string
	for _, node := range nodes {
		report, answers := reports[node]
		progress := reportOf(report, split.GetParent()).GetSplit()
		if progress != nil {
			status.Replicas[node] = progress
		}
		switch {
		case !answers:
			waits = append(waits, node+" does not answer")
		case !running(split):
		case progress.GetProblem() != "":
			waits = append(waits, node+": "+progress.GetProblem())
		case progress.GetStage() < nodev1.SplitProgress_READY:
			waits = append(waits, fmt.Sprintf("%s has copied %d%%", node, progress.GetPercent()))
		}
	}
	before := slices.IndexFunc(s.GetSplits(), func(other *nodev1.Split) bool {
		return running(other) && slices.ContainsFunc(holders(other.GetChildren()[0]), func(node string) bool { return slices.Contains(nodes, node) })
	})
	what := "the copies"
	switch {
	case split.GetPhase() == nodev1.Split_SEALING:
		what = "the leaders of the new shards"
	case running(split):
	case before >= 0:
		what = fmt.Sprintf("the split of shard %d", s.GetSplits()[before].GetParent())
	default:
		what = "a leader, and for all replicas to be healthy and in place"
	}
	status.WaitingFor = what
	if len(waits) > 0 {
		status.WaitingFor += " (" + strings.Join(waits, "; ") + ")"
	}
	return status
}
