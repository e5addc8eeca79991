package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/alecthomas/kong"

	"writ/actors/apps/manifest"
	"writ/base/system"
	"writ/cmd/node/node"
	"writ/internal/tools/adminclient"
	"writ/internal/tools/adminclient/appchange"
	"writ/internal/tools/chaos"
)

// chaosCommand tests an application on a cluster of its own, whose processes it kills.
type chaosCommand struct {
	Load         *string        `xor:"load" placeholder:"COMMAND" help:"Shell command that sends commands to the nodes in WRIT_URL (HTTP) or WRIT_ADDR (gRPC), and then exits with 0. Default: built-in transfers between accounts."`
	File         string         `xor:"load" type:"path" placeholder:"FILE" help:"Send this file of commands as the load. It has one JSON object per line, as for \"writ submit --file\"."`
	Check        *string        `placeholder:"COMMAND" help:"Shell command that runs after the audit, and exits with 0 if the application's data is right."`
	Kills        int            `default:"3" help:"Kills at each boundary, from 1 to 100. There are fewer if the load ends first."`
	Workers      words          `name:"worker" sep:"none" placeholder:"COMMAND" help:"Shell command that starts the worker of another app. Give it once for each."`
	Definitions  devDefinitions `embed:""`
	Secrets      string         `type:"path" placeholder:"DIR" help:"Directory of secrets for sinks and sources."`
	Dir          string         `type:"path" placeholder:"DIR" help:"Keep the logs and the nodes' data in this new or empty directory. Default: a temporary one, which is kept only if the test fails."`
	Timeout      time.Duration  `default:"10m" help:"Fail if the test takes longer than this."`
	Strict       bool           `help:"Fail instead of warning, for example if a boundary was never reached."`
	JSON         bool           `name:"json" help:"Print the result as one JSON object."`
	Worker       words          `arg:"" optional:"" help:"The command that starts the app's worker, after \"--\". The app is deployed, and its worker is killed too."`
	examplesFlag `embed:""`
	kong.Plugins
}

// BeforeApply is a hook of the parser. It refuses an unsuitable system before any flag is checked.
func (*chaosCommand) BeforeApply() error { return system.CheckServer("chaos") }

// Run implements the subcommand.
func (c *chaosCommand) Run(ctx context.Context, kinds definers, std streams) error {
	kinds = c.hosted(kinds)
	if chaos.IsNode() {
		return c.runNode(ctx, kinds, std)
	}
	if err := c.checkFlags(kinds); err != nil {
		return err
	}
	report, err := c.test(ctx, std)
	return printResult(std, c.JSON, func(std streams) (any, error) {
		if err != nil {
			return chaos.NotStarted(err), err
		}
		return report, cmp.Or(report.Print(std.out), failUnless(report.OK))
	})
}

// test runs the test. It returns an error only if the test could not start.
func (c *chaosCommand) test(ctx context.Context, std streams) (*chaos.Report, error) {
	if ctx.Value(ownsProcess{}) == nil {
		return nil, errors.New("writ chaos starts its own binary as the nodes, so it needs cli.Main instead of cli.Run")
	}
	binary, err := os.Executable()
	if err != nil {
		return nil, err
	}
	// These describe another cluster, and must not reach the user's commands.
	for _, name := range []string{
		"WRIT_ADDR", "WRIT_URL", "WRIT_HTTP", "WRIT_ADDRESS_FILE", "WRIT_TOKEN", "WRIT_TLS", "WRIT_CA", "WRIT_CERT", "WRIT_CERT_KEY",
		"WRIT_DIR", "WRIT_BACKUPS", "WRIT_BACKUP_KEY_FILE", "WRIT_WORKER_TOKEN_FILE",
	} {
		_ = os.Unsetenv(name) // the name is valid
	}
	config := chaos.Config{
		Node: append([]string{binary}, os.Args[1:]...), // the nodes need the program's own flags
		Load: *cmp.Or(c.Load, new("")), File: c.File, Check: *cmp.Or(c.Check, new("")),
		Kills: c.Kills, Strict: c.Strict, Timeout: c.Timeout, Progress: std.err,
	}
	if err := c.readApps(ctx, std, &config); err != nil {
		return nil, err
	}
	if c.NoExamples || slices.ContainsFunc(config.Workers, func(w chaos.Worker) bool { return namesExample(w.App) }) {
		_ = os.Setenv("WRIT_NO_EXAMPLES", "true") // for the nodes; the name is valid
	}
	if c.Dir == "" {
		config.Dir, err = os.MkdirTemp("", "writ-chaos-")
	} else {
		config.Dir, err = c.Dir, os.MkdirAll(c.Dir, 0o755)
	}
	if err != nil {
		return nil, err
	}
	report := chaos.Run(ctx, config)
	if c.Dir == "" && (report.OK || ctx.Err() != nil) && os.RemoveAll(config.Dir) == nil {
		report.Dir = ""
	}
	return report, nil
}

