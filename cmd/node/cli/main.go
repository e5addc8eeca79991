package cli

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/signal"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"syscall"

	"github.com/alecthomas/kong"

	"writ/actors/entity"
	"writ/internal/tools/adminclient"
	"writ/internal/tools/exitcode"
)

// commands defines all top-level subcommands for the Kong parser. Each subcommand has its own file, and
// --help lists them in this order.
type commands struct {
	New newCommand `cmd:"" group:"Get started" help:"Create a project with example kinds that is ready to run."`
	Dev devCommand `cmd:"" group:"Get started" help:"Run a local cluster in this process, for development."`

	TestRuntime testRuntimeCommand `cmd:"" group:"Get started" help:"Run an app in virtual time. The class Runtime of the Python and TypeScript libraries starts this."`

	Submit   submitCommand   `cmd:"" group:"Commands and queries" help:"Send one command, or a file of commands."`
	Read     readCommand     `cmd:"" group:"Commands and queries" help:"Read an entity's state, or ask it a query."`
	Outcome  outcomeCommand  `cmd:"" group:"Commands and queries" help:"Look up the outcome of an idempotency key."`
	Cancel   cancelCommand   `cmd:"" calls:"v1.EntityService/Cancel" group:"Commands and queries" help:"Ensure that a command that has not been executed yet never will be."`
	Entities entitiesCommand `cmd:"" group:"Commands and queries" help:"List, count, show and watch entities."`
	Journal  journalCommand  `cmd:"" group:"Commands and queries" help:"Read the events that an entity has kept."`
	Export   exportCommand   `cmd:"" group:"Commands and queries" help:"Write states, tables and journals as JSON lines, from a cluster or a backup."`

	Explain explainCommand `cmd:"" group:"Events and timers" help:"Trace a key, an event or an entity, and show what it is waiting for."`
	Lanes   lanesCommand   `cmd:"" group:"Events and timers" help:"Inspect and repair lanes, the ordered event streams between entities."`
	Outbox  outboxCommand  `cmd:"" group:"Events and timers" help:"List events that have not been acknowledged yet."`
	Sagas   sagasCommand   `cmd:"" group:"Events and timers" help:"List sagas, show their steps, and cancel or repair them."`
	Timers  timersCommand  `cmd:"" group:"Events and timers" help:"List, retry, fire and cancel timers."`

	Jobs        jobsCommand        `cmd:"" group:"Events and timers" help:"Show, pause, resume and cancel batch jobs."`
	Projections projectionsCommand `cmd:"" group:"Events and timers" help:"Show the read models that are computed from journals, and their rebuilds."`

	Sinks   sinksCommand   `cmd:"" group:"Connectors" help:"Manage sinks, which send events to external systems."`
	Sources sourcesCommand `cmd:"" group:"Connectors" help:"Manage sources, which turn webhooks, topics and tables into commands."`
	Mirror  mirrorCommand  `cmd:"" group:"Connectors" help:"Keep a live copy of the states in PostgreSQL, to query them with SQL."`

	Check  checkCommand  `cmd:"" group:"Deploy" help:"Before a deploy, compare this binary's kinds with a running cluster. Exits with 1 if something would break."`
	Deploy deployCommand `cmd:"" group:"Deploy" help:"Check an app whose handlers run in workers, and deploy its kinds."`
	Apps   appsCommand   `cmd:"" group:"Deploy" help:"List and remove deployed apps."`

	Serve    serveCommand    `cmd:"" group:"Run a cluster" help:"Run one node."`
	Health   healthCommand   `cmd:"" group:"Run a cluster" help:"Check whether a node is ready. Exits with 1 and prints the reason if it is not."`
	Cluster  clusterCommand  `cmd:"" group:"Run a cluster" help:"Inspect and manage nodes and shards."`
	Backup   backupCommand   `cmd:"" group:"Run a cluster" help:"Create, list, verify and restore backups."`
	Security securityCommand `cmd:"" group:"Run a cluster" help:"Inspect keys, token permissions and the audit log."`
	Tenants  tenantsCommand  `cmd:"" group:"Run a cluster" help:"Show storage and load by tenant."`
	Crashes  crashesCommand  `cmd:"" group:"Run a cluster" help:"List and unblock work that has crashed nodes."`

	Contract contractCommand `cmd:"" group:"Verify and measure" help:"Show whether the guarantee holds, or change its parameters."`
	Audit    auditCommand    `cmd:"" group:"Verify and measure" help:"Check that keys, effects, events and replicas are consistent. Exits with 1 if they are not."`
	Chaos    chaosCommand    `cmd:"" group:"Verify and measure" help:"Test an application on a new local cluster: kill nodes and workers under load, then check the data. Exits with 1 if the test fails."`
	Bench    benchCommand    `cmd:"" group:"Verify and measure" help:"Measure throughput and latency, then audit the cluster."`
	Version  versionCommand  `cmd:"" group:"Verify and measure" help:"Print the version."`

	VersionFlag kong.VersionFlag `name:"version" help:"Print the version."`
}

