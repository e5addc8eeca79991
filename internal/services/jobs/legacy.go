package jobs

import (
	"cmp"
	"context"
	"errors"
	"time"

	"writ/actors/entity"
	"writ/internal/base/format"
	"writ/internal/base/task"
	nodev1 "writ/proto/writ/node/v1"
)

// removeUnstored removes a tenant within the caller's request, if the cluster's format has no such jobs. In later
// formats it does nothing, and ran is false.
func (s *Service) removeUnstored(ctx context.Context, job *nodev1.Job) (ran bool, err error) {
	if s.cfg.Format() >= format.JobRetries {
		return false, nil
	}
	job.State, job.Deleted = nodev1.Job_DONE, map[string]uint64{}
	progressed := time.Now()
	task.Run(ctx, s.cfg.Tasks, task.Task[removal]{Name: "jobs", Step: func(ctx context.Context, at removal) (_ removal, result task.Result, _ error) {
		if result, err = s.deletePage(ctx, job.GetSpec().GetTenant(), &at, job.GetDeleted()); err == nil {
			progressed = time.Now()
		} else {
			result.Done, result.Rest = errors.Is(err, errTenantInUse) || errors.Is(err, errUndrained) || time.Since(progressed) > unstoredPatience, poll
		}
		return at, result, nil
	}})
	if err != nil {
		err = entity.Errorf(entity.Invalid, "the removal has stopped, and continues if you repeat it: %v", err)
	}
	return true, cmp.Or(ctx.Err(), err)
}
