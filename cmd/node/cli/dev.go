package cli

import (
	"cmp"
	"context"
	"crypto/rand"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/alecthomas/kong"

	"writ/actors/entity"
	"writ/base/credential"
	"writ/base/syncutil"
	"writ/base/system"
	"writ/base/textutil"
	"writ/cmd/node/node"
	"writ/internal/node/telemetry"
	"writ/internal/services/schemaguard"
	"writ/internal/tools/process"
	nodev1 "writ/proto/writ/node/v1"
)

// devCommand runs a whole cluster in one process.
type devCommand struct {
	Dir          string         `default:"data/dev" type:"path" help:"Data directory. Each node uses a subdirectory."`
	Nodes        int            `default:"3" help:"Number of nodes: 1, 3 or 5."`
	BasePort     int            `default:"7400" help:"First port. The first node uses it for gRPC, and the next three for HTTP, gossip and Raft. Each further node's ports are 10 higher. With 0, free ports are chosen, and --ready-file reports them."`
	Public       bool           `help:"Listen for gRPC and HTTP on all interfaces, not only on loopback. Needed to publish ports from a container."`
	ReadyFile    string         `type:"path" help:"Write the nodes' addresses to this JSON file once the nodes and the worker accept calls."`
	Definitions  devDefinitions `embed:""`
	Worker       words          `arg:"" optional:"" help:"The command that starts a worker, after \"--\". Its app is deployed, and deployed and restarted again whenever a source file in the current directory changes."`
	browserFlags `embed:""`
	clusterFlags `embed:""`
	examplesFlag `embed:""`
	logFlags     `embed:""`
	kong.Plugins

	renewals *credential.Token // nil unless the token is from a file
}

// followToken implements [tokenFollower].
func (c *devCommand) followToken(file *credential.Token) { c.renewals = file }

// readyFile is the content of --ready-file.
type readyFile struct {
	Nodes []readyNode `json:"nodes"`
}

type readyNode struct {
	ID     string `json:"id"`
	GRPC   string `json:"grpc"`
	HTTP   string `json:"http"`
	Gossip string `json:"gossip"`
	Raft   string `json:"raft"`
	PID    int    `json:"pid"`
}

// Run implements the subcommand.
func (c *devCommand) Run(ctx context.Context, kinds definers, std streams) (err error) {
	if c.Nodes != 1 && c.Nodes != 3 && c.Nodes != 5 {
		return usage("--nodes is %d: give 1, 3 or 5, so that a majority is clear", c.Nodes)
	}
	if c.BasePort < 0 || c.BasePort+10*c.Nodes > 65535 {
		return usage("--base-port is %d: the ports up to %d must be valid", c.BasePort, c.BasePort+10*c.Nodes)
	}
	if err := c.checkDir(); err != nil {
		return err
	}
	wanted, err := c.Definitions.read()
	if err != nil {
		return err
	}
	if c.Cluster == "" {
		c.Cluster = "dev"
	}
	if c.ReadyFile != "" {
		// Remove the ready file of an earlier run, which would tell a script that this cluster is already
		// ready.
		if err := system.Remove(c.ReadyFile); err != nil && !errors.Is(err, os.ErrNotExist) {
			return fmt.Errorf("ready file: %w", err)
		}
	}
	fmt.Fprintf(std.err, "starting %s with data in %s\n", count(c.Nodes, "node"), c.Dir)
	level := new(slog.LevelVar)
	level.Set(slog.LevelError) // hide the transient warnings that a forming cluster logs
	if c.Verbose {
		level.Set(slog.LevelDebug)
	}
	if !c.Verbose { // the nodes' own warnings about these settings are hidden with the transient ones
		settings := telemetry.TracingConfig{Endpoint: c.TraceEndpoint, Ratio: float64(c.TraceRatio), Logger: c.logger(std.err, "dev", slog.LevelWarn)}
		if tracing := telemetry.OpenTracing(settings); tracing != nil {
			tracing.Close(ctx)
		}
	}
	var ports process.Ports
	defer func() { err = errors.Join(err, ports.Release()) }()
	ready, err := c.addresses(&ports)
	if err != nil {
		return err
	}
	ctx, stop := untilTerminalCloses(ctx)
	defer stop()
	worker := &devWorker{argv: c.Worker, sources: devSources{root: ".", dataDir: c.Dir, log: std.err}, nodes: ready.Nodes, std: std, renewals: c.renewals}
	err = c.serve(ctx, c.hosted(kinds), worker, wanted, level, std)
	if !errors.Is(err, errExampleName) {
		return err
	}
	fmt.Fprintf(std.err, "%v: restarting with --no-examples\n", errExampleName)
	c.NoExamples = true
	return c.serve(ctx, c.hosted(kinds), worker, wanted, level, std)
}

