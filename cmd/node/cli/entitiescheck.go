package cli

import (
	"cmp"
	"context"
	"fmt"
	"strconv"

	"writ/actors/apps"
	"writ/actors/apps/manifest"
	"writ/actors/apps/schema"
	"writ/base/model"
	"writ/internal/services/readers"
	"writ/internal/tools/adminclient/appchange"
	"writ/internal/tools/deploycheck"
	nodev1 "writ/proto/writ/node/v1"
)

// entitiesCheckCommand lists the stored values that do not fit the declared types of their fields.
type entitiesCheckCommand struct {
	target `embed:""`

	Kind    string `required:"" help:"Kind of the entities, e.g. order. If it is compiled into this binary, this binary's types apply."`
	JSON    bool   `name:"json" help:"Print one JSON object."`
	Command words  `arg:"" optional:"" help:"The command that starts an app's worker, after \"--\". Its types apply instead of the deployed ones."`
}

// checkingStored names the step in which the nodes read all entities.
const checkingStored = "checking the stored data"

// Run implements the subcommand.
func (c *entitiesCheckCommand) Run(ctx context.Context, std streams, kinds definers) error {
	version, err := c.version(ctx, std, kinds)
	if err != nil {
		return err
	}
	if version.GetKinds()[c.Kind] == nil {
		return usage(`kind %q is not known: see "writ entities types"`, c.Kind)
	}
	end := showWait(std.err, checkingStored)
	found, unchecked, err := deploycheck.CheckValues(ctx, c.cluster, version.GetDescriptors(), []string{c.Kind})
	end()
	if err != nil {
		return err
	}
	if unchecked != "" {
		return fmt.Errorf("the values were not checked: %s", unchecked)
	}
	return printResult(std, c.JSON, func(std streams) (any, error) {
		return found, cmp.Or(printBadValues(std, found), failUnless(len(found.GetExamples()) == 0))
	})
}

// version returns the version of the program whose types apply.
func (c *entitiesCheckCommand) version(ctx context.Context, std streams, kinds definers) (*nodev1.ProgramHistory, error) {
	if len(c.Command) > 0 {
		line, err := manifestOf(ctx, std, c.Command)
		if err != nil {
			return nil, err
		}
		app, err := manifest.Parse(line)
		if err != nil {
			return nil, err
		}
		return versionOfApp(&apps.Version{App: app, Definitions: app.Kinds(nil)})
	}
	res, err := deploycheck.Admin(c.cluster).GetSchemaHistory(ctx, &nodev1.GetSchemaHistoryRequest{Current: true})
	history := schema.Load(res.GetHistory())
	if registry, err := readers.All().NewRegistry(kinds.reading(history)...); err == nil && registry.Kind(c.Kind) != nil {
		return schema.Version(registry, schema.Compiled)
	}
	_, program := history.Kind(c.Kind)
	if err != nil || program == schema.Compiled {
		return res.GetHistory().GetPrograms()[program], err
	}
	// Use the manifest, because the history lacks the types until the nodes use them.
	app, err := appchange.Find(ctx, c.cluster, program)
	if err != nil {
		return nil, err
	}
	current, err := apps.LoadDeclared(app.GetCurrent())
	if err != nil {
		return nil, err
	}
	if !current.HasTypes() {
		fmt.Fprintln(std.err, `warning: the deployed version declares no types; to check against a new one, add "-- COMMAND"`)
	}
	return versionOfApp(current)
}

func versionOfApp(v *apps.Version) (*nodev1.ProgramHistory, error) {
	registry, err := apps.Builder{NewRegistry: model.NewRegistry}.Build(v)
	if err != nil {
		return nil, err
	}
	return schema.Version(registry, v.Name)
}

func printBadValues(std streams, found *nodev1.BadValues) error {
	table, total := newTable(std.out), 0
	for _, n := range found.GetCounts() {
		total += int(n)
	}
	if examples := found.GetExamples(); len(examples) > 0 && examples[0].GetId() == "" {
		fmt.Fprintln(table, "FIELD\tBAD VALUES")
		for _, v := range examples {
			table.row(v.GetField(), found.GetCounts()[v.GetField()])
		}
		fmt.Fprintf(table, "%s. To list them, use a token with the permission \"view\".\n", count(total, "bad value"))
		return table.Flush()
	}
	if total > 0 {
		fmt.Fprintln(table, "TENANT\tID\tPLACE\tPROBLEM")
	}
	for _, v := range found.GetExamples() {
		place := v.GetPlace()
		if len(v.GetKey()) > 0 {
			place += " " + strconv.Quote(string(v.GetKey()))
		}
		table.row(v.GetTenant(), v.GetId(), place, v.GetProblem())
	}
	fmt.Fprintf(table, "%s.\n", count(total, "bad value"))
	if listed := len(found.GetExamples()); listed < total {
		fmt.Fprintf(table, "Only %d are listed. Correct them, and run the command again.\n", listed)
	}
	return table.Flush()
}
