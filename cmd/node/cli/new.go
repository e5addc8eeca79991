package cli

import (
	"cmp"
	"context"
	"fmt"
	"strconv"
	"strings"

	"writ/base/textutil"
	"writ/internal/tools/scaffold"
)

// newCommand creates a starter project, or updates a project's copy of the library.
type newCommand struct {
	Name        string `arg:"" optional:"" type:"path" help:"Directory for the project, new or empty. Its last element is the project's name. With --update, the default is the current directory."`
	Update      bool   `help:"Replace an existing project's copy of Writ's library and manual with this version, and move the old library into .writ-backup. A Go project gets it from the clone or git URL that --writ names."`
	Lang        string `default:"go" enum:"go,python,typescript" help:"Language of the project: go, python or typescript."`
	Module      string `type:"word" placeholder:"PATH" help:"Path of the Go module. Default: example.com/NAME."`
	Writ        string `type:"word" placeholder:"SOURCE" help:"Where the project imports Writ from: the directory of a clone, [https://]HOST/PATH@VERSION, or an ssh://, git@ or file:// URL with an optional @VERSION. From a file:// URL, the project gets a copy. Default: the release that this binary was installed from, or a copy of the clone that contains it or the current directory."`
	NoTidy      bool   `help:"Do not run \"go mod tidy\". It is needed only if Writ comes from a host, and downloads the project's dependencies."`
	reportFlags `embed:""`
}

// firstSteps returns the commands that test and run a new project in Python or TypeScript. They suit every shell.
func firstSteps(language string) string {
	if language == "python" {
		return fmt.Sprintf("  %[1]s -m unittest\n  writ dev --no-examples -- %[1]s worker.py\n", textutil.NativeShell().Python())
	}
	return `  npm install --no-package-lock
  npm test
  writ dev --no-examples -- node dist/worker.js
`
}

func (c *newCommand) plan(ctx context.Context) (*scaffold.Project, error) {
	if c.Lang == "go" {
		return scaffold.Plan(ctx, c.Name, c.Module, c.Writ)
	}
	if c.Module != "" || c.Writ != "" {
		return nil, fmt.Errorf("--module and --writ are only for Go: a %s project gets a copy of the library", c.Lang)
	}
	return scaffold.PlanWorker(c.Name, c.Lang)
}

func (c *newCommand) report(ctx context.Context, std streams) (any, error) {
	if c.Update {
		return c.update(ctx, std)
	}
	if c.Name == "" {
		return nil, usage("give the project's directory, as in: writ new shop")
	}
	project, err := c.plan(ctx)
	if err != nil {
		return nil, usage("%w", err)
	}
	if err := project.Write(); err != nil {
		return nil, err
	}
	if project.Tidy && !c.NoTidy {
		fmt.Fprintln(std.err, "running go mod tidy")
		if err := project.RunTidy(ctx, std.err); err != nil { // only warn: the project is complete, and the user can repeat this step
			fmt.Fprintf(std.err, "warning: go mod tidy failed (%v); run it yourself before you edit the project\n", err)
		}
	}
	if c.Lang != "go" {
		fmt.Fprintf(std.out, "Wrote the project into \"%s\". Its README.md shows how to put writ on your path. In that directory, run:\n\n%s", project.Dir, firstSteps(c.Lang))
		return project, nil
	}
	fmt.Fprintf(std.out, "Wrote %s into \"%s\". See its README.md. ", project.Module, project.Dir)
	if len(project.Setup) > 0 {
		fmt.Fprintf(std.out, "To let Go fetch Writ, run this once on each machine, and keep what GOPRIVATE already lists:\n\n  %s\n\n", strings.Join(project.Setup, "\n  "))
	}
	fmt.Fprint(std.out, "In that directory, run:\n\n")
	if project.Tidy {
		fmt.Fprintln(std.out, "  go mod tidy")
	}
	fmt.Fprintln(std.out, "  go test ./kinds ./worker\n  go run . dev -- go run ./worker")
	return project, nil
}

func (c *newCommand) update(ctx context.Context, std streams) (any, error) {
	if c.Module != "" {
		return nil, usage("--update does not rename a module: omit --module")
	}
	update, err := scaffold.PlanUpdate(ctx, cmp.Or(c.Name, "."), c.Writ)
	if err != nil {
		return nil, usage("%w", err)
	}
	if err := update.Apply(); err != nil {
		return nil, err
	}
	rest := "Nothing was changed."
	if len(update.Written) > 0 {
		rest = "Wrote " + strings.Join(update.Written, " and ") + "."
	}
	if update.Backup == "" {
		fmt.Fprintf(std.out, "%q already has version %s of the library. %s\n", update.Dir, update.To, rest)
		return update, nil
	}
	if len(update.Written) > 0 {
		fmt.Fprintln(std.out, rest)
	}
	test := strconv.Quote(scaffold.TestCommand(update.Language))
	if update.Language == "go" {
		test = `"go mod tidy" and ` + test
	}
	fmt.Fprintf(std.out, `%q now has version %s of the library. The old copy, with any changes of yours, is in %q.
Run %s, and commit the result. Workers keep the old library until you rebuild and restart them.
`, update.Dir, update.To, update.Backup, test)
	return update, nil
}
