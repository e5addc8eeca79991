package gateway

import (
	"cmp"
	"context"

	"writ/base/model"
	"writ/internal/api/auth"
	nodev1 "writ/proto/writ/node/v1"
)

// Jobs starts, changes and shows batch jobs. Every error from its methods is a *[model.Error] or a
// context's error.
type Jobs interface {
	Start(ctx context.Context, caller auth.Identity, req *nodev1.StartJobRequest) (*nodev1.Job, error)
	Change(ctx context.Context, req *nodev1.ChangeJobRequest) (*nodev1.Job, error)
	Get(ctx context.Context, req *nodev1.GetJobRequest) (*nodev1.Job, error)
	List(ctx context.Context, req *nodev1.ListJobsRequest) (*nodev1.ListJobsResponse, error)
	Failures(ctx context.Context, req *nodev1.ListJobFailuresRequest) (*nodev1.ListJobFailuresResponse, error)
	RemoveTenant(ctx context.Context, caller auth.Identity, req *nodev1.RemoveTenantRequest) (*nodev1.Job, error)
}

// JobService is the gRPC service through which operators use [Jobs]. It checks that the caller may access a
// job's tenant and kind. The permission to call each method is checked earlier, by the gRPC server. It is
// safe for concurrent use.
type JobService struct {
	nodev1.UnimplementedJobServiceServer
	api  *EntityService
	jobs Jobs
}

// NewJobService returns a service that authenticates callers in the same way as the given EntityService.
func NewJobService(api *EntityService, jobs Jobs) *JobService {
	return &JobService{api: api, jobs: jobs}
}

// caller authenticates the caller, and returns an identity with which it acts on behalf of the given tenant.
// If *tenant is empty, it is first set to the caller's own tenant.
func (s *JobService) caller(ctx context.Context, tenant *string) (auth.Identity, error) {
	id, err := s.api.credentials.Authenticate(ctx)
	if err != nil {
		return id, err
	}
	*tenant = cmp.Or(*tenant, id.Tenant)
	return id.InTenant(*tenant)
}

// StartJob implements JobService. The caller must be allowed to send commands to the selected entities.
func (s *JobService) StartJob(ctx context.Context, req *nodev1.StartJobRequest) (*nodev1.StartJobResponse, error) {
	if req.GetSpec() == nil {
		return nil, s.api.status(model.Errorf(model.Invalid, "the request has no spec"))
	}
	id, err := s.caller(ctx, &req.Spec.Tenant)
	if err = cmp.Or(err, id.AllowJob(req.GetSpec()), rejectUnknownFields(req, req.GetSpec())); err != nil {
		return nil, s.api.status(err)
	}
	if s.api.checkKind != nil {
		if err := s.api.checkKind(req.GetSpec().GetKind()); err != nil {
			return nil, s.api.status(err)
		}
	}
	job, err := s.jobs.Start(ctx, id, req)
	if err != nil {
		return nil, s.api.status(err)
	}
	return &nodev1.StartJobResponse{Job: job}, nil
}

// ChangeJob implements JobService. The caller needs the same permission as for starting the job.
func (s *JobService) ChangeJob(ctx context.Context, req *nodev1.ChangeJobRequest) (*nodev1.ChangeJobResponse, error) {
	id, err := s.caller(ctx, &req.Tenant)
	if err = cmp.Or(err, rejectUnknownFields(req)); err != nil {
		return nil, s.api.status(err)
	}
	job, err := s.jobs.Get(ctx, &nodev1.GetJobRequest{Tenant: req.GetTenant(), Name: req.GetName()})
	if err = cmp.Or(err, id.AllowJob(job.GetSpec())); err == nil {
		job, err = s.jobs.Change(ctx, req)
	}
	if err != nil {
		return nil, s.api.status(err)
	}
	return &nodev1.ChangeJobResponse{Job: job}, nil
}

// GetJob implements JobService.
func (s *JobService) GetJob(ctx context.Context, req *nodev1.GetJobRequest) (*nodev1.GetJobResponse, error) {
	if _, err := s.caller(ctx, &req.Tenant); err != nil {
		return nil, s.api.status(err)
	}
	job, err := s.jobs.Get(ctx, req)
	if err != nil {
		return nil, s.api.status(err)
	}
	return &nodev1.GetJobResponse{Job: job}, nil
}

// ListJobs implements JobService.
func (s *JobService) ListJobs(ctx context.Context, req *nodev1.ListJobsRequest) (*nodev1.ListJobsResponse, error) {
	res, err := s.jobs.List(ctx, req)
	if err != nil {
		return nil, s.api.status(err)
	}
	return res, nil
}

// ListJobFailures implements JobService.
func (s *JobService) ListJobFailures(ctx context.Context, req *nodev1.ListJobFailuresRequest) (*nodev1.ListJobFailuresResponse, error) {
	if _, err := s.caller(ctx, &req.Tenant); err != nil {
		return nil, s.api.status(err)
	}
	res, err := s.jobs.Failures(ctx, req)
	if err != nil {
		return nil, s.api.status(err)
	}
	return res, nil
}

// RemoveTenant implements JobService. The gRPC server has checked that the caller may delete the tenant.
func (s *JobService) RemoveTenant(ctx context.Context, req *nodev1.RemoveTenantRequest) (*nodev1.RemoveTenantResponse, error) {
	if req.GetTenant() == "" {
		return nil, s.api.status(model.Errorf(model.Invalid, "the request names no tenant"))
	}
	id, err := s.caller(ctx, &req.Tenant)
	if err = cmp.Or(err, rejectUnknownFields(req)); err != nil {
		return nil, s.api.status(err)
	}
	job, err := s.jobs.RemoveTenant(ctx, id, req)
	if err != nil {
		return nil, s.api.status(err)
	}
	return &nodev1.RemoveTenantResponse{Job: job}, nil
}
