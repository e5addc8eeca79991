package rollout

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"writ/internal/tools/adminclient"
	nodev1 "writ/proto/writ/node/v1"
)

// CheckPods returns an error if a StatefulSet with the given number of pods has none for a node that the cluster needs. If
// it cannot ask the nodes, it refuses only fewer pods than exist, because any other change may be their repair.
func (r *Rollout) CheckPods(ctx context.Context, pods int) error {
	if r.Cluster == nil {
		return r.checkUnasked(ctx, pods, "the nodes cannot be asked")
	}
	asking, cancel := context.WithTimeout(ctx, askTimeout)
	defer cancel()
	s, err := adminclient.Ask(asking, r.Cluster, nodev1.NewAdminServiceClient, nodev1.AdminServiceClient.Status, &nodev1.StatusRequest{})
	switch names, needed := r.leftOut(s, pods); {
	case err != nil:
		return r.checkUnasked(ctx, pods, adminclient.Plain(err.Error()))
	case len(s.GetMeta().GetNodes()) == 0:
		return r.checkUnasked(ctx, pods, s.GetNode()+" has not joined a cluster")
	case len(names) > 0:
		return fmt.Errorf(`nodes=%d leaves no pod for %s, which the cluster still needs: upgrade with nodes=%d, or first complete "writ cluster remove" for each. %s`,
			pods, strings.Join(names, ", "), needed, seeRefusals)
	}
	_, err = fmt.Fprintln(r.Out, "every node that the cluster needs has a pod")
	return err
}

const seeRefusals = "See docs/operate/kubernetes.md#a-refused-upgrade-or-rollback"

// checkUnasked looks for surplus pods by their names in DNS, which needs neither a token nor a Role. It tries several,
// because a pod that is not scheduled has no name there.
func (r *Rollout) checkUnasked(ctx context.Context, pods int, why string) error {
	const tried = 8
	for ordinal := pods; r.Resolves != nil && ordinal < pods+tried; ordinal++ {
		if pod := fmt.Sprint(r.StatefulSet, "-", ordinal); r.Resolves(ctx, pod+"."+r.StatefulSet+"-nodes") {
			return fmt.Errorf("nodes=%d would stop the pod %s, and it is not known whether the cluster needs it (%s): keep the number of nodes until they can be asked. %s",
				pods, pod, why, seeRefusals)
		}
	}
	_, err := fmt.Fprintln(r.Out, "warning: not checked whether every member of the cluster has a pod:", why)
	return err
}

// leftOut returns the needed nodes beyond the given number of pods, and the number that would include them.
func (r *Rollout) leftOut(s *nodev1.StatusResponse, pods int) (names []string, needed int) {
	for _, name := range slices.Sorted(maps.Keys(s.GetMeta().GetNodes())) {
		suffix, own := strings.CutPrefix(name, r.StatefulSet+"-")
		if ordinal, err := strconv.Atoi(suffix); own && err == nil && ordinal >= pods && isNeeded(s, name) {
			names = append(names, name)
			needed = max(needed, ordinal+1)
		}
	}
	return names, needed
}

// isNeeded reports whether a node runs and has not been removed completely, or is down and still has a vote.
func isNeeded(s *nodev1.StatusResponse, node string) bool {
	if slices.ContainsFunc(s.GetMembers(), func(m *nodev1.MemberStatus) bool { return m.GetName() == node && m.GetAlive() }) {
		return s.GetMeta().GetNodes()[node].GetState() != nodev1.NodeEntry_REMOVED || adminclient.HoldsOf(s, node) > 0
	}
	holders := slices.Clone(s.GetMetaVoters())
	for _, place := range s.GetMeta().GetShards() {
		holders = append(holders, adminclient.ShardOf(s, place.GetShard()).GetVoters()...)
		for _, replica := range place.GetReplicas() {
			holders = append(holders, replica.GetNode())
		}
	}
	return slices.Contains(holders, node)
}
