package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/alecthomas/kong"
	"google.golang.org/protobuf/types/known/anypb"

	"writ/actors/client"
	"writ/base/commandjson"
	"writ/base/rpc"
	"writ/internal/api/auth"
	"writ/internal/tools/adminclient"
	"writ/internal/tools/bulk"
	"writ/internal/tools/exitcode"
)

// submitCommand sends one command, or a file of commands with their keys.
type submitCommand struct {
	tenantTarget   `embed:""`
	helpOfStatuses `embed:""`

	entityFlag `embed:""`
	Kind       string        `help:"Kind of the entity. With --id, the same as --entity."`
	ID         string        `name:"id" help:"ID of the entity."`
	Key        string        `help:"Idempotency key. Retry with the same one; a new key is a new command."`
	Command    string        `placeholder:"TYPE" help:"Name of the command's message, e.g. Deposit or writ.account.v1.Deposit."`
	Data       *string       `placeholder:"{...}" help:"The command's fields as JSON, e.g. --data '{\"amount_minor\":5}'."`
	Issued     issuedAt      `name:"issued-at" placeholder:"RFC3339" help:"When the command was first sent; give it on a retry. If the key may have been forgotten since then, the command fails with EXPIRED instead of running again. Default: now. With --file, it is required for the lines that have no \"issued_at\"."`
	JSON       jsonFlag      `name:"json" placeholder:"[{...}]" help:"With a value: the command's fields, e.g. --json '{\"amount_minor\":5}'. Without a value: print the result, even a rejection, as one JSON object. Give the flag twice to do both."`
	Timeout    time.Duration `default:"60s" help:"How long to retry each command."`

	fileFlags `embed:""`
}

func (c *submitCommand) resolveEntity() error { return c.split(&c.Kind, &c.ID) }

func (c *submitCommand) permit(id auth.Identity) error {
	id.Kinds = nil // the check has read from the file's kinds
	if c.Private {
		return cmp.Or(id.Allow(auth.Write, ""), id.Allow(auth.Repair, ""))
	}
	return id.Allow(auth.Write, "")
}

// Run implements the subcommand.
func (c *submitCommand) Run(ctx context.Context, std streams) error {
	types := c.schemas.Of(c.Kind)
	c.Check = c.Check || c.DryRun
	if c.Check {
		ctx = rpc.BeginPreview(ctx)
	}
	if c.Data != nil {
		if c.JSON.body != "" || c.File != "" && !c.CSV || strings.TrimSpace(*c.Data) == "" {
			return usage("--data takes the command's fields, or '{}' for none, and cannot be used with a value for --json, or with --file unless it is CSV")
		}
		c.JSON.body = *c.Data
	}
	if c.File != "" {
		err := c.runFile(ctx, std, types)
		if err == nil && c.DryRun {
			c.warnOfToken(ctx, std.err, c.permit)
		}
		return err
	}
	return c.runOne(ctx, std, types)
}

func (c *submitCommand) runOne(ctx context.Context, std streams, types *adminclient.Types) error {
	for _, need := range []struct{ flag, value string }{{"kind", c.Kind}, {"id", c.ID}, {"key", c.Key}, {"command", c.Command}} {
		if need.value == "" {
			return usage("--%s is missing: name the entity, the key and the command, or give --file", need.flag)
		}
	}
	command, err := c.resolve(ctx, std, types)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, c.Timeout)
	defer cancel()
	if err := bulk.CheckID(c.ID); err != nil {
		if used, _ := bulk.KeyUsed(ctx, c.client, c.Kind, c.ID, c.Key, command, time.Time(c.Issued)); !used { // a retry gets its first outcome
			return usage("--id: %w", err)
		}
	}
	out, err := bulk.Submit(ctx, c.client, c.Kind, c.ID, c.Key, command, time.Time(c.Issued))
	if r, ok := errors.AsType[*client.RejectedError](err); ok {
		err = adminclient.WithText(r, rejectedText(r))
		if c.JSON.output {
			err = errors.Join(err, printJSON(std.out, rejectedJSON(r)))
		}
	}
	if err != nil {
		return err
	}
	if c.JSON.output {
		return printJSON(std.out, struct {
			Executed string `json:"executed"`
			*submitResult
		}{"yes", outcomeJSON(types, out)})
	}
	if out.Reply != nil {
		if err := printJSON(std.out, types.JSON(out.Reply)); err != nil {
			return err
		}
	}
	what := "executed"
	if out.Replayed {
		what = "replayed: an earlier call with this key was executed"
	}
	if out.NotCompared {
		what += "; the payload was not compared, because the command's schema has changed"
	}
	fmt.Fprintf(std.err, "%s; accepted %s, version %d\n", what, out.AcceptedAt.Format(time.RFC3339Nano), out.Version)
	return nil
}

