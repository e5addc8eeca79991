package adminclient

import (
	"cmp"
	"context"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/status"

	"writ/actors/client"
	"writ/base/metastate"
	"writ/base/model"
	"writ/base/syncutil"
	"writ/internal/services/backup/restore"
	"writ/internal/services/guarantee"
	nodev1 "writ/proto/writ/node/v1"
	"writ/sharding/cluster"
)

// planMetaChange plans a change of the meta state whose request cannot ask for a dry run. A dry run calls preview with a
// copy of that state instead.
func planMetaChange[Req, Res any](c *Cluster, method func(nodev1.AdminServiceClient, context.Context, *Req, ...grpc.CallOption) (*Res, error),
	req *Req, preview func(*nodev1.MetaState) (*Res, error),
) Operation[*Res] {
	return func(ctx context.Context, dryRun bool) (*Res, error) {
		if !dryRun {
			return method(c.Admin(), ctx, req)
		}
		s, err := c.Status(ctx)
		if err = cmp.Or(err, KnowsShards(s)); err != nil {
			return nil, err
		}
		return preview(s.GetMeta())
	}
}

// PlanInit plans to form a new cluster. It waits for the given time while nodes are missing, which is normal just after
// their start.
func (c *Cluster) PlanInit(wait time.Duration) Operation[*nodev1.InitResponse] {
	admin := nodev1.NewAdminServiceClient(c.Conn(AnswersStatus)) // the usual connection waits for a node that knows the shards
	return func(ctx context.Context, dryRun bool) (*nodev1.InitResponse, error) {
		for end := time.Now().Add(wait); ; {
			res, err := admin.Init(ctx, &nodev1.InitRequest{DryRun: dryRun})
			if err == nil || isFinal(err) || time.Now().After(end) || !syncutil.Sleep(ctx, connectBackoff) {
				return res, err
			}
		}
	}
}

// PlanUpgrade plans to raise the active format.
func (c *Cluster) PlanUpgrade() Operation[*nodev1.UpgradeResponse] {
	return planMetaChange(c, nodev1.AdminServiceClient.Upgrade, &nodev1.UpgradeRequest{}, func(s *nodev1.MetaState) (*nodev1.UpgradeResponse, error) {
		from, to, err := cluster.PreviewUpgrade(s)
		return &nodev1.UpgradeResponse{From: from, To: to}, err
	})
}

// PlanContract plans a change of the contract. A dry run leaves out the windows of kinds, which only the nodes know.
func (c *Cluster) PlanContract(req *nodev1.SetContractRequest) Operation[*nodev1.SetContractResponse] {
	return planMetaChange(c, nodev1.AdminServiceClient.SetContract, req, func(s *nodev1.MetaState) (*nodev1.SetContractResponse, error) {
		next := cmp.Or(s.GetContract(), &nodev1.Contract{})
		guarantee.Amend(next, req)
		noKinds, err := model.NewRegistry()
		if err == nil {
			err = guarantee.CheckAmended(&nodev1.Contract{Window: next.GetWindow(), RetryHorizon: next.GetRetryHorizon()}, noKinds)
		}
		return &nodev1.SetContractResponse{Contract: next}, err
	})
}

// PlanSplitSettings plans to cancel the splits, or to configure automatic ones.
func (c *Cluster) PlanSplitSettings(req *nodev1.SplitRequest) Operation[*nodev1.SplitResponse] {
	return planMetaChange(c, nodev1.AdminServiceClient.Split, req, func(s *nodev1.MetaState) (*nodev1.SplitResponse, error) {
		res, _, err := cluster.PreviewSplit(s, req)
		return res, err
	})
}

// PlanStage plans to make a restored cluster a staging cluster.
func (c *Cluster) PlanStage() Operation[*nodev1.StageResponse] {
	return planMetaChange(c, nodev1.AdminServiceClient.Stage, &nodev1.StageRequest{}, func(s *nodev1.MetaState) (*nodev1.StageResponse, error) {
		return &nodev1.StageResponse{}, restore.Stage(s)
	})
}

// PlanResume plans to resume a restored cluster. The real run waits until the cluster accepts that, and then for its timers to
// be released, each for the given time.
func (c *Cluster) PlanResume(req *nodev1.ResumeRequest, wait time.Duration) Operation[*nodev1.ResumeResponse] {
	const poll = 200 * time.Millisecond
	resume := func(admin nodev1.AdminServiceClient, ctx context.Context, req *nodev1.ResumeRequest, _ ...grpc.CallOption) (*nodev1.ResumeResponse, error) {
		end := time.Now().Add(wait)
		res, err := admin.Resume(ctx, req)
		for ReasonOf(status.Convert(err)) == client.ReasonNotExecuted && time.Now().Before(end) && syncutil.Sleep(ctx, poll) {
			res, err = admin.Resume(ctx, req)
		}
		for end = time.Now().Add(wait); res.GetTimersHeld() && !req.GetHoldTimers() && time.Now().Before(end) && syncutil.Sleep(ctx, poll); {
			// The cluster has been resumed, so ignore errors, and a lagging node that still reports it as paused.
			s, _ := admin.Status(ctx, &nodev1.StatusRequest{})
			if r := metastate.LatestRestore(s.GetMeta()); r != nil && !r.GetPaused() {
				res.TimersHeld, res.WaitingFor = r.GetTimersHeld(), r.GetWaitingFor()
			}
		}
		return res, err
	}
	return planMetaChange(c, resume, req, func(s *nodev1.MetaState) (*nodev1.ResumeResponse, error) { return restore.Resume(s, req, time.Now()) })
}
