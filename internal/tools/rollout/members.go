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

// CheckPods returns an error if a StatefulSet with the given number of pods has none for a node that the cluster needs. It
// passes if it cannot ask the nodes, because the change that it guards may be their repair.
func (r *Rollout) CheckPods(ctx context.Context, pods int) error {
	const unchecked = "warning: not checked whether every member of the cluster has a pod:"
	if r.Cluster == nil {
		_, err := fmt.Fprintln(r.Out, unchecked, "the nodes cannot be asked")
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, askTimeout)
	defer cancel()
	s, err := adminclient.Ask(ctx, r.Cluster, nodev1.NewAdminServiceClient, nodev1.AdminServiceClient.Status, &nodev1.StatusRequest{})
	switch names, needed := r.leftOut(s, pods); {
	case err != nil:
		_, err = fmt.Fprintln(r.Out, unchecked, adminclient.Plain(err.Error()))
	case len(s.GetMeta().GetNodes()) == 0:
		_, err = fmt.Fprintln(r.Out, unchecked, s.GetNode(), "has not joined a cluster")
	case len(names) > 0:
		err = fmt.Errorf(`nodes=%d leaves no pod for %s, which the cluster still needs: upgrade with nodes=%d, or first complete "writ cluster remove" for each. See docs/operate/kubernetes.md#a-refused-upgrade-or-rollback`,
			pods, strings.Join(names, ", "), needed)
	default:
		_, err = fmt.Fprintln(r.Out, "every node that the cluster needs has a pod")
	}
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
