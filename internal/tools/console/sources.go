package console

import (
	"context"
	"fmt"
	"net/url"
	"slices"
	"strings"

	"writ/internal/services/source"
	"writ/internal/tools/adminclient"
	nodev1 "writ/proto/writ/node/v1"
	sourcev1 "writ/proto/writ/source/v1"
)

// problemsPerRetry is the maximum number of problems that a node retries in one request.
const problemsPerRetry = 100

func (c *console) sourceService() sourcev1.SourceServiceClient {
	return sourcev1.NewSourceServiceClient(c.Conn)
}

// sources lists all sources with their status. If a source's status cannot be read, it lists the error
// instead.
func (c *console) sources(ctx context.Context, _ url.Values) (any, error) {
	defined, err := adminclient.Definitions(ctx, c.admin, nodev1.Definition_SOURCE, "", false)
	list := []object{}
	for _, d := range defined {
		row := object{"name": d.GetName(), "target": d.GetTarget(), "faults": d.GetProblems()}
		if res, err := c.sourceService().Status(ctx, &sourcev1.StatusRequest{Name: d.GetName()}); err != nil {
			row["error"] = adminclient.Plain(err.Error())
		} else {
			res.Problems, row["status"] = nil, message{res}
		}
		list = append(list, row)
	}
	return list, err
}

// sourceStatus returns a source's status with one page of its problems. The last argument names the URL
// parameter that holds the number of the page's first problem. If the URL lacks that parameter, the page
// holds the latest problems.
func (c *console) sourceStatus(ctx context.Context, q url.Values, number string) (*sourcev1.StatusResponse, error) {
	from, err := numberOf(q, number)
	if err != nil {
		return nil, err
	}
	return c.sourceService().Status(ctx, &sourcev1.StatusRequest{Name: q.Get("source"), From: from})
}

func (c *console) source(ctx context.Context, q url.Values) (any, error) {
	res, err := c.sourceStatus(ctx, q, "from")
	if err != nil {
		return nil, err
	}
	problems := problemsJSON(res.GetProblems())
	res.Problems = nil
	return object{"status": message{res}, "problems": problems}, nil
}

func retryable(p *sourcev1.Problem) bool {
	return p.GetState() == sourcev1.Problem_OPEN && p.GetRetryable()
}

func problemsJSON(problems []*sourcev1.Problem) []object {
	list := []object{}
	for _, p := range problems {
		was := "unreadable"
		switch {
		case source.OutcomeUnknown(p):
			was = "unknown"
		case p.GetRejected():
			was = "rejected"
		case p.GetConflict():
			was = "conflicting"
		}
		list = append(list, object{
			"number": p.GetNumber(), "at": p.GetAt().AsTime(), "record": p.GetRecord(), "was": was, "now": strings.ToLower(p.GetState().String()),
			"reason": p.GetReason(), "content": p.GetContent(), "retryable": retryable(p),
		})
	}
	return list
}

// previewRetry shows what would happen if one problem of a source, or a whole page of problems, were retried.
// For a page, it leaves out the problems whose outcome is unknown, because their records could take effect
// twice. The operator must confirm each of those separately.
func (c *console) previewRetry(ctx context.Context, q url.Values) (*preview, error) {
	one, start := q.Has("problem"), "from"
	if one {
		start = "problem"
	}
	res, err := c.sourceStatus(ctx, q, start)
	if err != nil {
		return nil, err
	}
	p, o := &preview{Title: "Retry records of the source " + q.Get("source"), Permission: "definitions"}, operation{Action: "retry", Name: q.Get("source")}
	problems := slices.DeleteFunc(res.GetProblems(), func(p *sourcev1.Problem) bool {
		return !retryable(p) || one && fmt.Sprint(p.GetNumber()) != q.Get("problem")
	})
	if all := len(problems); !one {
		problems = slices.DeleteFunc(problems, source.OutcomeUnknown)
		if len(problems) < all {
			p.note("Records left out because they may have taken effect: %d. Check each one, and retry it by itself if it did not.", all-len(problems))
		}
	}
	if len(problems) > problemsPerRetry {
		p.note("These are the first %d records. For the other %d, do this again.", problemsPerRetry, len(problems)-problemsPerRetry)
		problems = problems[:problemsPerRetry]
	}
	if len(problems) == 0 {
		return p, nil
	}
	offer := choice{Follows: "Each record passes through the source's current routes again, and is executed at most once.", Command: "writ sources retry " + o.Name}
	for _, problem := range problems {
		o.Problems, offer.Command = append(o.Problems, problem.GetNumber()), fmt.Sprint(offer.Command, " ", problem.GetNumber())
	}
	if source.OutcomeUnknown(problems[0]) {
		p.note("This record may have taken effect. Read its entity and ask the receivers of its calls first: a retry can make it take effect twice.")
		o.RepeatUnknown, o.Attempts = true, problems[0].GetRetries()
		offer.Label, offer.Follows = "It did not take effect: run it again", "The handler runs again, and its sink calls can get new idempotency keys."
		offer.Command += " --repeat-unknown"
	}
	offer.Order = o
	p.Problems, p.Choices = problemsJSON(problems), []choice{offer}
	return p, nil
}

// retry retries the selected problems of a source, and reports those that the retry did not resolve.
func (c *console) retry(ctx context.Context, o operation) (any, error) {
	if o.RepeatUnknown {
		if len(o.Problems) != 1 {
			return nil, invalid("records that may have taken effect can be retried only one at a time")
		}
		res, err := c.sourceService().Status(ctx, &sourcev1.StatusRequest{Name: o.Name, From: o.Problems[0]})
		if err != nil {
			return nil, err
		}
		if now := res.GetProblems(); len(now) == 0 || now[0].GetNumber() != o.Problems[0] || now[0].GetRetries() != o.Attempts {
			return nil, invalid("problem %d was retried or deleted after the preview: look at it again", o.Problems[0])
		}
	}
	res, err := c.sourceService().Retry(ctx, &sourcev1.RetryRequest{Name: o.Name, Numbers: o.Problems, RepeatUnknown: o.RepeatUnknown})
	failed := []string{}
	for _, p := range res.GetProblems() {
		switch {
		case p.GetState() != sourcev1.Problem_OPEN:
		case source.OutcomeUnknown(p):
			failed = append(failed, fmt.Sprintf("Problem %d may have taken effect: %s", p.GetNumber(), p.GetReason()))
		default:
			failed = append(failed, fmt.Sprintf("Problem %d is still open: %s", p.GetNumber(), p.GetReason()))
		}
	}
	return object{"done": len(o.Problems) - len(failed), "failed": failed}, err
}
