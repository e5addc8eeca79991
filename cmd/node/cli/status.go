package cli

import (
	"cmp"
	"io"
	"slices"
	"strings"
)

// statusHelp is what --help says about exit statuses.
const statusHelp = "Exit status: 0 success, 1 failure, 2 invalid command line. " +
	"submit, read, outcome and cancel also use: " +
	"3 rejected by the entity's rules, 4 refused as invalid (nothing was executed; fix the command), " +
	"5 not executed (no node accepted it, or the entity is not ready for it; retry), " +
	"6 outcome unknown (it may have taken effect; retry only with the same key)."

// helpOfStatuses adds the exit statuses to the help of a subcommand.
type helpOfStatuses struct{}

// Help implements kong.HelpProvider.
func (helpOfStatuses) Help() string { return statusHelp }

// single reports whether the given subcommand sends commands or reads entities. Such subcommands have a
// separate exit status for each kind of failure, and print failures as JSON if --json is given.
func single(action string) bool {
	return slices.Contains([]string{"submit", "read", "outcome", "cancel", "entities", "journal"}, action)
}

// wantsObject reports whether the arguments ask for JSON output, which means that they contain --json without
// a value. In "writ submit", --json can also take a value, which is then the command's body.
func wantsObject(args []string) bool {
	for i, arg := range args {
		if arg == "--json" && (i+1 == len(args) || strings.HasPrefix(args[i+1], "-")) {
			return true
		}
	}
	return false
}

// written is a writer that records whether anything was written to it, and its first error.
type written struct {
	io.Writer
	any bool
	err error
}

func (w *written) Write(text []byte) (int, error) {
	w.any = true
	n, err := w.Writer.Write(text)
	if err != nil {
		w.err = cmp.Or(w.err, err)
	}
	return n, err
}
