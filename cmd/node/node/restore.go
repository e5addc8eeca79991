package node

import (
	"context"
	"fmt"
	"strings"

	"writ/actors/entity"
	"writ/internal/backup/restore"
	nodev1 "writ/proto/writ/node/v1"
	"writ/sharding/cluster"
)

// restored is the restore that the cluster began with, or nil.
func (p *parts) restored() *nodev1.Restore {
	if p.meta == nil {
		return nil
	}
	return restore.Latest(p.meta.State())
}

func (p *parts) restoredAt() int64 { return p.restored().GetRestoredAt() }

// spreading says that a restored shard has not reached the initial nodes yet, "" if it has.
// Until then an answer would rest on one disk, where the operator counts on three.
func (p *parts) spreading(shard uint32, voters int) string {
	if want := min(p.initialNodes, int(p.meta.State().GetReplication())); voters < want && p.restored().GetPaused() {
		return fmt.Sprintf("restored shard %d has %d of %d replicas so far: the other initial nodes must run, on empty directories", shard, voters, want)
	}
	return ""
}

// Resume implements AdminService.
func (a *admin) Resume(ctx context.Context, req *nodev1.ResumeRequest) (*nodev1.ResumeResponse, error) {
	return atMetaLeader(ctx, a, req, nodev1.AdminServiceClient.Resume, func(p *parts) (res *nodev1.ResumeResponse, err error) {
		status, err := a.Status(ctx, &nodev1.StatusRequest{})
		if err != nil {
			return nil, err
		}
		for _, s := range status.GetShards() {
			if reason := p.spreading(s.GetShard(), len(s.GetVoters())); reason != "" {
				return nil, entity.Errorf(entity.NotExecuted, "%s", reason)
			}
		}
		err = p.meta.Update(ctx, func(s *nodev1.MetaState) (err error) {
			res, err = restore.Resume(s, req)
			return err
		})
		return res, err
	})
}

// checkReplaced ends a node that meets the cluster which has replaced its own. If a majority
// came back after all, both would execute the same keys.
func (n *Node) checkReplaced() error {
	for id, names := range n.gossip.ForeignNodes() {
		if cluster.Replaces(id, n.clusterID()) {
			return fmt.Errorf("data directory %s is of cluster %s, which a forced recovery has replaced by cluster %s (%s): keep the directory, which may hold what is missing there, and start this node on an empty one",
				n.cfg.Dir, n.clusterID(), id, strings.Join(names, ", "))
		}
	}
	return nil
}

// CheckID refuses what cannot be the name of a node.
func CheckID(id string) error {
	if !nodeName.MatchString(id) {
		return fmt.Errorf("id %q: a node's name is 1 to 63 letters, digits, '.', '_' or '-', and begins with a letter or digit", id)
	}
	return nil
}