// errExampleName means that the nodes must restart without the example kinds. That is not known before they start,
// because the worker's command may need them even to print its manifest.
var errExampleName = errors.New("the app uses the name of an example kind")

// addresses chooses the addresses of the nodes. It reserves free ports in held, so that clusters can start at the
// same time.
func (c *devCommand) addresses(held *process.Ports) (ready readyFile, err error) {
	for i := range c.Nodes {
		first := c.BasePort + 10*i
		if c.BasePort == 0 {
			if first, err = held.TakeRow(4); err != nil {
				return ready, fmt.Errorf("--base-port 0: %w", err)
			}
		}
		at := func(offset int) string { return fmt.Sprintf("127.0.0.1:%d", first+offset) }
		ready.Nodes = append(ready.Nodes, readyNode{ID: fmt.Sprintf("n%d", i+1), GRPC: at(0), HTTP: at(1), Gossip: at(2), Raft: at(3), PID: os.Getpid()})
	}
	return ready, nil
}

// serve runs the nodes and the worker until ctx ends, or a node fails.
func (c *devCommand) serve(ctx context.Context, kinds definers, worker *devWorker, wanted []*nodev1.ChangeDefinitionsRequest, level *slog.LevelVar, std streams) (err error) {
	ready := readyFile{Nodes: worker.nodes}
	nodes, err := c.start(ctx, ready, kinds, std.err, level)
	defer func() { err = errors.Join(err, stopAll(nodes)) }()
	if err != nil {
		return err
	}
	defer onHangUp(nodes...)()
	defer worker.stop()
	functions := &devFunctions{address: ready.Nodes[0].GRPC, fromFile: wanted[0].GetSet(), log: std.err, renewals: c.renewals}
	defer functions.stop()
	if len(c.Worker) > 0 && slices.ContainsFunc(kinds, isExample) {
		err = awaitReadyWithExamples(ctx, nodes, worker)
	} else {
		err = awaitReady(ctx, nodes, std.err)
	}
	if err == nil {
		raiseFormat(ctx, nodes, std.err)
		err = c.prepare(ctx, worker, functions, wanted, std)
	}
	if err == nil {
		err = settle(ctx, nodes)
	}
	if err == nil {
		fmt.Fprint(std.err, c.ignored(nodes[0].InitialShards()))
		err = c.writeReadyFile(ready)
	}
	if err != nil {
		if ctx.Err() != nil {
			return nil // being interrupted is not a failure
		}
		return err
	}
	if err := c.announce(std.out, ready, kinds); err != nil {
		return err
	}
	level.Set(min(level.Level(), slog.LevelWarn))
	failed := make(chan error, len(nodes))
	for _, n := range nodes {
		go func() { failed <- <-n.Failed() }()
	}
	select {
	case <-ctx.Done():
		if !c.Verbose {
			level.Set(slog.LevelError) // hide the warnings about lost peers that the nodes log while they stop
		}
		var finishing sync.WaitGroup
		for _, n := range nodes {
			finishing.Go(func() { n.FinishAllSinkCalls(context.Background()) })
		}
		finishing.Wait()
		return nil
	case err := <-failed:
		return err
	}
}

