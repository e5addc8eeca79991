package console

import (
	"context"
	"encoding/json"
	"fmt"
	"net/url"
	"slices"
	"strings"
	"time"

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

// source returns a source's status with one page of its problems. The parameter "from" selects all problems from a
// number on, "open" the open ones from a number on, and "latest" the latest. The default is the latest too, unless
// all open problems are older.
func (c *console) source(ctx context.Context, q url.Values) (any, error) {
	from, err := numberOf(q, "from")
	if err != nil {
		return nil, err
	}
	openFrom, err := numberOf(q, "open")
	if err != nil {
		return nil, err
	}
	res, err := c.sourceService().Status(ctx, &sourcev1.StatusRequest{Name: q.Get("source"), From: from})
	if err != nil {
		return nil, err
	}
	listed, open, next := res.GetProblems(), res.GetIntake().GetList().GetOpen(), uint64(0)
	if from+openFrom == 0 && !q.Has("latest") && open > 0 && !slices.ContainsFunc(listed, isOpen) {
		openFrom = 1
	}
	if openFrom > 0 {
		listed, next, err = c.openProblems(ctx, q.Get("source"), openFrom, open)
	}
	problems := []object{}
	for _, p := range listed {
		problems = append(problems, problemJSON(p))
	}
	res.Problems = nil
	return object{"status": message{res}, "problems": problems, "only_open": openFrom > 0, "next_open": next}, err
}

func isOpen(p *sourcev1.Problem) bool { return p.GetState() == sourcev1.Problem_OPEN }

// openProblems searches for a source's open problems from a number on, given how many it has. If it stops early,
// because of maxItems or searchFor, it returns the number at which to continue.
func (c *console) openProblems(ctx context.Context, name string, from, total uint64) (found []*sourcev1.Problem, next uint64, _ error) {
	for began := time.Now(); time.Since(began) < searchFor; {
		res, err := c.sourceService().Status(ctx, &sourcev1.StatusRequest{Name: name, From: from})
		page := res.GetProblems()
		if len(page) == 0 {
			return found, 0, err
		}
		from = page[len(page)-1].GetNumber() + 1
		found = append(found, slices.DeleteFunc(page, func(p *sourcev1.Problem) bool { return !isOpen(p) })...)
		if len(found) > maxItems {
			return found[:maxItems], found[maxItems].GetNumber(), nil
		}
		if uint64(len(found)) >= total {
			return found, 0, nil
		}
	}
	return found, from, nil
}

func problemJSON(p *sourcev1.Problem) object {
	return object{
		"number": p.GetNumber(), "at": p.GetAt().AsTime(), "record": p.GetRecord(), "was": adminclient.ProblemCause(p), "now": strings.ToLower(p.GetState().String()),
		"reason": p.GetReason(), "content": p.GetContent(), "retryable": isOpen(p) && p.GetRetryable(),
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
	plan := adminclient.PlanDefinitions(c.admin, &nodev1.ChangeDefinitionsRequest{Class: class, Resume: []string{name}})
	p.Notes, p.Choices = list[0].GetProblems(), []choice{{Plan: plan}}
	if q.Has("sink") {
		backlog, err := adminclient.BacklogOf(ctx, c.admin, name)
		p.Notes = append(p.Notes, fmt.Sprintf("Waiting for %s: %v.", list[0].GetTarget(), backlog))
		return p, err
	}
	return p, nil
}
