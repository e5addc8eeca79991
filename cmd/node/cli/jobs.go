package cli

import (
	"cmp"
	"context"
	"fmt"
	"strings"
	"time"

	"google.golang.org/protobuf/encoding/protojson"

	"writ/internal/api/auth"
	"writ/internal/services/jobs"
	"writ/internal/tools/adminclient"
	"writ/internal/tools/exitcode"
	nodev1 "writ/proto/writ/node/v1"
)

// jobsCommand groups the subcommands that inspect and control existing batch jobs.
type jobsCommand struct {
	List     jobsListCommand     `cmd:"" help:"List the batch jobs of all tenants, newest first."`
	Show     jobsShowCommand     `cmd:"" help:"Show a job's progress, and the entities that need attention."`
	Failures jobsFailuresCommand `cmd:"" help:"List all entities whose outcome in a job is failed or unknown."`
	Retry    jobsRetryCommand    `cmd:"" help:"Send a job's command again, under its original key, to the entities that failed, are unknown, or were not reached."`
	Pause    jobChange           `cmd:"" help:"Stop a job after the entities that it has in progress."`
	Resume   jobsResumeCommand   `cmd:"" help:"Continue a paused job, or change a job's rate."`
	Cancel   jobChange           `cmd:"" help:"End a job. What it has done stays."`
	Forget   jobChange           `cmd:"" help:"Remove the record of a finished job, with its command and its list of entities. Its name then starts a new job."`
}

type jobsListCommand struct {
	statusFlags `embed:""`
}

func (c *jobsListCommand) report(ctx context.Context, std streams) (any, error) {
	res, err := c.cluster.Jobs().List(ctx)
	if err != nil {
		return nil, err
	}
	table := newTable(std.out, "TENANT", "NAME", "KIND", "ACTION", "STATE", "HANDLED", "TOTAL", "PROBLEMS", "STARTED")
	for i, job := range res.GetJobs() {
		spec, n := job.GetSpec(), job.GetCounts()
		table.row(spec.GetTenant(), spec.GetName(), spec.GetKind(), jobAction(spec), jobState(job), adminclient.JobHandled(job),
			job.GetTotal(), n.GetRejected()+n.GetFailed()+n.GetUnknown(), job.GetStartedAt().AsTime().Format(time.RFC3339))
		res.Jobs[i] = printable(job)
	}
	return res, table.Flush()
}

type jobsShowCommand struct {
	tenantTarget `embed:""`
	Name         string `arg:"" help:"The job's name."`
	reportFlags  `embed:"" set:"json=the job as one JSON object"`
	Follow       bool `help:"Wait until the job has ended or is paused. The exit status is then 0 only if the job is done, without problems."`
}

func (c *jobsShowCommand) report(ctx context.Context, std streams) (any, error) {
	client := c.cluster.Jobs()
	job, err := client.Get(ctx, c.cluster.Tenant, c.Name)
	if err != nil {
		return nil, err
	}
	if c.Follow {
		return followJob(ctx, std, client, job)
	}
	return printJob(std, job), nil
}

type jobsFailuresCommand struct {
	tenantTarget `embed:""`
	Name         string `arg:"" help:"The job's name."`
	JSON         bool   `name:"json" help:"Print one JSON object per entity."`
}

// Run implements the subcommand.
func (c *jobsFailuresCommand) Run(ctx context.Context, std streams) error {
	client := c.cluster.Jobs()
	job, err := client.Get(ctx, c.cluster.Tenant, c.Name)
	if err != nil {
		return err
	}
	table, listed := newListing(std.out, c.JSON, problemColumns(job)...), uint64(0)
	err = client.Failures(ctx, c.cluster.Tenant, c.Name, func(p *nodev1.JobProblem) error {
		listed++
		if c.JSON {
			line, err := protojson.MarshalOptions{UseProtoNames: true}.Marshal(p)
			fmt.Fprintf(std.out, "%s\n", line)
			return err
		}
		if listed%1000 == 0 {
			_ = table.Flush() // the last one returns any error
		}
		problemRow(table, p)
		return nil
	})
	if n := job.GetCounts().GetFailed() + job.GetCounts().GetUnknown(); err == nil && listed < n {
		fmt.Fprintf(std.err, "warning: the job counted %d such entities, but lists only %d\n", n, listed)
	}
	return cmp.Or(err, table.Flush())
}