// awaitReadyWithExamples is like [awaitReady], but returns [errExampleName] if the worker's app, or one that was
// deployed earlier, has a kind with the name of an example.
func awaitReadyWithExamples(ctx context.Context, nodes []*node.Node, worker *devWorker) error {
	var watching sync.WaitGroup
	defer watching.Wait()
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	watching.Go(func() {
		for syncutil.Sleep(ctx, 50*time.Millisecond) {
			if strings.Contains(nodes[0].Readiness().Reasons["kinds"], "--no-examples") {
				cancel(errExampleName)
			}
		}
	})
	if err := awaitReady(ctx, nodes, worker.std.err); err != nil {
		return cmp.Or(context.Cause(ctx), err)
	}
	app, err := worker.preview(ctx)
	if err != nil {
		return cmp.Or(context.Cause(ctx), err)
	}
	if namesExample(app) {
		return errExampleName
	}
	return nil
}

// prepare starts the worker, and defines the sinks and sources.
func (c *devCommand) prepare(ctx context.Context, worker *devWorker, functions *devFunctions, wanted []*nodev1.ChangeDefinitionsRequest, std streams) error {
	if err := worker.start(ctx); err != nil {
		return err
	}
	if c.Tokens == "" || os.Getenv("WRIT_TOKEN") != "" {
		functions.start(ctx)
	}
	// Skip defining sinks and sources if there are none to define and the cluster requires tokens. Even with
	// nothing to define, define() asks the node for the existing definitions. Without WRIT_TOKEN, the node
	// would refuse that request and log the refusal.
	if c.Tokens == "" || c.Definitions != (devDefinitions{}) {
		return define(ctx, std, worker.nodes[0].GRPC, wanted)
	}
	return nil
}

// maxNodes is the largest number of nodes that dev runs.
const maxNodes = 5

// checkDir refuses a directory that holds the data of more nodes than --nodes. Starting only some of those
// nodes could leave the cluster without a majority.
func (c *devCommand) checkDir() error {
	var names []string
	held := 0
	for i := range maxNodes {
		names = append(names, fmt.Sprintf("n%d", i+1))
		if _, err := os.Stat(filepath.Join(c.Dir, names[i], "node.json")); err == nil { // every node's data directory has this identity file
			held = i + 1
		}
	}
	if held <= c.Nodes {
		return nil
	}
	held += 1 - held%2 // clusters have an odd size, so round up in case the last node's directory is lost
	return usage("this directory holds a cluster of %s (%s): give --nodes %d, or another --dir", count(held, "node"), strings.Join(names[:held], ", "), held)
}

// These constants set when, and how often, dev reports nodes that are not ready. A cluster normally forms
// within two seconds.
const (
	devNoticeAfter = 5 * time.Second
	devNoticeEvery = time.Second
)

// awaitReady waits until all nodes are ready. If that takes long, it prints the reasons, and prints them
// again when they change, because the user may have to act.
func awaitReady(ctx context.Context, nodes []*node.Node, out io.Writer) error {
	ctx, cancel := context.WithCancel(ctx)
	var wg sync.WaitGroup
	defer wg.Wait()
	defer cancel()
	ready := make(chan error, len(nodes))
	for _, n := range nodes {
		wg.Go(func() { ready <- n.AwaitReady(ctx) })
	}
	next := time.NewTimer(devNoticeAfter)
	defer next.Stop()
	printed := ""
	for waiting := len(nodes); waiting > 0; {
		select {
		case err := <-ready:
			if err != nil {
				return err
			}
			waiting--
		case <-next.C:
			next.Reset(devNoticeEvery)
			var text strings.Builder
			for _, n := range nodes {
				text.WriteString(unready(n.Readiness()))
			}
			if text.String() != printed {
				if printed == "" {
					fmt.Fprintln(out, "the cluster is still starting, which takes longer on a busy machine; it is waiting because:")
				}
				printed = text.String()
				fmt.Fprint(out, printed)
			}
		}
	}
	return nil
}

