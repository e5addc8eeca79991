package adminclient

import (
	"context"
	"slices"
	"strings"

	"golang.org/x/sync/errgroup"

	"writ/internal/api/auth"
	nodev1 "writ/proto/writ/node/v1"
	sinkv1 "writ/proto/writ/sink/v1"
	sourcev1 "writ/proto/writ/source/v1"
)

// Plan says what an admin operation would change. The command line and the console only render it.
type Plan struct {
	Items []*Item `json:"items"`
	// Follows describes the consequences, and Warnings what the operator should know first.
	Follows  string   `json:"follows"`
	Warnings []string `json:"warnings"`
	// Permissions lists the permissions of which the operation needs one.
	Permissions []auth.Permission `json:"permissions"`
	// DryRuns is set if Check needs that permission too.
	DryRuns bool `json:"-"`
	// Command is the command line that has the same plan.
	Command string `json:"command"`
	// Err is set if Apply has stopped as a whole. Items then holds only those that have a result.
	Err error `json:"-"`

	applyAll func(context.Context) error // replaces Item.send in Apply, if one request takes many items
}

// Item is one thing that a plan changes.
type Item struct {
	Name string `json:"-"`
	// Revision identifies the item in the state in which it was planned.
	Revision string `json:"revision"`
	// Only the fields for the item's type are set. Apply updates Lane and Problem.
	Lane       Lane                              `json:"-"`
	Call       *sinkv1.Call                      `json:"-"`
	Saga       *nodev1.SagaInfo                  `json:"-"`
	Problem    *sourcev1.Problem                 `json:"-"`
	Definition *nodev1.ChangeDefinitionsResponse `json:"-"`
	// Note is a remark for the operator, and Err is the result of the latest Check or Apply.
	Note string `json:"note"`
	Err  error  `json:"-"`

	command string // the command line for this item alone
	send    func(ctx context.Context, dryRun bool) error
}

// Check sets Err in each item whose change would be refused, or would achieve nothing. It changes nothing.
func (p *Plan) Check(ctx context.Context) { p.sendEach(ctx, true) }

// Apply changes the items, and sets Err in those that fail, which do not stop the others.
func (p *Plan) Apply(ctx context.Context) {
	if p.applyAll != nil {
		p.Err = p.applyAll(ctx)
	} else {
		p.sendEach(ctx, false)
	}
}

func (p *Plan) sendEach(ctx context.Context, dryRun bool) {
	Concurrently(len(p.Items), func(i int) { p.Items[i].Err = p.Items[i].send(ctx, dryRun) })
}

// Drop removes the items for which unwanted returns true. The command then names each of the others.
func (p *Plan) Drop(unwanted func(*Item) bool) {
	all := len(p.Items)
	p.Items = slices.DeleteFunc(p.Items, unwanted)
	if len(p.Items) < all {
		p.nameItems()
	}
}

func (p *Plan) nameItems() *Plan {
	var commands []string
	for _, item := range p.Items {
		commands = append(commands, item.command)
	}
	p.Command = strings.Join(commands, "\n")
	return p
}

// callsAtOnce is the number of items that a tool reads or changes concurrently.
const callsAtOnce = 32

// Concurrently calls do for each number below n, and waits for all calls.
func Concurrently(n int, do func(i int)) {
	var group errgroup.Group
	group.SetLimit(callsAtOnce)
	for i := range n {
		group.Go(func() error { do(i); return nil })
	}
	_ = group.Wait() // no call fails
}
