package server

import (
	"cmp"
	"context"
	"time"

	"writ/base/metastate"
	"writ/base/model"
	"writ/base/syncutil"
	"writ/internal/services/backup/restore"
	nodev1 "writ/proto/writ/node/v1"
)

// Stage implements AdminService.
func (a *admin) Stage(ctx context.Context, _ *nodev1.StageRequest) (*nodev1.StageResponse, error) {
	return &nodev1.StageResponse{}, a.Meta.Update(ctx, restore.Stage)
}

// checkResumable returns an error while a restored cluster lacks replicas, or the old cluster is running.
func (a *admin) checkResumable(ctx context.Context) error {
	status, err := a.Status(ctx, &nodev1.StatusRequest{})
	if err != nil {
		return err
	}
	reason := a.node.FormerMajority()
	for _, s := range status.GetShards() {
		reason = cmp.Or(reason, a.UnderReplicated(s.GetShard(), len(s.GetVoters())))
	}
	if reason != "" {
		return model.Errorf(model.NotExecuted, "%s", reason)
	}
	return nil
}

// outwaitFastClocks waits until the present is later than every issued_at that the old cluster can have accepted,
// provided that it had stopped when the call began.
func (a *admin) outwaitFastClocks(ctx context.Context) error {
	if err := a.checkResumable(ctx); err != nil {
		return err
	}
	longest := time.Duration(a.Meta.State().GetContract().GetWindow())
	for def := range a.node.Registry.All() {
		longest = max(longest, a.Window(def.Name()))
	}
	if !syncutil.Sleep(ctx, metastate.Allowance(longest)) {
		return model.Errorf(model.NotExecuted, "the call has ended before the cluster was resumed")
	}
	return a.checkResumable(ctx)
}

// Resume implements AdminService.
func (a *admin) Resume(ctx context.Context, req *nodev1.ResumeRequest) (res *nodev1.ResumeResponse, err error) {
	if err := a.node.checkShardsKnown(); err != nil { // it cannot tell yet whether it must wait
		return nil, err
	}
	if a.Restore().GetPaused() {
		if err := a.outwaitFastClocks(ctx); err != nil {
			return nil, err
		}
	}
	err = a.Meta.Update(ctx, func(s *nodev1.MetaState) error {
		// The current time becomes the fence time, up to which the old cluster is assumed to have executed
		// commands. If that time were in the future, the cluster would refuse all new commands.
		now, err := a.node.Clocks.TrustedTime()
		if err != nil {
			return model.Errorf(model.NotExecuted, "node %s cannot set the fence time: %v", a.node.ID, err)
		}
		res, err = restore.Resume(s, req, now)
		return err
	})
	return res, err
}
