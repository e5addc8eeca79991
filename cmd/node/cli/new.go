package cli

import (
	"fmt"

	"writ/internal/exitcode"
	"writ/internal/scaffold"
)

// newCommand writes a project to begin with.
type newCommand struct {
	Name   string `arg:"" type:"path" help:"Directory for the project, new or empty. Its last element is the project's name."`
	Module string `type:"word" placeholder:"PATH" help:"Path of the Go module. Default: example.com/NAME."`
	Writ   string `type:"word" placeholder:"SOURCE" help:"Where the project imports Writ from: the directory of a clone, or HOST/PATH@VERSION. Default: the release that this binary was installed from, or the clone that contains it or the current directory."`
	JSON   bool   `name:"json" help:"Print one JSON object."`
}

// Run implements the subcommand.
func (c *newCommand) Run(std streams) error {
	project, err := scaffold.Plan(c.Name, c.Module, c.Writ)
	if err != nil {
		return &exitcode.UsageError{Err: err}
	}
	if err := project.Write(); err != nil {
		return err
	}
	if c.JSON {
		return printJSON(std.out, project)
	}
	fmt.Fprintf(std.out, "Wrote %s into %q. See its README.md. In that directory, run:\n\n", project.Module, project.Dir)
	if project.Tidy {
		fmt.Fprintln(std.out, "  go mod tidy")
	}
	_, err = fmt.Fprintln(std.out, "  go test ./...\n  go run . dev")
	return err
}
