package console

import (
	"context"
	"fmt"
	"maps"
	"net/http"
	"net/url"
	"slices"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"writ/base/rpc"
	"writ/internal/api/auth"
	"writ/internal/tools/adminclient"
	nodev1 "writ/proto/writ/node/v1"
)

// maxItems limits the items of one repair, so that it ends within a request's time.
const maxItems = 200

// preview shows the plans between which an operator can choose, and what they concern.
type preview struct {
	Title    string   `json:"title"`
	Notes    []string `json:"notes"`
	Lanes    []object `json:"lanes"`
	Rows     []object `json:"rows"`
	Problems []object `json:"problems"`
	Call     *message `json:"call"`
	Choices  []choice `json:"choices"`
}

// choice is a plan. The operator must select it by its label, if it has one.
type choice struct {
	*adminclient.Plan
	Label string `json:"label"`
	// A choice that takes a reply is offered even if it is refused, because another reply may be accepted.
	TakesReply bool   `json:"takes_reply"`
	Refusal    string `json:"refusal"`
}

// plan plans the action that the parameters name. It cannot change anything.
func (c *console) plan(ctx context.Context, q url.Values) (*preview, error) {
	ctx = rpc.BeginPreview(ctx)
	switch action := q.Get("action"); {
	case q.Has("saga"):
		return c.planSaga(ctx, q, action)
	case action == "resume" && (q.Has("sink") || q.Has("source")):
		return c.planResume(ctx, q)
	case action == "resume" || action == "replay":
		return c.planLanes(ctx, q, action)
	case action == "skip" || action == "settle":
		return c.planEvent(ctx, q, action)
	case action == "retry":
		return c.planRetry(ctx, q)
	}
	return nil, invalid("the action must be replay, resume, skip, settle or retry")
}

// preview returns an action's plans, without the items that would be refused.
func (c *console) preview(ctx context.Context, q url.Values) (any, error) {
	p, err := c.plan(ctx, q)
	if err != nil {
		return nil, err
	}
	who, err := c.security.WhoAmI(ctx, &nodev1.WhoAmIRequest{})
	for i, one := range p.Choices {
		if !one.DryRuns || slices.ContainsFunc(one.Permissions, auth.Described(who).May) { // denied calls would raise an alert
			one.Check(rpc.BeginPreview(ctx))
		}
		p.Notes = slices.Compact(append(p.Notes, p.Choices[i].narrow()...))
	}
	p.Choices = slices.DeleteFunc(p.Choices, func(one choice) bool { return len(one.Items) == 0 })
	for _, one := range p.Choices[:min(len(p.Choices), 1)] { // all choices concern the same items
		for _, item := range one.Items {
			if item.Lane.Info != nil {
				p.Lanes = append(p.Lanes, laneJSON(item.Lane))
			} else if item.Problem != nil {
				p.Problems = append(p.Problems, problemJSON(item.Problem))
			}
		}
	}
	return p, err
}

// narrow drops the items that the console does not offer, and returns the reasons.
func (c *choice) narrow() (notes []string) {
	all, offered, refused := len(c.Items), 0, map[string]int{}
	c.Drop(func(item *adminclient.Item) bool {
		switch {
		case item.Err == nil:
		case c.TakesReply:
			c.Refusal = adminclient.Plain(item.Err.Error())
		default:
			refused[adminclient.Plain(item.Err.Error())]++
			return true
		}
		offered++
		return offered > maxItems
	})
	for _, reason := range slices.Sorted(maps.Keys(refused)) {
		notes = append(notes, fmt.Sprintf("Left out %d of %d: %s.", refused[reason], all, reason))
	}
	if offered > maxItems {
		notes = append(notes, fmt.Sprintf("These are the first %d. For the other %d, do this again.", maxItems, offered-maxItems))
	}
	return notes
}

// repair plans an action again, and applies the chosen plan to the items whose revisions the preview has shown. It is
// the only endpoint of the console that changes anything.
func (c *console) repair(ctx context.Context, q url.Values) (any, error) {
	who, err := c.security.WhoAmI(ctx, &nodev1.WhoAmIRequest{})
	if err != nil {
		return nil, err
	}
	// Refuse repairs if the node has no tokens configured. Every caller has all permissions on such a node,
	// so anyone who may reach the HTTP port to send commands could otherwise also make repairs.
	if who.GetOpen() {
		return nil, status.Error(codes.PermissionDenied, "the console is read-only on a node without tokens: use the command line, or start the node with --tokens")
	}
	p, err := c.plan(ctx, q)
	if err != nil && statusOf(err) == http.StatusServiceUnavailable { // the page would call the outcome unknown
		err = invalid("nothing was done: %v", err)
	}
	if err != nil {
		return nil, err
	}
	plan, seen := &adminclient.Plan{}, q["revision"]
	if i := slices.IndexFunc(p.Choices, func(one choice) bool { return one.Label == q.Get("choice") }); i >= 0 {
		plan = p.Choices[i].Plan
	}
	plan.Drop(func(item *adminclient.Item) bool { return !slices.Contains(seen, item.Revision) })
	if len(plan.Items) == 0 {
		return nil, invalid("nothing was done, because this has changed after the preview: look at it again")
	}
	plan.Apply(ctx)
	failed := []string{}
	for _, item := range plan.Items {
		switch {
		case item.Err == nil:
		case status.Code(item.Err) == codes.PermissionDenied, len(seen) == 1 && item.Problem == nil:
			return nil, item.Err
		default:
			failed = append(failed, item.Name+": "+adminclient.Plain(item.Err.Error()))
		}
	}
	done := len(plan.Items) - len(failed)
	if changed := len(seen) - len(plan.Items); changed > 0 {
		failed = append(failed, fmt.Sprintf("Left out %d that changed after the preview.", changed))
	}
	return object{"done": done, "failed": failed}, plan.Err
}
