package server

import (
	"context"

	"writ/actors/entity"
	"writ/internal/node/localnode"
	"writ/internal/services/backup/restore"
	nodev1 "writ/proto/writ/node/v1"
)

// Resume implements AdminService.
func (a *admin) Resume(ctx context.Context, req *nodev1.ResumeRequest) (*nodev1.ResumeResponse, error) {
	return atMetaLeader(ctx, a, req, nodev1.AdminServiceClient.Resume, func(p *localnode.Parts) (res *nodev1.ResumeResponse, err error) {
		status, err := a.Status(ctx, &nodev1.StatusRequest{})
		if err != nil {
			return nil, err
		}
		for _, s := range status.GetShards() {
			if reason := p.UnderReplicated(s.GetShard(), len(s.GetVoters())); reason != "" {
				return nil, entity.Errorf(entity.NotExecuted, "%s", reason)
			}
		}
		err = p.Meta.Update(ctx, func(s *nodev1.MetaState) error {
			// The current time becomes the fence time, up to which the old cluster is assumed to have executed
			// commands. If that time were in the future, the cluster would refuse all new commands.
			now, err := a.node.Clocks.TrustedTime()
			if err != nil {
				return entity.Errorf(entity.NotExecuted, "node %s cannot set the fence time: %v", a.node.ID, err)
			}
			res, err = restore.Resume(s, req, now)
			return err
		})
		return res, err
	})
}