// jobChange applies the action that its subcommand names to one job.
type jobChange struct {
	tenantTarget `embed:""`
	Name         string `arg:"" help:"The job's name."`
	changeFlags  `embed:"" set:"json=the job as one JSON object"`

	previewed *nodev1.JobSpec
}

type jobsResumeCommand struct {
	jobChange `embed:""`
	Rate      *uint32 `help:"New maximum number of entities per second. With 0, the job adapts to the cluster's load."`
}

type jobsRetryCommand struct {
	jobsResumeCommand `embed:""`
	Detach            bool `help:"Return at once instead of following the job."`
}

func (c *jobChange) permit(id auth.Identity) error {
	if err := id.AllowMethod(nodev1.JobService_ChangeJob_FullMethodName, nil); err != nil {
		return err
	}
	return id.AllowJob(c.previewed)
}

func (c *jobChange) change(ctx context.Context, std streams) (any, error) {
	return c.apply(ctx, std, nil, false)
}

func (c *jobsResumeCommand) change(ctx context.Context, std streams) (any, error) {
	return c.apply(ctx, std, c.Rate, false)
}

func (c *jobsRetryCommand) change(ctx context.Context, std streams) (any, error) {
	return c.apply(ctx, std, c.Rate, !c.Detach)
}

func (c *jobChange) apply(ctx context.Context, std streams, rate *uint32, follow bool) (any, error) {
	client := c.cluster.Jobs()
	action := nodev1.ChangeJobRequest_Action(nodev1.ChangeJobRequest_Action_value[strings.ToUpper(c.action)])
	job, err := client.PlanChange(&nodev1.ChangeJobRequest{Tenant: c.cluster.Tenant, Name: c.Name, Action: action, Rate: rate}).Run(ctx, c.preview)
	switch {
	case err != nil:
		return nil, err
	case c.preview:
		c.previewed = job.GetSpec()
		fmt.Fprintf(std.out, "would %s this job:\n", c.action)
	case follow:
		return followJob(ctx, std, client, job)
	}
	return printJob(std, job), nil
}

func jobState(job *nodev1.Job) string { return strings.ToLower(job.GetState().String()) }

func jobAction(spec *nodev1.JobSpec) string {
	if spec.GetRemoveTenant() {
		return "remove tenant"
	}
	action := cmp.Or(string(spec.GetCommand().MessageName()), "rewrite")
	if spec.GetAllTenants() {
		action += " in all tenants"
	}
	if spec.GetDryRun() {
		action += " (dry run)"
	}
	return action
}

// showProgress shows a job's progress until it has ended or is paused, and returns it.
func showProgress(ctx context.Context, std streams, client adminclient.Jobs, job *nodev1.Job) (*nodev1.Job, error) {
	name := job.GetSpec().GetName()
	fmt.Fprintf(std.err, "following job %s; it continues if you interrupt this command\n", name)
	progress, waiting := newMeter(std.err, int(max(job.GetTotal(), 1)), "entities"), ""
	job, err := client.Follow(ctx, job, func(job *nodev1.Job) {
		if reason := job.GetWaitingFor(); reason != "" && waiting == "" {
			progress.Aside(func() { fmt.Fprintf(std.err, "waiting for %s\n", oneLine(reason)) })
		}
		waiting = job.GetWaitingFor()
		progress.set(int(min(adminclient.JobHandled(job), job.GetTotal()))) // entities may have been created since the start
	})
	progress.End()
	if err != nil {
		fmt.Fprintf(std.err, "the job continues: writ jobs show %s --tenant %s --follow\n", shellWord(name), shellWord(job.GetSpec().GetTenant()))
	}
	return job, err
}

// followJob shows a job's progress, prints its result, and returns an error unless every entity succeeded.
func followJob(ctx context.Context, std streams, client adminclient.Jobs, job *nodev1.Job) (any, error) {
	job, err := showProgress(ctx, std, client, job)
	if err != nil {
		return nil, err
	}
	return printJob(std, job), errOfJob(job)
}

