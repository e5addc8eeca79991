package adminclient

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"golang.org/x/sync/errgroup"

	"writ/base/textutil"
	"writ/internal/api/auth"
	nodev1 "writ/proto/writ/node/v1"
	sinkv1 "writ/proto/writ/sink/v1"
	sourcev1 "writ/proto/writ/source/v1"
)

// Plan says what an admin operation on several items would change. The command line and the console only render it.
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
	Timer      *nodev1.TimerInfo                 `json:"-"`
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

// Run checks the plan in a dry run, and otherwise applies it.
func (p *Plan) Run(ctx context.Context, dryRun bool) {
	if dryRun {
		p.Check(ctx)
	} else {
		p.Apply(ctx)
	}
}

// failuresShown limits the items that the error of a plan names.
const failuresShown = 10

// Results returns the items that have passed the latest Check or Apply, and an error that names the others.
func (p *Plan) Results() (passed []*Item, _ error) {
	var failed []error
	for _, item := range p.Items {
		switch err := fmt.Errorf("%s: %w", textutil.OneLine(item.Name), Readable(item.Err)); {
		case item.Err == nil:
			passed = append(passed, item)
		case errors.Is(err, ErrUnknown): // it must not be left out, because it decides the exit status
			failed = slices.Insert(failed, 0, err)
		default:
			failed = append(failed, err)
		}
	}
	if more := len(failed) - failuresShown; more > 0 {
		failed = append(failed[:failuresShown], fmt.Errorf("%d more have failed", more))
	}
	return passed, errors.Join(failed...)
}

func (p *Plan) sendEach(ctx context.Context, dryRun bool) {
	var group errgroup.Group
	group.SetLimit(callsAtOnce)
	for _, item := range p.Items {
		group.Go(func() error { item.Err = item.send(ctx, dryRun); return nil })
	}
	_ = group.Wait() // each item keeps its own error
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

// Operation is the plan of an admin operation that succeeds or fails as a whole.
type Operation[Result any] func(ctx context.Context, dryRun bool) (Result, error)

// Run applies the operation. A dry run returns the result that it would have, and changes nothing.
func (o Operation[Result]) Run(ctx context.Context, dryRun bool) (Result, error) {
	return o(ctx, dryRun)
}
