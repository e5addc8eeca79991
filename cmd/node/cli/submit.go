package cli

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/alecthomas/kong"
	"google.golang.org/protobuf/types/known/anypb"

	"writ/actors/client"
	"writ/internal/commandjson"
)

// submitCommand sends one command, or a file of commands with their keys.
type submitCommand struct {
	tenantTarget   `embed:""`
	helpOfStatuses `embed:""`

	Kind    string        `help:"Kind of the entity, e.g. account."`
	ID      string        `name:"id" help:"Id of the entity."`
	Key     string        `help:"Idempotency key. Retry with the same one; a new key is a new command."`
	Command string        `placeholder:"TYPE" help:"Full name of the command's message, e.g. writ.account.v1.Deposit."`
	Issued  issuedAt      `name:"issued-at" placeholder:"RFC3339" help:"When the command was first sent, for a retry: a key that may have been forgotten since then is EXPIRED, not executed again. Default: now."`
	JSON    jsonFlag      `name:"json" placeholder:"[{...}]" help:"With a value: the command's fields, e.g. --json '{\"amount_minor\":5}'. Alone: print the result as one JSON object, a rejection too. It may be given twice, once for each."`
	Timeout time.Duration `default:"60s" help:"How long to keep retrying one command."`

	fileFlags `embed:""`
}

// Run implements the subcommand.
func (c *submitCommand) Run(ctx context.Context, std streams) error {
	if c.File != "" {
		return c.runFile(ctx, std)
	}
	return c.runOne(ctx, std)
}

func (c *submitCommand) runOne(ctx context.Context, std streams) error {
	for _, need := range []struct{ flag, value string }{{"kind", c.Kind}, {"id", c.ID}, {"key", c.Key}, {"command", c.Command}} {
		if need.value == "" {
			return usage("--%s is missing: name the entity, the key and the command, or give --file", need.flag)
		}
	}
	if flag := c.needsFile(); flag != "" {
		return usage("%s is about a file of commands: give --file, too", flag)
	}
	cl, closeClient, err := c.client()
	if err != nil {
		return err
	}
	defer closeClient()
	types := c.types(ctx)
	defer types.Close()
	command, err := c.command(types, std)
	if err != nil {
		return c.nameCommands(ctx, cl, err)
	}
	ctx, cancel := context.WithTimeout(ctx, c.Timeout)
	defer cancel()
	out, err := submitOnce(ctx, cl, &commandLine{kind: c.Kind, id: c.ID, key: c.Key, command: command, issuedAt: time.Time(c.Issued)})
	if r, ok := errors.AsType[*client.RejectedError](err); ok {
		err = &callError{text: rejectedText(r), err: r}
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
		if err := printJSON(std.out, types.json(out.Reply)); err != nil {
			return err
		}
	}
	what := "executed"
	if out.Replayed {
		what = "replayed: an earlier call with this key was executed"
	}
	fmt.Fprintf(std.err, "%s; accepted %s, version %d\n", what, out.AcceptedAt.Format(time.RFC3339Nano), out.Version)
	return nil
}

// submitOnce sends one command. An outcome is replayed only if another call has decided
// it: that of an earlier attempt of this one, whose answer was lost, is news to a person.
// Nothing is accepted before it was issued, whatever the clocks say.
func submitOnce(ctx context.Context, cl *client.Client, l *commandLine) (*client.Outcome, error) {
	began := time.Now()
	issued := l.issuedAt
	if issued.IsZero() {
		issued = began
	}
	own := func(attempts int, accepted time.Time) bool { return attempts > 1 && !accepted.Before(began) }
	out, err := cl.Submit(ctx, l.kind, l.id, l.key, l.command, client.SubmitOptions{IssuedAt: issued})
	if r, ok := errors.AsType[*client.RejectedError](err); ok {
		r.Replayed = r.Replayed && !own(r.Attempts, r.AcceptedAt)
	}
	if err == nil {
		out.Replayed = out.Replayed && !own(out.Attempts, out.AcceptedAt)
	}
	return out, err
}

// rejectedText says what a rejection means for the next attempt.
func rejectedText(r *client.RejectedError) string {
	text := r.Error() + detailsText(r.Details())
	if r.Replayed {
		text += fmt.Sprintf(" (replayed: an earlier call with this key was rejected, %s)", r.AcceptedAt.Format(time.RFC3339))
	}
	return text + "; the key keeps this answer: to try again, use a new key"
}

// detailsText follows the message of a rejection.
func detailsText(details map[string]string) string {
	var text strings.Builder
	for _, name := range slices.Sorted(maps.Keys(details)) {
		fmt.Fprintf(&text, ", %s=%q", name, details[name])
	}
	return text.String()
}

// jsonFlag is --json in `writ submit`: with a value it is the command's body, without
// one it asks for the result as JSON.
type jsonFlag struct {
	body   string
	output bool
}

// Decode implements kong.MapperValue. The subcommand has no arguments, so that
// whatever follows the flag is its value.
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

// command makes the command from its type and the fields in --json.
func (c *submitCommand) command(types *messageTypes, std streams) (*anypb.Any, error) {
	fields, err := commandjson.Parse([]byte(or(c.JSON.body, "{}")))
	if err != nil {
		return nil, usage("--json: %w; give the command's fields in single quotation marks, e.g. --json '{\"amount_minor\":5}'", err)
	}
	command, err := commandjson.Command(types, c.Command, fields)
	if isUnknownType(err) || err != nil && silent(err) {
		return nil, err
	}
	if err != nil {
		return nil, &refusedError{fmt.Errorf("command %s: %w", c.Command, err)}
	}
	if c.JSON.output && c.JSON.body == "" {
		if mt, err := types.FindMessageByURL(c.Command); err == nil && mt.Descriptor().Fields().Len() > 0 {
			return nil, usage("--json has no value, so that %s would be sent without any field: if a variable is empty, fix that; if none is meant, add --json '{}'", c.Command)
		}
	}
	for _, t := range textsOf(fields, "", []fieldText{{"--id", c.ID}, {"--key", c.Key}}) {
		for _, odd := range t.odd() {
			fmt.Fprintf(std.err, "warning: %s\n", odd)
		}
	}
	return command, nil
}

// nameCommands has a node list the commands of the kind, for a name that nobody
// knows. To ask what became of a key changes nothing.
func (c *submitCommand) nameCommands(ctx context.Context, cl *client.Client, err error) error {
	if !isUnknownType(err) {
		return err
	}
	_, listed := cl.Outcome(ctx, c.Kind, c.ID, c.Key, c.Command)
	if e, ok := errors.AsType[*client.Error](listed); ok && e.Reason == client.ReasonInvalid {
		return listed
	}
	return err
}
