package guarantee

import (
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"writ/base/problem"
	nodev1 "writ/proto/writ/node/v1"
)

// minRedundant is the smallest number of replicas that can lose one and keep a majority.
const minRedundant = 3

// zonesRedundant checks that every shard would keep its majority if one zone were lost. It returns a
// description of the zones that fail this check, or nil if nothing is wrong. The description also names the
// nodes that have no zone, but only in a cluster of more than minRedundant nodes, where zones influence the
// placement of replicas.
func zonesRedundant(o Observation) problems {
	var reasons, zoneless []string
	nodes := 0
	for name, entry := range o.State.GetNodes() {
		if entry.GetState() == nodev1.NodeEntry_REMOVED {
			continue
		}
		nodes++
		if entry.GetZone() == "" {
			zoneless = append(zoneless, name)
		}
	}
	if nodes > minRedundant && len(zoneless) > 0 {
		slices.Sort(zoneless)
		reasons = append(reasons, fmt.Sprintf("%d of %d nodes have no zone (%s), so a shard's majority may be in one: restart them with --zone",
			len(zoneless), nodes, strings.Join(shorten(zoneless), ", ")))
	}
	atRisk := shardsAtRisk(o.State)
	for _, zone := range slices.Sorted(maps.Keys(atRisk)) {
		reasons = append(reasons, fmt.Sprintf("losing zone %q would cost %d of %d shards their majority (%s): run nodes in at least three zones",
			zone, len(atRisk[zone]), len(o.State.GetShards()), strings.Join(shorten(atRisk[zone]), ", ")))
	}
	if len(reasons) == 0 {
		return nil
	}
	return problems{problem.New(problem.ZonesAtRisk, nil, "%s", strings.Join(shorten(reasons), "; "))}
}

// shardsAtRisk returns, by zone, the shards that have at least half of their replicas in that zone.
func shardsAtRisk(state *nodev1.MetaState) map[string][]string {
	atRisk := map[string][]string{}
	for _, shard := range state.GetShards() {
		replicas, inZone := len(shard.GetReplicas()), map[string]int{}
		for _, r := range shard.GetReplicas() {
			inZone[state.GetNodes()[r.GetNode()].GetZone()]++
		}
		for zone, n := range inZone {
			if zone != "" && replicas >= minRedundant && 2*n >= replicas {
				atRisk[zone] = append(atRisk[zone], strconv.FormatUint(uint64(shard.GetShard()), 10))
			}
		}
	}
	return atRisk
}
