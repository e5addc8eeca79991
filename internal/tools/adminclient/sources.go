package adminclient

import (
	"context"
	"errors"
	"fmt"
	"math"
	"slices"

	"writ/base/rpc"
	"writ/internal/api/auth"
	"writ/internal/services/source"
	sourcev1 "writ/proto/writ/source/v1"
)

// problemsPerCall is the maximum number of problems that a node accepts in one request.
const problemsPerCall = 100

// SourceStatus fetches a source's status. If first is 0, it has the latest problems. Otherwise it has the problems from
// that number on, at least up to the number last.
func SourceStatus(ctx context.Context, service sourcev1.SourceServiceClient, name string, first, last uint64) (*sourcev1.StatusResponse, error) {
	res, err := service.Status(ctx, &sourcev1.StatusRequest{Name: name, From: first})
	last = min(last, res.GetIntake().GetUnreadable()+res.GetIntake().GetRejected())
	for page := res.GetProblems(); err == nil && first > 0 && len(page) > 0 && page[len(page)-1].GetNumber() < last; {
		var more *sourcev1.StatusResponse
		more, err = service.Status(ctx, &sourcev1.StatusRequest{Name: name, From: page[len(page)-1].GetNumber() + 1})
		page = more.GetProblems()
		res.Problems = append(res.Problems, page...)
	}
	return res, err
}

// ProblemCause says in one word why a source's record became a problem.
func ProblemCause(p *sourcev1.Problem) string {
	switch {
	case source.OutcomeUnknown(p):
		return "unknown"
	case p.GetRejected():
		return "rejected"
	case p.GetConflict():
		return "conflicting"
	}
	return "unreadable"
}

// PlanForget plans to delete problems of a source. If they need several requests, it checks them all first.
func PlanForget(service sourcev1.SourceServiceClient, req *sourcev1.ForgetRequest) Operation[*sourcev1.ForgetResponse] {
	chunks := slices.Collect(slices.Chunk(req.GetNumbers(), problemsPerCall))
	if req.GetAll() {
		chunks = [][]uint64{nil}
	}
	send := func(ctx context.Context, dryRun bool) (*sourcev1.ForgetResponse, error) {
		sum := &sourcev1.ForgetResponse{}
		for _, numbers := range chunks {
			req.Numbers = numbers
			part, err := PlanRequest(service.Forget, req).Run(ctx, dryRun)
			if err != nil {
				return nil, err
			}
			sum.Forgotten += part.GetForgotten()
		}
		return sum, nil
	}
	return func(ctx context.Context, dryRun bool) (*sourcev1.ForgetResponse, error) {
		if !dryRun && len(chunks) > 1 {
			if _, err := send(ctx, true); err != nil {
				return nil, err
			}
		}
		return send(ctx, dryRun)
	}
}

// Retry is the admin operation that passes the records of a source's problems through its routes again.
type Retry struct {
	Service sourcev1.SourceServiceClient
	Source  string
	// Numbers selects problems. Without any, all open ones are selected whose records were unreadable, and with
	// Rejected also those that were rejected.
	Numbers  []uint64
	Rejected bool
	// RepeatUnknown allows the retry of numbered problems that may have taken effect.
	RepeatUnknown bool
}

