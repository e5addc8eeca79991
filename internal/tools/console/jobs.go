package console

import (
	"context"
	"net/url"

	"writ/internal/tools/adminclient"
	nodev1 "writ/proto/writ/node/v1"
)

// jobJSON converts a job for the page. It formats the job's command separately, as text, because the
// command's type may be defined by an app instead of this binary, or may no longer exist.
func (c *console) jobJSON(job *nodev1.Job) object {
	answer := object{"job": message{job}, "handled": adminclient.JobHandled(job)}
	if command := job.GetSpec().GetCommand(); command != nil {
		answer["type"], answer["command"] = command.MessageName(), c.payload(job.GetSpec().GetKind(), command.GetTypeUrl(), command.GetValue(), shortBytes)
		job.Spec.Command = nil
	}
	return answer
}

func (c *console) jobs(ctx context.Context, _ url.Values) (any, error) {
	res, err := nodev1.NewJobServiceClient(c.Conn).ListJobs(ctx, &nodev1.ListJobsRequest{})
	list := []object{}
	for _, job := range res.GetJobs() {
		list = append(list, c.jobJSON(job))
	}
	return list, err
}

func (c *console) job(ctx context.Context, q url.Values) (any, error) {
	res, err := nodev1.NewJobServiceClient(c.Conn).GetJob(ctx, &nodev1.GetJobRequest{Tenant: q.Get("tenant"), Name: q.Get("name")})
	if err != nil {
		return nil, err
	}
	return c.jobJSON(res.GetJob()), nil
}
