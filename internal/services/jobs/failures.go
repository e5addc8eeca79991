package jobs

import (
	"fmt"
	"slices"

	"google.golang.org/protobuf/proto"

	"writ/actors/entity"
	"writ/base/model"
	nodev1 "writ/proto/writ/node/v1"
)

// A job stores the entities whose outcome is failed or unknown in numbered pages. It appends to the last page,
// and a retry consumes the first.
const (
	failurePages entity.Table[*nodev1.ListJobFailuresResponse] = "failures"
	// maxPageFailures limits the entities of one page.
	maxPageFailures = maxTargets / 2
)

func pageKey(job string, page uint64) string { return fmt.Sprintf("%s\x00%016x", job, page) }

// addProblems records problems in the job's short list, and its failures in the complete one.
func (r record) addProblems(problems []*nodev1.JobProblem) {
	job := r.GetJob()
	failures := slices.DeleteFunc(slices.Clone(problems), func(p *nodev1.JobProblem) bool { return p.GetOutcome() == outcomeRejected })
	for r.GetListsFailures() && len(failures) > 0 {
		page := &nodev1.ListJobFailuresResponse{}
		if r.GetEndPage() > r.GetRetryEnd() {
			page, _ = failurePages.Get(r.c, pageKey(r.key, r.GetEndPage()-1))
		}
		if n := len(page.GetFailures()); n == 0 || n == maxPageFailures {
			page, r.EndPage = &nodev1.ListJobFailuresResponse{}, r.GetEndPage()+1
		}
		before, n := proto.Size(page), min(len(failures), maxPageFailures-len(page.GetFailures()))
		page.Failures, failures = append(page.Failures, failures[:n]...), failures[n:]
		r.grow(proto.Size(page) - before)
		failurePages.Put(r.c, pageKey(r.key, r.GetEndPage()-1), page)
	}
	job.Problems = bounded(append(job.Problems, problems...))
}

// retryPage turns the job's first page of failures into entities in progress, if a retry has asked for that
// and there is room.
func (r record) retryPage() {
	if r.GetFirstPage() >= r.GetRetryEnd() || len(r.GetTargets()) > maxTargets-maxPageFailures {
		return
	}
	job, key := r.GetJob(), pageKey(r.key, r.GetFirstPage())
	page, _ := failurePages.Get(r.c, key)
	taken := map[model.Ref]bool{}
	for _, p := range page.GetFailures() {
		r.Targets = append(r.Targets, &nodev1.JobTarget{Tenant: p.GetTenant(), Id: p.GetId(), IssuedAt: p.GetIssuedAt(), InDoubt: p.GetIssuedAt() != 0})
		*counter(job.GetCounts(), p.GetOutcome())--
		taken[model.Ref{Tenant: p.GetTenant(), ID: p.GetId()}] = true
	}
	job.Problems = slices.DeleteFunc(job.GetProblems(), func(p *nodev1.JobProblem) bool { return taken[model.Ref{Tenant: p.GetTenant(), ID: p.GetId()}] })
	r.grow(-proto.Size(page))
	r.FirstPage++
	failurePages.Delete(r.c, key)
}

// listFailures returns one page of a job's failures. A job that does not store them all has only its short list.
func listFailures(c *entity.Context, _ *nodev1.JobList, req *nodev1.ListJobFailuresRequest) (*nodev1.ListJobFailuresResponse, error) {
	key := keyOf(req.GetTenant(), req.GetName())
	s, _ := table.Get(c, key)
	if !s.GetListsFailures() {
		return &nodev1.ListJobFailuresResponse{
			Failures: slices.DeleteFunc(s.GetJob().GetProblems(), func(p *nodev1.JobProblem) bool { return p.GetOutcome() == outcomeRejected }),
		}, nil
	}
	number := max(req.GetPage(), s.GetFirstPage())
	page, ok := failurePages.Get(c, pageKey(key, number))
	if !ok {
		return &nodev1.ListJobFailuresResponse{}, nil
	}
	if number+1 < s.GetEndPage() {
		page.Next = number + 1
	}
	return page, nil
}

// bounded sorts a job's problems and truncates the list to maxProblems. Problems with an unknown outcome come
// first, because an operator needs them to find the entities to inspect. For the same reason, such problems
// may extend the list up to a length of maxTargets. Those beyond maxProblems have their Message cleared.
func bounded(problems []*nodev1.JobProblem) []*nodev1.JobProblem {
	rank := func(p *nodev1.JobProblem) int {
		return slices.Index([]string{outcomeUnknown, outcomeFailed, outcomeRejected}, p.GetOutcome())
	}
	slices.SortStableFunc(problems, func(a, b *nodev1.JobProblem) int { return rank(a) - rank(b) })
	kept := min(len(problems), maxProblems)
	for ; kept < min(len(problems), maxTargets) && problems[kept].GetOutcome() == outcomeUnknown; kept++ {
		problems[kept].Message = ""
	}
	return problems[:kept]
}

// counter returns the count of an outcome.
func counter(c *nodev1.JobCounts, outcome string) *uint64 {
	switch outcome {
	case outcomeExecuted:
		return &c.Executed
	case outcomeSkipped:
		return &c.Skipped
	case outcomeRejected:
		return &c.Rejected
	case outcomeFailed:
		return &c.Failed
	}
	return &c.Unknown
}