// unready returns one line for each reason why a node is not ready. Of the shards that are not ready, it
// describes only the first, because they usually all have the same reason.
func unready(r node.Readiness) string {
	var text strings.Builder
	for _, part := range slices.Sorted(maps.Keys(r.Reasons)) {
		fmt.Fprintf(&text, "%s is not ready: %s: %s\n", r.Node, part, r.Reasons[part])
	}
	if len(r.Shards) > 0 {
		first := slices.Min(slices.Collect(maps.Keys(r.Shards)))
		fmt.Fprintf(&text, "%s is not ready: %s, of these shard %d: %s\n", r.Node, count(len(r.Shards), "shard"), first, r.Shards[first])
	}
	return text.String()
}

// configs returns the configuration of each node.
func (c *devCommand) configs(ready readyFile, kinds definers, logs io.Writer, level slog.Leveler) []node.Config {
	if c.Tokens != "" && c.GossipKey == "" && c.GossipKeyFile == "" { // all nodes run in this process, so a random key will do
		c.GossipKey = base64.StdEncoding.EncodeToString([]byte(rand.Text())[:16])
	}
	var (
		configs []node.Config
		names   []string
		join    []string
	)
	caps := node.Caps{Memory: c.limitMemory(c.logger(logs, "dev", level))} // the nodes share one heap
	for _, n := range ready.Nodes {
		names = append(names, n.ID)
		join = append(join, n.Gossip)
		configs = append(configs, node.Config{
			ID: n.ID, Dir: filepath.Join(c.Dir, n.ID), GRPC: n.GRPC, HTTP: n.HTTP, Gossip: n.Gossip, Raft: n.Raft, Web: c.web(webFlags{API: "on"}),
			Cluster: c.Cluster, GossipKey: c.GossipKey, GossipKeyFile: c.GossipKeyFile, Tokens: c.Tokens, Issuers: c.Issuers, Shards: c.Shards, Window: c.Window, RetryHorizon: c.RetryFor,
			Caps: caps, Kinds: kinds, Init: true, Insecure: c.Public, AcceptChanges: true, ForgetTokens: true, Secrets: c.Secrets, TraceEndpoint: c.TraceEndpoint, TraceRatio: float64(c.TraceRatio),
			Logger: c.logger(logs, n.ID, level),
			// A laptop's clock jumps after each sleep, and nodes that share one clock cannot disagree.
			ClockStepHold: -1,
		})
	}
	for i := range configs {
		configs[i].InitialNodes, configs[i].Join = names, join
	}
	return configs
}

// start starts all nodes without waiting for any of them to become ready, because no node can form the
// cluster without the others.
func (c *devCommand) start(ctx context.Context, ready readyFile, kinds definers, logs io.Writer, level slog.Leveler) ([]*node.Node, error) {
	var nodes []*node.Node
	for _, config := range c.configs(ready, kinds, logs, level) {
		if c.Public {
			config.GRPC, config.HTTP = strings.TrimPrefix(config.GRPC, "127.0.0.1"), strings.TrimPrefix(config.HTTP, "127.0.0.1")
		}
		n, err := node.Start(ctx, config)
		if err != nil {
			if errors.Is(err, system.ErrAddrInUse) {
				err = fmt.Errorf("%w (--base-port chooses other ports)", err)
			}
			return nodes, err
		}
		nodes = append(nodes, n)
	}
	return nodes, nil
}

func (c *devCommand) writeReadyFile(ready readyFile) error {
	if c.ReadyFile == "" {
		return nil
	}
	text, err := json.MarshalIndent(ready, "", "  ")
	if err != nil {
		return err
	}
	if err := system.WriteFileSynced(c.ReadyFile, append(text, '\n'), 0o644); err != nil {
		return fmt.Errorf("ready file: %w", err)
	}
	return nil
}

