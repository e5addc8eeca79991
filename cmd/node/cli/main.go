package cli

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/signal"
	"regexp"
	"slices"
	"strings"
	"syscall"

	"github.com/alecthomas/kong"

	"writ/actors/entity"
)

// commands is the command line; each subcommand has a file of its own.
type commands struct {
	Dev     devCommand     `cmd:"" help:"Run a whole cluster in this process, on loopback."`
	Serve   serveCommand   `cmd:"" help:"Run one node."`
	Submit  submitCommand  `cmd:"" help:"Send one command, or a file of commands."`
	Read    readCommand    `cmd:"" help:"Read an entity's state."`
	Outcome outcomeCommand `cmd:"" help:"Ask what became of an idempotency key."`
	Cancel  cancelCommand  `cmd:"" help:"Make sure that a key that has not executed never will."`
	Audit   auditCommand   `cmd:"" help:"Recount keys, effects and events in all stores; exit 1 unless they agree."`
	Bench   benchCommand   `cmd:"" help:"Measure answers and deliveries; the figures count only if the audit passes."`
	Cluster clusterCommand `cmd:"" help:"Show and change nodes and shards."`
	Backup  backupCommand  `cmd:"" help:"Make, list, verify and restore backups."`
	Lanes   lanesCommand   `cmd:"" help:"List, show, replay, skip, pause and resume lanes of events."`
	Sinks   sinksCommand   `cmd:"" help:"Define and tend sinks, which send events to other systems."`
	Sources sourcesCommand `cmd:"" help:"Define and tend sources, which make commands of webhooks, topics and tables."`
	Timers  timersCommand  `cmd:"" help:"List timers."`
	Crashes crashesCommand `cmd:"" help:"List what has ended processes, and let it run again."`
	Outbox  outboxCommand  `cmd:"" help:"List events that are not confirmed yet."`

	Entities entitiesCommand `cmd:"" help:"List, count, show and watch entities."`
	Contract contractCommand `cmd:"" help:"Show what the cluster promises and whether it holds, or change its values."`
	Security securityCommand `cmd:"" help:"Compare the keys of all nodes, show who ordered what, or what a token may do."`
	Explain  explainCommand  `cmd:"" help:"Explain what became of a key, an event or an entity, and what it waits for."`

	New     newCommand     `cmd:"" help:"Write a small project with kinds of its own, which runs as it is."`
	Health  healthCommand  `cmd:"" help:"Exit 0 if a node is ready, else say why not."`
	Version versionCommand `cmd:"" help:"Print the version."`

	VersionFlag kong.VersionFlag `name:"version" help:"Print the version."`
}

// streams are where a subcommand writes: results to out, progress and logs to err.
type streams struct {
	out, err io.Writer
}

// usageError is a command line that does not parse.
type usageError struct{ error }

func (e *usageError) Unwrap() error { return e.error }

// usage is an error about the command line itself.
func usage(format string, args ...any) error { return &usageError{fmt.Errorf(format, args...)} }

// errSilent ends the process with status 1 when everything has been said already.
var errSilent = errors.New("")

// definers are the kinds that nodes of this program host.
type definers []entity.Definer

// Main runs the subcommand that the process's arguments name, and ends the process:
// with status 0, 2 if the arguments do not parse, or another one above 0 if it
// failed; --help lists them. Nodes that it starts host these kinds. SIGINT and
// SIGTERM end it in an orderly way.
func Main(kinds ...entity.Definer) { withKinds(kinds).main() }

func (e embedder) main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	err := e.run(ctx, withoutName(os.Args[1:]), streams{out: os.Stdout, err: os.Stderr})
	stop()
	if err != nil && !errors.Is(err, errSilent) {
		fmt.Fprintln(os.Stderr, "writ:", err)
	}
	os.Exit(exitStatus(err))
}

// withoutName drops the program's own name before a subcommand: a container whose entry
// point is the program is also told "writ serve", or "node serve" as in version 0.1.
func withoutName(args []string) []string {
	if len(args) > 0 && (args[0] == "writ" || args[0] == "node") {
		return args[1:]
	}
	return args
}

// exitStatus is 2 for a command line that does not parse, as usual. Others than 1
// have an error that says so.
func exitStatus(err error) int {
	if err == nil {
		return 0
	}
	if _, ok := errors.AsType[*usageError](err); ok {
		return statusUsage
	}
	if e, ok := errors.AsType[*statusError](err); ok {
		return e.status
	}
	return statusFailed
}

// run parses the arguments and runs one subcommand.
func (e embedder) run(ctx context.Context, args []string, std streams) error {
	if len(args) > 0 && args[0] == "help" { // as many programs have it
		args = append(args[1:len(args):len(args)], "--help")
	}
	out := &written{Writer: std.out}
	std.out = out
	var root commands
	if err := e.addFlags(&root); err != nil {
		return err
	}
	parser, err := kong.New(&root,
		listsAsWritten,
		kong.NamedMapper("word", kong.MapperFunc(wordAsWritten)),
		kong.Name("writ"),
		kong.Description("Writ: entities with one writer, commands that take effect once.\n\n"+statusHelp),
		kong.Writers(std.out, std.err),
		kong.ConfigureHelp(kong.HelpOptions{Compact: true}),
		kong.BindTo(ctx, (*context.Context)(nil)),
		kong.Bind(std),
		kong.BindToProvider(e.definers),
		kong.Vars{"version": versionText()},
	)
	if err != nil {
		return fmt.Errorf("command line: %w", err)
	}
	err = parse(parser, args)
	if err == nil || len(args) == 0 || !single(args[0]) {
		return err
	}
	v := verdictOf(err)
	if wantsObject(args) && !out.any {
		err = errors.Join(err, printJSON(out, v))
	}
	return &statusError{err, v.status}
}

var noDuration = regexp.MustCompile(`expected duration but got ("[^"]*"): time: .*?duration "[^"]*"`)

// parse parses the arguments and runs what they name.
func parse(parser *kong.Kong, args []string) error {
	if err := readSettings(); err != nil {
		return err
	}
	parsed, err := parser.Parse(args)
	if err != nil {
		text := negative.ReplaceAllString(err.Error(), "$1 is $2: it must not be negative")
		text = noDuration.ReplaceAllString(text, "$1 is no duration: write hours, minutes or seconds with their unit, as 48h, 30m or 90s")
		if strings.HasPrefix(text, "unexpected argument") && slices.Contains(args, "--json") {
			text += ": put the whole value of --json in single quotation marks"
		}
		return usage("%s; see \"writ %s--help\"", text, actionOf(err))
	}
	if err := givenOnce(parsed); err != nil {
		return err
	}
	return inWords(parsed.Run(), "")
}

// negative is what the parser says of a number that begins like a flag. To write it
// with "=", which it advises, does not help: no flag takes a negative number.
var negative = regexp.MustCompile(`^(--[a-z-]+): expected (?:duration|u?int|float) value but got "(-[0-9][^"]*)" .*`)

// actionOf is the subcommand whose arguments do not parse, followed by a space.
func actionOf(err error) string {
	parse, ok := errors.AsType[*kong.ParseError](err)
	if !ok || parse.Context == nil || parse.Context.Selected() == nil {
		return ""
	}
	return strings.TrimPrefix(parse.Context.Selected().Path(), "writ ") + " "
}
