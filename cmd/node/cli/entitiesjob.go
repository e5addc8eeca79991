package cli

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"strings"

	nodev1 "writ/proto/writ/node/v1"
)

// jobFlags are the flags of the subcommands that start a batch job.
type jobFlags struct {
	tenantTarget    `embed:""`
	emptyTenantFlag `embed:""`

	Kind        string  `required:"" help:"Kind of the entities, e.g. account."`
	AllTenants  bool    `help:"Cover the entities of every tenant. The job itself belongs to --tenant."`
	Prefix      *string `help:"Only entities whose ID starts with this prefix."`
	Index       *string `and:"index" help:"With --value: only entities that have that value in this index."`
	Value       *string `and:"index" help:"The value in --index."`
	Name        *string `help:"Name of the job. Repeating the command with the same name follows the existing job instead of starting another. Required to send commands. A rewrite or a dry run gets a random one."`
	Rate        uint32  `help:"Maximum number of entities per second. Retries count too. Default: the job yields to clients while the cluster is busy, and has no limit otherwise."`
	changeFlags `embed:"" set:"dryRun=Run the handlers or conversions and report their outcomes, but store nothing."`
	Detach      bool `help:"Return at once instead of following the job."`
}

// Validate refuses empty values, so that an unset shell variable does not select all entities.
func (f *jobFlags) Validate() error {
	for _, value := range []*string{f.Prefix, f.Index, f.Value, f.Name} {
		if value != nil && *value == "" {
			return errors.New("--prefix, --index, --value and --name cannot be empty: give a value, or leave the flag out")
		}
	}
	return nil
}

// start fills in spec from the flags and starts the job. Unless --detach is given, it then shows the job's
// progress and result.
func (f *jobFlags) start(ctx context.Context, std streams, spec *nodev1.JobSpec) (any, error) {
	cluster := f.cluster
	text := func(flag *string) string {
		if flag == nil {
			return ""
		}
		return *flag
	}
	if !f.AllTenants {
		if err := f.checkTenant(ctx, cluster, f.Kind); err != nil {
			return nil, err
		}
	}
	spec.Tenant, spec.AllTenants, spec.Kind, spec.DryRun = cluster.Tenant, f.AllTenants, f.Kind, f.DryRun
	spec.Prefix, spec.Index, spec.Value = text(f.Prefix), text(f.Index), text(f.Value)
	spec.Name = cmp.Or(text(f.Name), "job-"+strings.ToLower(rand.Text()[:10]))
	fmt.Fprintf(std.err, "starting job %s\n", shellWord(spec.GetName()))
	jobs := cluster.Jobs()
	job, err := jobs.Start(ctx, &nodev1.StartJobRequest{Spec: spec, Rate: f.Rate, GeneratedName: text(f.Name) == ""})
	if err != nil {
		return nil, err
	}
	if job.GetTotal() == 0 && !f.AllTenants {
		f.noteAssumedTenant(ctx, cluster.Tenant)
	}
	if f.Detach {
		return printJob(std, job)
	}
	return followJob(ctx, std, jobs, job)
}

// entitiesSendCommand starts a job that sends one command to many entities.
type entitiesSendCommand struct {
	jobFlags `embed:""`

	Command string `required:"" placeholder:"TYPE" help:"Name of the command's message, e.g. Deposit. The command may be private."`
	Data    string `default:"{}" placeholder:"{...}" help:"The command's fields as JSON."`
}

func (c *entitiesSendCommand) change(ctx context.Context, std streams, _ nodev1.AdminServiceClient) (any, error) {
	if c.Name == nil && !c.DryRun {
		return nil, usage("--name is missing: name the job after its purpose, such as bonus-may, so that repeating this command does not send everything again")
	}
	if strings.TrimSpace(c.Data) == "" {
		return nil, usage("--data is empty: give the command's fields, or '{}' for none")
	}
	cl, err := c.cluster.Client()
	if err != nil {
		return nil, err
	}
	one := submitCommand{Kind: c.Kind, ID: "any", Key: "any", Command: c.Command, Data: &c.Data, JSON: jsonFlag{body: c.Data}}
	command, err := one.resolve(ctx, std, cl, c.cluster.Schemas(ctx).Of(c.Kind))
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

func (c *entitiesRewriteCommand) change(ctx context.Context, std streams, _ nodev1.AdminServiceClient) (any, error) {
	return c.start(ctx, std, &nodev1.JobSpec{Rewrite: true})
}