// isBlank reports whether a flag was given without a command, as happens if a script's variable is not set.
func isBlank(command *string) bool { return command != nil && strings.TrimSpace(*command) == "" }

func (c *chaosCommand) checkFlags(kinds definers) error {
	ownApp := len(c.Worker)+len(c.Workers) > 0 || !kinds.handle("account", "writ.account.v1.Transfer")
	switch {
	case c.Kills < 1 || c.Kills > 100:
		return usage("--kills is %d: give a number from 1 to 100", c.Kills)
	case c.Timeout <= 0:
		return usage("--timeout must be above zero")
	case isBlank(c.Load):
		return usage("--load is empty: give a shell command")
	case isBlank(c.Check):
		return usage("--check is empty, so it would check nothing: give a shell command")
	case slices.Contains([]string{".csv", ".tsv"}, strings.ToLower(filepath.Ext(c.File))):
		return usage("--file takes one JSON object per line: to send a CSV file, give --load 'writ submit --file FILE --csv --issued-at TIME ...'")
	case ownApp && c.Load == nil && c.File == "":
		return usage("the built-in transfers would not test your application: give --load COMMAND or --file FILE, which sends its commands")
	}
	needsShell := c.Load != nil || c.Check != nil || len(c.Workers) > 0
	if _, err := os.Stat(chaos.Shell); needsShell && err != nil {
		return usage("--load, --check and --worker need %s, which Writ's images lack: give the commands with --file, or run the binary outside the container", chaos.Shell)
	}
	if info, err := os.Stat(c.File); c.File != "" && (err != nil || !info.Mode().IsRegular()) {
		return usage("--file %s is missing or is not a regular file: to generate commands while the test runs, use --load", c.File)
	}
	switch entries, err := os.ReadDir(c.Dir); {
	case c.Dir == "" || errors.Is(err, fs.ErrNotExist):
	case err != nil:
		return usage("--dir: %w", err)
	case len(entries) > 0:
		return usage("--dir %s is not empty: every test starts a new cluster, so give a new directory", c.Dir)
	}
	return nil
}

// readApps reads the definitions and the workers' manifests, and sets Workers, Deploy and Define in config.
func (c *chaosCommand) readApps(ctx context.Context, std streams, config *chaos.Config) error {
	wanted, err := c.Definitions.read()
	if err != nil {
		return err
	}
	var commands [][]string
	if len(c.Worker) > 0 {
		commands = append(commands, c.Worker)
	}
	for _, command := range c.Workers {
		commands = append(commands, []string{chaos.Shell, "-c", command})
	}
	var manifests [][]byte
	for _, args := range commands {
		line, err := manifestOf(ctx, std, args)
		if err != nil {
			return err
		}
		app, err := manifest.Parse(line)
		if err != nil {
			return err
		}
		if slices.ContainsFunc(config.Workers, func(w chaos.Worker) bool { return w.App.Name == app.Name }) {
			return usage("two commands start a worker of app %s: give one for each app", app.Name)
		}
		manifests, config.Workers = append(manifests, line), append(config.Workers, chaos.Worker{App: app, Args: args})
	}
	config.Deploy = func(ctx context.Context, cluster *adminclient.Cluster) error {
		for _, line := range manifests {
			var findings strings.Builder
			if err := deployApp(ctx, cluster, streams{out: &findings, err: std.err}, line, appchange.Options{}); err != nil {
				return fmt.Errorf("deploy: %w\n%s", adminclient.Readable(err), &findings)
			}
		}
		return nil
	}
	config.Define = func(ctx context.Context, cluster *adminclient.Cluster) error {
		functions := &devFunctions{address: cluster.Addresses[0], fromFile: wanted[0].GetSet(), log: std.err}
		functions.start(ctx)
		functions.stop()
		return define(ctx, std, cluster.Addresses[0], wanted)
	}
	return nil
}

// runNode runs one of the test's nodes. It ignores the variables that configure "writ serve", which could make it
// join another cluster.
func (c *chaosCommand) runNode(ctx context.Context, kinds definers, std streams) error {
	n, err := chaos.Attach()
	if err != nil {
		return err
	}
	serve := serveCommand{HeapFloorMB: 64}
	log := serve.newLogger(std.err, n.ID, slog.LevelInfo)
	_, err = serve.serve(ctx, node.Config{
		ID: n.ID, Dir: n.Dir, Cluster: n.Cluster, GRPC: n.GRPC, HTTP: n.HTTP, Gossip: n.Gossip, Raft: n.Raft, InitialNodes: n.InitialNodes, Init: true, Join: n.Join,
		Web: node.WebConfig{API: "on"}, Caps: node.Caps{Memory: serve.limitMemory(log)}, Kinds: kinds, Secrets: c.Secrets, Logger: log,
	})
	return err
}