func (c *devCommand) logger(logs io.Writer, id string, level slog.Leveler) *slog.Logger {
	log := c.newLogger(logs, id, level)
	if c.Verbose {
		return log
	}
	return slog.New(withoutRaft{log.Handler()})
}

// withoutRaft is a log handler that drops the Raft library's messages below the error level. Its warnings are
// frequent on a busy machine, and Writ logs its own warning for any consequence, such as a shard without a
// leader.
type withoutRaft struct{ slog.Handler }

// Handle implements slog.Handler.
func (h withoutRaft) Handle(ctx context.Context, r slog.Record) error {
	if r.Level < slog.LevelError && strings.HasPrefix(r.Message, "raft: ") {
		return nil
	}
	if r.Message == schemaguard.NotServing { // dev either restarts the node, or prints the reason itself
		return nil
	}
	return h.Handler.Handle(ctx, r)
}

// WithAttrs implements slog.Handler.
func (h withoutRaft) WithAttrs(attrs []slog.Attr) slog.Handler {
	if slices.ContainsFunc(attrs, func(a slog.Attr) bool { return a.Key == "handler" }) {
		return handlerLines{h.Handler.WithAttrs(attrs)}
	}
	return withoutRaft{h.Handler.WithAttrs(attrs)}
}

// handlerLines is the log handler for messages from users' command and event handlers. It lets them through
// from the info level up, although Writ's own messages are shown only from the warning level up.
type handlerLines struct{ slog.Handler }

// Enabled implements slog.Handler.
func (handlerLines) Enabled(_ context.Context, level slog.Level) bool { return level >= slog.LevelInfo }

// WithGroup implements slog.Handler.
func (h withoutRaft) WithGroup(name string) slog.Handler {
	return withoutRaft{h.Handler.WithGroup(name)}
}

// raiseFor limits the wait for the newest format.
const raiseFor = 30 * time.Second

// raiseFormat brings the data of an earlier release to the newest format, which the newest libraries need. Nobody
// could run "writ cluster upgrade" between the start of the nodes and the first deploy.
func raiseFormat(ctx context.Context, nodes []*node.Node, log io.Writer) {
	patience, cancel := context.WithTimeout(ctx, raiseFor)
	defer cancel()
	for {
		raised := true
		for _, n := range nodes {
			raised = n.RaiseFormat(patience) && raised
		}
		if raised || !syncutil.Sleep(patience, 50*time.Millisecond) {
			if !raised && ctx.Err() == nil {
				fmt.Fprintln(log, `warning: the data is still in an older format: "writ cluster upgrade" tells why`)
			}
			return
		}
	}
}

// settleFor limits the wait for leaderships to reach their preferred nodes.
const settleFor = 10 * time.Second

// settle waits until every shard is led by its preferred node. The cluster can serve before that, but a
// leadership that moves would end the user's first calls with an unknown outcome.
func settle(ctx context.Context, nodes []*node.Node) error {
	unsettled := func(n *node.Node) bool { return !n.LeadersSettled() }
	patience, cancel := context.WithTimeout(ctx, settleFor)
	defer cancel()
	for slices.ContainsFunc(nodes, unsettled) {
		if !syncutil.Sleep(patience, 20*time.Millisecond) {
			break
		}
	}
	return ctx.Err()
}

// ignored returns a notice if --shards has no effect because the cluster was formed with another number of
// shards. Otherwise it returns "".
func (c *devCommand) ignored(shards int) string {
	if c.Shards == 0 || int(c.Shards) == shards {
		return ""
	}
	return fmt.Sprintf("the cluster was formed with %s; --shards %d is ignored: \"writ cluster split\" adds shards\n", count(shards, "shard"), c.Shards)
}