// grammarFor returns a struct with only the subcommand that the arguments name, or else all of them. Building
// the parser of all subcommands takes longer than running most of them.
func grammarFor(args []string) any {
	all := reflect.TypeFor[commands]()
	for field := range all.Fields() {
		if _, isCommand := field.Tag.Lookup("cmd"); isCommand && len(args) > 0 && strings.EqualFold(field.Name, strings.ReplaceAll(args[0], "-", "")) {
			version, _ := all.FieldByName("VersionFlag")
			return reflect.New(reflect.StructOf([]reflect.StructField{field, version})).Interface()
		}
	}
	return &commands{}
}

// streams holds the outputs of a subcommand. Results go to the field out, and progress and logs go to the
// field err.
type streams struct {
	out, err io.Writer
}

// words is a list that the parser takes as it is given. A plain []string would go to listsAsWritten, which reads one
// argument at a time and splits it at commas.
type words []string

// usage returns an error that marks the command line as invalid.
func usage(format string, args ...any) error {
	return &exitcode.UsageError{Err: fmt.Errorf(format, args...)}
}

// exactlyOne reports whether exactly one of several alternatives is given.
func exactlyOne(given ...bool) bool {
	first := slices.Index(given, true)
	return first >= 0 && !slices.Contains(given[first+1:], true)
}

// errSilent makes the process exit with status 1 without a further message.
var errSilent = errors.New("")

// definers are the kinds that this binary's nodes host.
type definers []entity.Definer

// Main runs the subcommand named in the process's arguments, and exits. The exit status is 0 on success, 2 if
// the arguments do not parse, or another positive number on failure; --help lists the statuses. A node that
// the subcommand starts hosts the given kinds, and those of deployed apps. Give none if all your kinds run in
// workers. SIGINT and SIGTERM stop the subcommand gracefully.
func Main(kinds ...entity.Definer) { withKinds(kinds).main() }

func (e embedder) main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	err := e.run(context.WithValue(ctx, ownsProcess{}, true), withoutName(os.Args[1:]), streams{out: os.Stdout, err: os.Stderr})
	stop()
	if errors.Is(err, syscall.EPIPE) {
		// If a subcommand has put off SIGPIPE in order to clean up, let that signal end the process now.
		if e, ok := errors.AsType[*os.PathError](err); ok && e.Path == os.Stdout.Name() {
			fmt.Fprintln(os.Stdout)
		}
	}
	os.Exit(conclude(os.Stderr, err))
}

// conclude prints the error of a subcommand, if any, and returns the exit status.
func conclude(stderr io.Writer, err error) int {
	if err != nil && !errors.Is(err, errSilent) {
		fmt.Fprintln(&escaping{to: stderr}, "writ:", err)
	}
	return exitcode.Of(err)
}

// withoutName drops a leading "writ" or "node" from the arguments. Users often repeat the binary's name when
// the binary is already a container's entry point. "node" is the binary's name in version 0.1.
func withoutName(args []string) []string {
	if len(args) > 0 && (args[0] == "writ" || args[0] == "node") {
		return args[1:]
	}
	return args
}

