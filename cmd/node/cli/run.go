package cli

import (
	"context"
	"io"

	"writ/actors/entity"
)

// Run runs one subcommand in this process and returns its exit status. It is [Main] for tests and
// scripts: args holds the arguments after the binary's name, and cancelling ctx acts like SIGTERM.
// Only --help and --version exit the process.
func Run(ctx context.Context, args []string, stdout, stderr io.Writer, kinds ...entity.Definer) int {
	err := withKinds(kinds).run(ctx, args, streams{out: stdout, err: stderr})
	return conclude(stderr, err)
}
