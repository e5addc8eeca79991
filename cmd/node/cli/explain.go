package cli

import (
	"context"

	"writ/internal/tools/adminclient"
	"writ/internal/tools/explain"
	nodev1 "writ/proto/writ/node/v1"
	recordv1 "writ/proto/writ/record/v1"
)

// explainCommand traces a command across nodes: its commit, its events, their delivery, and the events that
// they caused.
type explainCommand struct {
	target  `embed:""`
	Tenant  string `placeholder:"TENANT" nonempty:"" help:"Tenant of the entity. Default: the token's own."`
	Entity  string `placeholder:"KIND/ID" help:"The entity to explain; with --key, the entity that the key was used on."`
	Key     string `help:"Idempotency key to explain."`
	Command string `placeholder:"TYPE" help:"Full message name of the key's command. Default: try all commands of the kind."`
	Event   string `placeholder:"KIND/ID#N" help:"Event to explain, as its source entity and sequence number. KIND/ID#EPOCH.N, as printed in listings, also works."`
}

// Run implements the subcommand.
func (c *explainCommand) Run(ctx context.Context, std streams) error {
	asked, err := c.subject()
	if err != nil {
		return err
	}
	if asked.Source.Tenant, err = c.cluster.TenantOr(ctx, c.Tenant); err != nil {
		return err
	}
	found, err := explain.Gather(ctx, c.admin, explain.Question{About: asked, Key: c.Key, Command: c.Command})
	if err != nil {
		return err
	}
	found.AddFailures(ctx, nodev1.NewMonitorServiceClient(c.cluster.Conn(adminclient.HasShards)))
	found.Print(std.out)
	if found.Empty {
		c.noteAssumedTenant(ctx, c.Tenant)
	}
	return nil
}

// subject parses the flags into the entity to explain and, for --event, the event's sequence number and
// optional epoch.
func (c *explainCommand) subject() (asked *recordv1.EventId, err error) {
	name := c.Entity
	asked = &recordv1.EventId{}
	if c.Event != "" {
		if c.Key != "" || c.Entity != "" {
			return nil, usage("give --event alone: it names its source")
		}
		if name, asked, err = explain.ParseEvent(c.Event); err != nil {
			return nil, usage("--event %q: %v", c.Event, err)
		}
	}
	what := "--entity"
	switch {
	case c.Event != "":
		what = "the source of --event"
	case c.Entity == "" && c.Key != "":
		return nil, usage("say on which entity the key was used: --entity KIND/ID --key KEY")
	case c.Entity == "":
		return nil, usage("say what to explain: --entity KIND/ID, --entity KIND/ID --key KEY, or --event KIND/ID#N")
	}
	asked.Source, err = parseRef(what, c.Tenant, name)
	return asked, err
}
