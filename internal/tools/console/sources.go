package console

import (
	"context"
	"encoding/json"
	"fmt"
	"net/url"
	"strings"

	"writ/internal/services/source"
	"writ/internal/tools/adminclient"
	nodev1 "writ/proto/writ/node/v1"
	sourcev1 "writ/proto/writ/source/v1"
)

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

// source returns a source's status with one page of its problems: the latest, unless the parameter "from" is set.
func (c *console) source(ctx context.Context, q url.Values) (any, error) {
	from, err := numberOf(q, "from")
	if err != nil {
		return nil, err
	}
	res, err := c.sourceService().Status(ctx, &sourcev1.StatusRequest{Name: q.Get("source"), From: from})
	if err != nil {
		return nil, err
	}
	problems := []object{}
	for _, p := range res.GetProblems() {
		problems = append(problems, problemJSON(p))
	}
	res.Problems = nil
	return object{"status": message{res}, "problems": problems}, nil
}

func problemJSON(p *sourcev1.Problem) object {
	return object{
		"number": p.GetNumber(), "at": p.GetAt().AsTime(), "record": p.GetRecord(), "was": adminclient.ProblemCause(p), "now": strings.ToLower(p.GetState().String()),
		"reason": p.GetReason(), "content": p.GetContent(), "retryable": p.GetState() == sourcev1.Problem_OPEN && p.GetRetryable(),
	}
}

// planRetry plans to retry the numbered problems of a source. One whose outcome is unknown could take effect twice, so
// the operator must confirm it by itself.
func (c *console) planRetry(ctx context.Context, q url.Values) (*preview, error) {
	retry := adminclient.Retry{Service: c.sourceService(), Source: q.Get("source")}
	if err := json.Unmarshal([]byte("["+q.Get("problems")+"]"), &retry.Numbers); err != nil || len(retry.Numbers) == 0 {
		return nil, invalid("give the numbers of the problems")
	}
	retry.RepeatUnknown = len(retry.Numbers) == 1
	plan, _, err := retry.Plan(ctx)
	if err != nil {
		return nil, err
	}
	offer := choice{Plan: plan}
	if retry.RepeatUnknown && source.OutcomeUnknown(plan.Items[0].Problem) {
		offer.Label = "It did not take effect: run it again"
	}
	return &preview{Title: "Retry records of the source " + retry.Source, Choices: []choice{offer}}, nil
}

// planResume plans to resume a sink or a source.
func (c *console) planResume(ctx context.Context, q url.Values) (*preview, error) {
	class, noun := nodev1.Definition_SOURCE, "source"
	if q.Has("sink") {
		class, noun = nodev1.Definition_SINK, "sink"
	}
	name := q.Get(noun)
	p := &preview{Title: "Resume the " + noun + " " + name}
	list, err := adminclient.Definitions(ctx, c.admin, class, name, false)
	if err != nil || len(list) != 1 || !list[0].GetDefinition().GetPaused() {
		return p, err
	}
	p.Notes, p.Choices = list[0].GetProblems(), []choice{{Plan: adminclient.PlanResume(c.admin, class, name)}}
	if q.Has("sink") {
		backlog, err := adminclient.BacklogOf(ctx, c.admin, name)
		p.Notes = append(p.Notes, fmt.Sprintf("Waiting for %s: %v.", list[0].GetTarget(), backlog))
		return p, err
	}
	return p, nil
}