// rejectedText describes a rejection, and what it means for a retry.
func rejectedText(r *client.RejectedError) string {
	text := oneLine(r.Error()) + exitcode.DetailsText(r.Details())
	if r.Unfinished() {
		return text + "; " + exitcode.UnfinishedAdvice
	}
	if r.Replayed {
		text += fmt.Sprintf(" (replayed: an earlier call with this key was rejected, %s)", r.AcceptedAt.Format(time.RFC3339))
	}
	return text + "; this rejection is stored under the key: to try again, use a new key"
}

// jsonFlag is --json in `writ submit`: with a value it is the command's body, without
// one it asks for the result as JSON.
type jsonFlag struct {
	body   string
	output bool
}

// Decode implements kong.MapperValue. The subcommand has no positional arguments, so any text after the flag
// is its value.
func (f *jsonFlag) Decode(ctx *kong.DecodeContext) error {
	next := ctx.Scan.Peek()
	text, isText := next.Value.(string)
	if !next.IsValue() || !isText {
		f.output = true
		return nil
	}
	ctx.Scan.Pop()
	f.body = strings.TrimSpace(strings.TrimPrefix(text, "\ufeff"))
	if f.body == "" {
		return errors.New("its value is empty: give the command's fields, e.g. '{\"amount_minor\":5}', or '{}' for none")
	}
	return nil
}

// IsBool implements kong.BoolMapperValue: the flag may stand alone.
func (f *jsonFlag) IsBool() bool { return true }

// resolve builds the command's message. If --command is a short type name that is ambiguous or unknown,
// resolve asks a node for the full name.
func (c *submitCommand) resolve(ctx context.Context, std streams, types *adminclient.Types) (command *anypb.Any, err error) {
	err = c.withFullName(ctx, func() (err error) {
		command, err = c.command(types, std)
		return err
	})
	if err == nil || adminclient.Unavailable(err) {
		return command, err
	}
	// An earlier version of the kind may have executed what the current one refuses.
	fields, malformed := commandjson.Parse([]byte(cmp.Or(c.JSON.body, "{}")))
	if malformed != nil || exitcode.Of(err) == exitcode.Usage {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, c.Timeout)
	defer cancel()
	retry := types.Stored().Retry(c.Command, fields)
	if used, failed := bulk.KeyUsed(ctx, c.client, c.Kind, c.ID, c.Key, retry, time.Time(c.Issued)); !used {
		return nil, cmp.Or(failed, err)
	}
	return retry, nil
}

// command builds the command's message from the type in --command and the fields in --json or --data.
func (c *submitCommand) command(types *adminclient.Types, std streams) (*anypb.Any, error) {
	fields, err := commandjson.Parse([]byte(cmp.Or(c.JSON.body, "{}")))
	if err != nil {
		flag := "--json"
		if c.Data != nil {
			flag = "--data"
		}
		return nil, usage("%s: %w; give the command's fields in single quotation marks, e.g. %s '{\"amount_minor\":5}'", flag, err, flag)
	}
	command, err := commandjson.Command(types, c.Command, fields)
	if adminclient.IsUnknownType(err) || err != nil && adminclient.Unavailable(err) {
		return nil, err
	}
	if err != nil {
		return nil, &exitcode.RefusedError{Err: fmt.Errorf("command %s: %w", c.Command, err)}
	}
	if c.JSON.output && c.JSON.body == "" {
		if mt, err := types.FindMessageByURL(c.Command); err == nil && mt.Descriptor().Fields().Len() > 0 {
			return nil, usage("--json has no value, so %s would be sent without fields: check for an empty shell variable, or add --json '{}' if that is intended", c.Command)
		}
	}
	for _, warning := range bulk.Warnings(c.Key, fields) {
		fmt.Fprintf(std.err, "warning: %s\n", warning)
	}
	return command, nil
}

// withFullName calls try, which uses --command. If that name is short or unknown, it asks a node through an Outcome call,
// which changes nothing. The node's error has the full name, with which it tries again, or else lists the kind's commands.
func (c *submitCommand) withFullName(ctx context.Context, try func() error) error {
	err := try()
	if !adminclient.IsUnknownType(err) {
		return err
	}
	_, refusal := c.client.Outcome(ctx, c.Kind, cmp.Or(c.ID, "any"), cmp.Or(c.Key, "any"), c.Command)
	if full, ok := fullName(c.Command, refusal); ok {
		c.Command = full
		return try()
	}
	if e, ok := errors.AsType[*client.Error](refusal); ok && e.Reason == client.ReasonInvalid {
		return refusal
	}
	return err
}