func (c *devCommand) announce(out io.Writer, ready readyFile, kinds definers) error {
	var addrs []string
	for _, n := range ready.Nodes {
		addrs = append(addrs, n.GRPC)
	}
	all, first := strings.Join(addrs, ","), ready.Nodes[0]
	dialect := textutil.NativeShell()
	program := dialect.Program(os.Args[0])
	tokens := ""
	if c.Tokens != "" {
		tokens = `
Set the variable WRIT_TOKEN to a token from the table. curl and grpcurl need -H "Authorization: Bearer TOKEN".
`
	}
	serve := "serves"
	if len(ready.Nodes) > 1 {
		serve = "serve"
	}
	var guide strings.Builder
	fmt.Fprintf(&guide, "%s %s all shards. In another terminal:\n%s\n", count(len(ready.Nodes), "node"), serve, tokens)
	if len(c.Worker) > 0 {
		fmt.Fprintf(&guide, "  %s apps list --addr %s\n\nThe worker is reloaded when a source file changes.\n", program, all)
	} else if len(kinds) == 0 {
		fmt.Fprintf(&guide, "  %s apps list --addr %s\n\nThe nodes have no kinds of their own. To run an app, give dev its worker's command, as in: dev -- go run ./worker\n", program, all)
	} else if kinds.handle("account", "writ.account.v1.Deposit") {
		const (
			deposit = `"amount_minor":500,"currency":"EUR"`
			request = `{"entity":{"kind":"account","id":"alice"},"idempotency_key":"order-1","command":{"@type":"type.googleapis.com/writ.account.v1.Deposit",` + deposit + `}}`
		)
		fmt.Fprintf(&guide, `  %[1]s submit --addr %[2]s --kind account --id alice --key order-1 --command writ.account.v1.Deposit --data %[3]s
  %[1]s read   --addr %[2]s --kind account --id alice
  %[1]s audit  --addr %[2]s

  %[4]s http://%[5]s/v1/account/alice/Deposit -H "Idempotency-Key: order-1" -d %[3]s
  grpcurl -plaintext -d %[6]s %[7]s writ.v1.EntityService/Submit
%[8]s`, program, all, dialect.JSON("{"+deposit+"}"), dialect.Curl(), first.HTTP, dialect.JSON(request), first.GRPC, dialect.JSONAdvice())
	} else {
		fmt.Fprintf(&guide, "  %s cluster status --addr %s\n  %s audit --addr %s\n\nThe kinds, and the commands that \"submit\" can send to them:\n\n", program, all, program, all)
		for _, k := range kinds {
			def := k.Definition()
			fmt.Fprintf(&guide, "  %s: %s\n", def.Name(), cmp.Or(strings.Join(def.Commands(), ", "), "none"))
		}
	}
	reach := "The nodes listen on loopback only: to be reached from outside a container, add --public."
	if c.Public {
		reach = "The nodes accept calls from anyone who can reach this machine."
	}
	fmt.Fprintf(&guide, `
  %s http://%s/readyz

The console: http://%[2]s/console/
%s
Ctrl-C stops the cluster; the data stays in %s.
`, dialect.Curl(), first.HTTP, reach, c.Dir)
	_, err := io.WriteString(out, guide.String())
	return err
}

// handle reports whether one of the kinds in d has the given name and a handler for the given command.
func (d definers) handle(kind, command string) bool {
	return slices.ContainsFunc(d, func(k entity.Definer) bool {
		def := k.Definition()
		return def.Name() == kind && def.Command(command) != nil
	})
}

func stopAll(nodes []*node.Node) error {
	ctx, cancel := context.WithTimeout(context.Background(), drainTimeout+time.Duration(len(nodes))*time.Second)
	defer cancel()
	var errs []error
	for _, n := range nodes {
		if err := n.Stop(ctx); !errors.Is(err, node.ErrUnfinished) { // ignore an unfinished shutdown, because it loses no data
			errs = append(errs, err)
		}
	}
	return errors.Join(errs...)
}
