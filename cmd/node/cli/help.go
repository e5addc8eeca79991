package cli

import (
	"fmt"
	"strings"

	"github.com/alecthomas/kong"
)

// printHelp prints one line for each group of subcommands, or the full help of a selected subcommand.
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
	fmt.Fprintf(parsed.Stdout, "Usage: writ <command> [flags]\n\n%s\n\n", parsed.Model.Help)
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