// Plan plans the retry. It also returns the open problems that it has not selected because their outcome is unknown.
func (r Retry) Plan(ctx context.Context) (_ *Plan, unknown []*sourcev1.Problem, _ error) {
	first, last := uint64(1), uint64(math.MaxUint64)
	if len(r.Numbers) > 0 {
		first, last = slices.Min(r.Numbers), slices.Max(r.Numbers)
	}
	status, err := SourceStatus(ctx, r.Service, r.Source, first, last)
	if err != nil {
		return nil, nil, err
	}
	p := &Plan{
		Follows:     "Each record passes through the source's current routes again, and is executed at most once.",
		Permissions: []auth.Permission{auth.ManageDefinitions}, Command: "writ sources retry " + r.Source,
	}
	selected, err := r.numbered(ctx, status.GetProblems())
	rejected := 0
	for _, problem := range status.GetProblems() {
		switch {
		case len(r.Numbers) > 0 || problem.GetState() != sourcev1.Problem_OPEN:
		case source.OutcomeUnknown(problem):
			unknown = append(unknown, problem)
		case problem.GetRejected() && !r.Rejected:
			rejected++
		default:
			selected = append(selected, problem)
		}
	}
	if rejected > 0 {
		p.Warnings = []string{"left out " + count(rejected, "rejected record") + ": add --rejected to retry those too"}
	}
	r.RepeatUnknown = r.RepeatUnknown && slices.ContainsFunc(selected, source.OutcomeUnknown)
	if r.RepeatUnknown {
		p.Follows = "The handler runs again, and its sink calls can get new idempotency keys. Read the entity and ask the receivers of its calls first: a retry can make it take effect twice."
		p.Command += " --repeat-unknown"
	}
	var numbers []byte
	for _, problem := range selected {
		numbers = fmt.Append(numbers, " ", problem.GetNumber())
		p.Items = append(p.Items, &Item{
			Name: fmt.Sprint("Problem ", problem.GetNumber()), Revision: fmt.Sprint(problem.GetNumber(), problem.GetRetries(), source.OutcomeUnknown(problem)),
			Problem: problem, command: fmt.Sprint(p.Command, " ", problem.GetNumber()),
			send: func(context.Context, bool) error { return r.check(problem, status.GetPaused()) },
		})
	}
	p.Command += string(numbers)
	p.applyAll = func(ctx context.Context) error { return r.apply(ctx, p) }
	return p, unknown, err
}

// numbered returns the problems with r.Numbers. It leaves a wrong number to the node if one request takes them all.
func (r Retry) numbered(ctx context.Context, listed []*sourcev1.Problem) (found []*sourcev1.Problem, _ error) {
	for _, n := range r.Numbers {
		switch i := slices.IndexFunc(listed, func(p *sourcev1.Problem) bool { return p.GetNumber() == n }); {
		case i >= 0:
			found = append(found, listed[i])
		case rpc.IsPreview(ctx) || len(r.Numbers) > problemsPerCall:
			return nil, fmt.Errorf("source %s has no problem %d, so nothing was retried: it may have expired or been forgotten", r.Source, n)
		default:
			found = append(found, &sourcev1.Problem{Number: n})
		}
	}
	return found, nil
}

func (r Retry) check(p *sourcev1.Problem, paused bool) error {
	switch {
	case paused:
		return errors.New("the source is paused, so resume it first")
	case p.GetState() != sourcev1.Problem_OPEN || !p.GetRetryable():
		return errors.New("only an open problem with a copy of its record can be retried")
	case source.OutcomeUnknown(p) && !r.RepeatUnknown:
		return errors.New("a record that may have taken effect must be checked, and retried by itself")
	}
	return nil
}

func (r Retry) apply(ctx context.Context, p *Plan) error {
	all := p.Items
	p.Items = nil
	for items := range slices.Chunk(all, problemsPerCall) {
		req := &sourcev1.RetryRequest{Name: r.Source, RepeatUnknown: r.RepeatUnknown}
		for _, item := range items {
			req.Numbers = append(req.Numbers, item.Problem.GetNumber())
		}
		res, err := r.Service.Retry(ctx, req)
		if err != nil {
			return err
		}
		for i, now := range res.GetProblems() {
			items[i].Problem, items[i].Err = now, nil
			if now.GetState() == sourcev1.Problem_OPEN && source.OutcomeUnknown(now) {
				items[i].Err = fmt.Errorf("it may have taken effect: %s", now.GetReason())
			} else if now.GetState() == sourcev1.Problem_OPEN {
				items[i].Err = fmt.Errorf("it is still open: %s", now.GetReason())
			}
		}
		p.Items = append(p.Items, items...)
	}
	return nil
}