func errOfJob(job *nodev1.Job) error {
	name := job.GetSpec().GetName()
	switch n := job.GetCounts(); {
	case job.GetState() == nodev1.Job_INTERRUPTED:
		return &exitcode.StatusError{Status: exitcode.Unknown, Err: fmt.Errorf("a restore has interrupted job %s, and it is not known which entities it has reached", name)}
	case n.GetUnknown() > 0:
		return &exitcode.StatusError{Status: exitcode.Unknown, Err: fmt.Errorf(`the command may have taken effect on %s: "writ jobs retry" is safe, but a new job could execute it twice`, number(n.GetUnknown(), "entity", "entities"))}
	case job.GetState() != nodev1.Job_DONE:
		return fmt.Errorf("job %s is %s, and has not reached all entities", name, jobState(job))
	case n.GetFailed() > 0:
		return fmt.Errorf(`the job failed for %s: fix the cause, and run "writ jobs retry"`, number(n.GetFailed(), "entity", "entities"))
	case n.GetRejected() > 0:
		return &exitcode.StatusError{Status: exitcode.Rejected, Err: fmt.Errorf("%s rejected the command", number(n.GetRejected(), "entity", "entities"))}
	}
	return nil
}

// printable returns job in a form that can be printed as JSON. It removes the job's command if this binary
// lacks the command's message type, which the JSON encoder needs.
func printable(job *nodev1.Job) *nodev1.Job {
	if command := job.GetSpec().GetCommand(); command != nil {
		if _, err := command.UnmarshalNew(); err != nil {
			job.Spec.Command = nil
		}
	}
	return job
}

// printJob prints a job as text, and returns its JSON.
func printJob(std streams, job *nodev1.Job) *nodev1.Job {
	spec, n, table := job.GetSpec(), job.GetCounts(), newTable(std.out)
	line := func(label, format string, args ...any) { table.row(label, fmt.Sprintf(format, args...)) }
	line("job", "%s of tenant %s, started by %s at %s", spec.GetName(), spec.GetTenant(), job.GetStartedBy(), job.GetStartedAt().AsTime().Format(time.RFC3339))
	if spec.GetRemoveTenant() {
		line("action", "%s", jobAction(spec))
	} else {
		line("action", "%s on kind %s", jobAction(spec), spec.GetKind())
	}
	if spec.GetPrefix() != "" {
		line("prefix", "%s", spec.GetPrefix())
	}
	if spec.GetIndex() != "" {
		line("index", "%s = %s", spec.GetIndex(), spec.GetValue())
	}
	if spec.GetCommand() != nil {
		line("key", "%s", jobs.Key(job))
	}
	if job.GetRate() > 0 {
		line("rate", "%d per second", job.GetRate())
	}
	line("state", "%s", jobState(job))
	line("progress", "%d of %d, and %d in progress", adminclient.JobHandled(job), job.GetTotal(), job.GetInProgress())
	line("outcomes", "%d executed, %d skipped, %d rejected, %d failed, %d unknown", n.GetExecuted(), n.GetSkipped(), n.GetRejected(), n.GetFailed(), n.GetUnknown())
	if job.GetWaitingFor() != "" {
		line("waiting for", "%s", job.GetWaitingFor())
	}
	table.end()
	if len(job.GetProblems()) == 0 {
		return printable(job)
	}
	fmt.Fprintln(table, "\n"+strings.Join(problemColumns(job), "\t"))
	for _, p := range job.GetProblems() {
		problemRow(table, p)
	}
	if more := n.GetRejected() + n.GetFailed() + n.GetUnknown() - uint64(len(job.GetProblems())); more > 0 {
		fmt.Fprintf(table, "and %d more; \"writ jobs failures\" lists all that are failed or unknown\n", more)
	}
	table.end()
	return printable(job)
}

func problemColumns(job *nodev1.Job) []string {
	columns := []string{"TENANT", "ID", "OUTCOME", "REASON", "MESSAGE"}
	if job.GetSpec().GetAllTenants() {
		return columns
	}
	return columns[1:]
}

func problemRow(table *table, p *nodev1.JobProblem) {
	cells := []any{p.GetTenant(), p.GetId(), p.GetOutcome(), p.GetReason(), p.GetMessage()}
	if p.GetTenant() == "" {
		cells = cells[1:]
	}
	table.row(cells...)
}
