package cli

import (
	"context"
	"fmt"
	"strings"

	nodev1 "writ/proto/writ/node/v1"
)

// jobFlags are the flags of the subcommands that start a batch job.
type jobFlags struct {
	wholeTenant `embed:""`

	Kind        string `required:"" help:"Kind of the entities, e.g. account."`
	AllTenants  bool   `help:"Cover the entities of every tenant. The job itself belongs to --tenant."`
	Prefix      string `placeholder:"PREFIX" nonempty:"" help:"Only entities whose ID starts with this prefix."`
	Index       string `and:"index" placeholder:"INDEX" nonempty:"" help:"With --value: only entities that have that value in this index."`
	Value       string `and:"index" placeholder:"VALUE" nonempty:"" help:"The value in --index."`
	Name        string `placeholder:"NAME" nonempty:"" help:"Name of the job. Repeating the command with the same name follows the existing job instead of starting another. Required to send commands. A rewrite or a dry run gets a random one."`
	Rate        uint32 `help:"Maximum number of entities per second. Retries count too. Default: the job yields to clients while the cluster is busy, and has no limit otherwise."`
	changeFlags `embed:"" set:"dryRun=Run the handlers or conversions and report their outcomes, but store nothing."`
	Detach      bool `help:"Return at once instead of following the job."`
}

// start fills in spec from the flags and starts the job. Unless --detach is given, it then shows the job's
// progress and result.
func (f *jobFlags) start(ctx context.Context, std streams, spec *nodev1.JobSpec) (any, error) {
	if !f.AllTenants {
		if err := f.checkTenant(ctx, f.Kind); err != nil {
			return nil, err
		}
	}
	spec.Tenant, spec.AllTenants, spec.Kind, spec.Name = f.cluster.Tenant, f.AllTenants, f.Kind, f.Name
	spec.Prefix, spec.Index, spec.Value = f.Prefix, f.Index, f.Value
	jobs := f.cluster.Jobs()
	plan := jobs.PlanStart(spec, f.Rate)
	fmt.Fprintf(std.err, "starting job %s\n", shellWord(spec.GetName()))
	job, err := plan.Run(ctx, f.preview)
	if err != nil {
		return nil, err
	}
	if job.GetTotal() == 0 && !f.AllTenants {
		f.noteAssumedTenant(ctx, f.cluster.Tenant)
	}
	if f.Detach {
		return printJob(std, job), nil
	}
	return followJob(ctx, std, jobs, job)
}

// entitiesSendCommand starts a job that sends one command to many entities.
type entitiesSendCommand struct {
	jobFlags `embed:""`

	Command string `required:"" placeholder:"TYPE" help:"Name of the command's message, e.g. Deposit. The command may be private."`
	Data    string `default:"{}" placeholder:"{...}" help:"The command's fields as JSON."`
}

func (c *entitiesSendCommand) change(ctx context.Context, std streams) (any, error) {
	if c.Name == "" && !c.preview {
		return nil, usage("--name is missing: name the job after its purpose, such as bonus-may, so that repeating this command does not send everything again")
	}
	if strings.TrimSpace(c.Data) == "" {
		return nil, usage("--data is empty: give the command's fields, or '{}' for none")
	}
	one := submitCommand{tenantTarget: c.tenantTarget, Kind: c.Kind, ID: "any", Key: "any", Command: c.Command, Data: &c.Data, JSON: jsonFlag{body: c.Data}}
	command, err := one.resolve(ctx, std, c.schemas.Of(c.Kind))
	if err != nil {
		return nil, err
	}
	return c.start(ctx, std, &nodev1.JobSpec{Command: command})
}

// entitiesRewriteCommand starts a job that converts stored states and table entries from a former message
// type to the current one.
type entitiesRewriteCommand struct {
	jobFlags `embed:""`
}

func (c *entitiesRewriteCommand) change(ctx context.Context, std streams) (any, error) {
	return c.start(ctx, std, &nodev1.JobSpec{Rewrite: true})
}
