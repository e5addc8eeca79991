package cli

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"time"

	"writ/actors/client"
	"writ/internal/tools/adminclient"
	"writ/internal/tools/exitcode"
)

// keyFlags name one idempotency key of one entity.
type keyFlags struct {
	entityFlags `embed:""`
	Key         string        `required:"" help:"Idempotency key."`
	IssuedAt    issuedAt      `placeholder:"RFC3339" help:"When the command was first sent. If the key may have been forgotten since then, the result is EXPIRED."`
	Command     string        `required:"" placeholder:"TYPE" help:"Name of the command's message, such as Deposit or writ.account.v1.Deposit."`
	Timeout     time.Duration `help:"How long to retry. Default: 60s, or 5s if no node is reachable."`
}

// ask looks up or cancels the idempotency key that the flags name, by calling the given function:
// Client.Outcome or Client.Cancel. If --command is a message name without its package and the node refuses
// it, ask tries again with the full name.
func (k keyFlags) ask(ctx context.Context,
	call func(ctx context.Context, kind, id, key, command string, opts ...client.KeyOptions) (*client.KeyOutcome, error),
) (*client.KeyOutcome, error) {
	opts := client.KeyOptions{IssuedAt: time.Time(k.IssuedAt)}
	res, err := call(ctx, k.Kind, k.ID, k.Key, k.Command, opts)
	if full, ok := fullName(k.Command, err); ok {
		return call(ctx, k.Kind, k.ID, k.Key, full, opts)
	}
	return res, err
}

// keyResult is what --json prints.
type keyResult struct {
	exitcode.Result
	State     string         `json:"state"`
	Outcome   *submitResult  `json:"outcome,omitempty"`
	Rejection *rejectionJSON `json:"rejection,omitempty"`
	// AcceptedAt and Version are set for a rejection.
	AcceptedAt time.Time `json:"accepted_at,omitzero"`
	Version    uint64    `json:"version,omitempty"`
}

// submitResult is an executed command's outcome as JSON.
type submitResult struct {
	Reply      json.RawMessage `json:"reply"`
	Replayed   bool            `json:"replayed"`
	AcceptedAt time.Time       `json:"accepted_at"`
	Version    uint64          `json:"version"`
	Attempts   int             `json:"attempts,omitempty"`
}

type rejectionJSON struct {
	Code    string            `json:"code"`
	Reason  string            `json:"reason"`
	Message string            `json:"message"`
	Details map[string]string `json:"details,omitempty"`
}

func outcomeJSON(types *adminclient.Types, o *client.Outcome) *submitResult {
	return &submitResult{Reply: types.JSON(o.Reply), Replayed: o.Replayed, AcceptedAt: o.AcceptedAt, Version: o.Version, Attempts: o.Attempts}
}

func rejectedJSON(r *client.RejectedError) keyResult {
	return keyResult{
		Result: exitcode.ResultOf(r), State: client.Rejected.String(), AcceptedAt: r.AcceptedAt, Version: r.Version,
		Rejection: &rejectionJSON{Code: r.Code.String(), Reason: r.Reason, Message: r.Message, Details: r.Details()},
	}
}

func keyJSON(types *adminclient.Types, res *client.KeyOutcome) keyResult {
	if res.Rejected != nil {
		return rejectedJSON(res.Rejected)
	}
	out := keyResult{State: res.State.String()}
	known := map[client.KeyState]string{client.Executed: "yes", client.Cancelled: "no"}
	out.Executed = cmp.Or(known[res.State], "unknown") // report any other state as unknown, because a command with this key may still be in flight
	if res.Outcome != nil {
		out.Outcome, out.Replayed = outcomeJSON(types, res.Outcome), res.Outcome.Replayed
	}
	return out
}

// printKey prints an outcome as text, and returns its JSON.
func printKey(std streams, types *adminclient.Types, res *client.KeyOutcome) (any, error) {
	out := keyJSON(types, res)
	fmt.Fprintln(std.out, out.State)
	switch {
	case out.Outcome != nil:
		return out, printJSON(std.out, out.Outcome)
	case out.Rejection != nil:
		if out.Unfinished {
			fmt.Fprintln(std.err, "the command may have taken effect:", exitcode.UnfinishedAdvice)
		}
		return out, printJSON(std.out, out.Rejection)
	}
	return out, nil
}

// outcomeCommand looks up the outcome of an idempotency key.
type outcomeCommand struct {
	tenantTarget   `embed:""`
	keyFlags       `embed:""`
	helpOfStatuses `embed:""`
	JSON           bool `name:"json" help:"Print one JSON object: {\"state\",\"outcome\",\"rejection\",\"executed\",\"replayed\"}."`
}

// Run implements the subcommand.
func (c *outcomeCommand) Run(ctx context.Context, std streams) error {
	ctx, cancel := c.cluster.WithTimeout(ctx, c.Timeout)
	defer cancel()
	res, err := c.ask(ctx, c.client.Outcome)
	if err != nil {
		return err
	}
	c.doubtTenant(ctx, std, c.Kind, res.Outcome == nil && res.Rejected == nil)
	return printResult(std, c.JSON, func(std streams) (any, error) { return printKey(std, c.schemas.Of(c.Kind), res) })
}

// cancelCommand is the subcommand that cancels an idempotency key, so that no command with that key can be
// executed later.
type cancelCommand struct {
	tenantTarget   `embed:""`
	keyFlags       `embed:""`
	changeFlags    `embed:"" set:"dryRun=Only look up the outcome of the key."`
	helpOfStatuses `embed:""`
}

// plan plans to cancel the key. A dry run looks up its outcome.
func (c *cancelCommand) plan() adminclient.Operation[*client.KeyOutcome] {
	return func(ctx context.Context, dryRun bool) (*client.KeyOutcome, error) {
		if dryRun {
			return c.ask(ctx, c.client.Outcome)
		}
		return c.ask(ctx, c.client.Cancel)
	}
}

func (c *cancelCommand) change(ctx context.Context, std streams) (any, error) {
	ctx, cancel := c.cluster.WithTimeout(ctx, c.Timeout)
	defer cancel()
	c.doubtNamedTenant(ctx, std, c.Kind, true) // first, because a cancellation is stored in the entity
	res, err := c.plan().Run(ctx, c.preview)
	if err != nil {
		return nil, err
	}
	if res.Outcome == nil && res.Rejected == nil {
		c.noteAssumedTenant(ctx, c.cluster.Tenant)
	}
	return printKey(std, c.schemas.Of(c.Kind), res)
}
