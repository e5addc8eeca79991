package cli

import (
	"cmp"
	"context"
	"io"
	"reflect"

	"github.com/alecthomas/kong"
)

// reportFlags adds --json to a subcommand that is no operator's change, and runs the subcommand, which must implement
// [reporter]. The tag set:"json=..." adapts the help text.
type reportFlags struct {
	JSON bool `name:"json" help:"Print ${json=one JSON object}."`
}

// reporter is a subcommand that embeds [reportFlags].
type reporter interface {
	// report prints text, and returns what --json prints instead. It may return both a result and an error.
	report(ctx context.Context, std streams) (result any, _ error)
}

// Run runs the selected subcommand.
func (f *reportFlags) Run(ctx context.Context, parsed *kong.Context, std streams) error {
	c, _ := reflect.TypeAssert[reporter](parsed.Selected().Target.Addr()) // a test checks this
	return printResult(std, f.JSON, func(std streams) (any, error) { return c.report(ctx, std) })
}

// failUnless returns [errSilent] unless ok is set. The subcommand's output says what is wrong.
func failUnless(ok bool) error {
	if ok {
		return nil
	}
	return errSilent
}

// jsonLines is a result that --json prints as one object per line.
type jsonLines []any

// printResult calls run, and prints either its text or its result as JSON. It fails if the text cannot be written, so run
// need not check that.
func printResult(std streams, asJSON bool, run func(streams) (any, error)) error {
	if !asJSON {
		out := &written{Writer: std.out}
		_, err := run(streams{out: out, err: std.err})
		return cmp.Or(err, out.err)
	}
	result, err := run(streams{out: io.Discard, err: std.err})
	switch result := result.(type) {
	case nil:
		return err
	case jsonLines:
		for _, line := range result {
			err = cmp.Or(err, printLine(std.out, line))
		}
		return err
	}
	return cmp.Or(err, printJSON(std.out, result))
}