// run parses the arguments and runs one subcommand.
func (e embedder) run(ctx context.Context, args []string, std streams) error {
	if len(args) > 0 && args[0] == "help" { // "writ help X" means "writ X --help"
		args = append(args[1:len(args):len(args)], "--help")
	}
	out := &written{Writer: &escaping{to: std.out}}
	std.out, std.err = out, &escaping{to: std.err}
	grammar, err := e.grammar(args)
	if err != nil {
		return err
	}
	parser, err := kong.New(grammar,
		listsAsWritten,
		kong.NamedMapper("word", kong.MapperFunc(wordAsWritten)),
		kong.Name("writ"),
		kong.Description("Writ is a cluster of single-writer entities whose commands take effect once."),
		kong.Help(printHelp),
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
	err = parse(ctx, parser, args, std)
	if err == nil || len(args) == 0 || !single(args[0]) {
		return err
	}
	v := exitcode.ResultOf(err)
	switch {
	case !wantsObject(args) || out.any:
	case slices.Equal(args[:2], []string{"entities", "watch"}): // print one line, because a watch prints one object per line
		err = errors.Join(err, json.NewEncoder(out).Encode(v))
	default:
		err = errors.Join(err, printJSON(out, v))
	}
	return &exitcode.StatusError{Err: err, Status: v.Status}
}

var noDuration = regexp.MustCompile(`expected duration but got ("[^"]*"): time: .*?duration "[^"]*"`)

// parse parses the arguments and runs the subcommand that they select.
func parse(ctx context.Context, parser *kong.Kong, args []string, std streams) error {
	tokens, unreadable := readSettings(parser.Stderr)
	parsed, err := parser.Parse(args)
	if unreadable != nil && (err != nil || !createsTokens(parsed)) {
		return unreadable
	}
	if err != nil {
		text := negative.ReplaceAllString(suggest(err), "$1 is $2: it must not be negative")
		text = noDuration.ReplaceAllString(text, "$1 is not a duration: give hours, minutes or seconds with their unit, e.g. 48h, 30m or 90s")
		if strings.HasPrefix(text, "unexpected argument") && !strings.HasSuffix(text, "?") && slices.Contains(args, "--json") {
			text += ": put the whole value of --json in single quotation marks"
		}
		if strings.HasSuffix(text, "?") {
			return usage("%s See \"writ %s--help\"", text, actionOf(err))
		}
		return usage("%s; see \"writ %s--help\"", text, actionOf(err))
	}
	if err := cmp.Or(givenOnce(parsed), givenWithValues(parsed), givenTogether(parsed)); err != nil {
		return err
	}
	if named, ok := reflect.TypeAssert[interface{ resolveEntity() error }](parsed.Selected().Target.Addr()); ok {
		if err := named.resolveEntity(); err != nil {
			return err
		}
	}
	if follower, ok := reflect.TypeAssert[tokenFollower](parsed.Selected().Target.Addr()); ok && tokens != nil {
		follower.followToken(tokens)
	}
	if c, ok := reflect.TypeAssert[connector](parsed.Selected().Target.Addr()); ok {
		if err := c.connect(ctx, std); err != nil {
			return err
		}
	}
	return adminclient.Readable(parsed.Run())
}

// negative matches the parser's error for a flag value that is a negative number, which the parser mistakes
// for another flag. That error advises writing --flag=value, which would not help, because no flag accepts a
// negative number.
var negative = regexp.MustCompile(`^(--[a-z-]+): expected (?:duration|u?int|float) value but got "(-[0-9][^"]*)" .*`)

// actionOf returns the name of the subcommand that caused the parse error err, followed by a space. It
// returns "" if no subcommand was recognized.
func actionOf(err error) string {
	parse, ok := errors.AsType[*kong.ParseError](err)
	if !ok || parse.Context == nil || parse.Context.Selected() == nil {
		return ""
	}
	return strings.TrimPrefix(parse.Context.Selected().Path(), "writ ") + " "
}
