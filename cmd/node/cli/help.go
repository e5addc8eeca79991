package cli

import (
	"fmt"
	"strings"

	"github.com/alecthomas/kong"
)

// mostNeeded lists the subcommands that most users need, in the order in which they meet them.
const mostNeeded = `Most used:
  new             Create a project with example kinds
  dev             Run a local cluster for development
  submit          Send a command to an entity
  read            Read an entity's state, or ask it a query
  entities list   List the entities of a kind
  explain         Show what a command has caused, and what it waits for
  deploy          Deploy an app whose handlers run in workers
  serve           Run one node of a cluster
  cluster status  Show the problems, nodes and shards of a cluster
  lanes list      List the events that are waiting, and why
  sagas list      List the open sagas
  backup create   Back up a cluster

`

// printHelp prints the most needed subcommands and one line for each group, or the full help of a selected subcommand.
func printHelp(options kong.HelpOptions, parsed *kong.Context) error {
	if parsed.Selected() != nil {
		return kong.DefaultHelpPrinter(options, parsed)
	}
	var titles []string
	names := map[string][]string{}
	for _, command := range parsed.Model.Children {
		title := command.Group.Title
		if names[title] == nil {
			titles = append(titles, title)
		}
		names[title] = append(names[title], command.Name)
	}
	fmt.Fprintf(parsed.Stdout, "Usage: writ <command> [flags]\n\n%s\n\n%s", parsed.Model.Help, mostNeeded)
	for _, title := range titles {
		fmt.Fprintf(parsed.Stdout, "%-21s %s\n", title+":", strings.Join(names[title], ", "))
	}
	_, err := fmt.Fprint(parsed.Stdout, `
Run "writ <command> --help" for its subcommands and flags.
Use --entity KIND/ID to name an entity, and --dry-run to preview a change.

Exit status: 0 success, 1 failure, 2 invalid command line, 6 outcome unknown.
Commands and reads also use 3 rejected, 4 invalid and 5 not executed.
`)
	return err
}
