package cli

import (
	"fmt"

	"writ/internal/scaffold"
)

// newCommand writes a project to begin with.
type newCommand struct {
	Name   string `arg:"" type:"path" help:"Folder of the project, new or empty; its last part is the project's name."`
	Module string `type:"word" placeholder:"PATH" help:"Path of the Go module. Default: example.com/NAME."`
	Writ   string `type:"word" placeholder:"SOURCE" help:"Where the project gets Writ from: the directory of a clone, or HOST/PATH@VERSION. Default: the release that this program was installed from, or the clone that you or it are in."`
	JSON   bool   `name:"json" help:"Print one JSON object."`
}

// Run implements the subcommand.
func (c *newCommand) Run(std streams) error {
	project, err := scaffold.Plan(c.Name, c.Module, c.Writ)
	if err != nil {
		return &usageError{err}
	}
	if err := project.Write(); err != nil {
		return err
	}
	if c.JSON {
		return printJSON(std.out, project)
	}
	fmt.Fprintf(std.out, "Wrote %s into %q. Its README.md says more. There, run:\n\n", project.Module, project.Dir)
	if project.Tidy {
		fmt.Fprintln(std.out, "  go mod tidy")
	}
	_, err = fmt.Fprintln(std.out, "  go test ./...\n  go run . dev")
	return err
}
