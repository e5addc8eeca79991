package cli

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math"
	"net"
	"os"
	"runtime"
	"strconv"
	"time"

	"github.com/alecthomas/kong"

	"writ/base/heap"
	"writ/base/system"
	"writ/base/textutil"
	"writ/cmd/node/node"
)

// serveCommand runs one node until it is told to stop.
type serveCommand struct {
	ID           string   `required:"" name:"id" type:"word" env:"WRIT_ID" help:"Name of this node. It must be the same at every start."`
	Dir          string   `required:"" env:"WRIT_DIR" type:"path" help:"Data directory of this node."`
	GRPC         string   `name:"grpc" type:"word" default:":7400" env:"WRIT_GRPC" help:"gRPC listen address, for clients and other nodes."`
	HTTP         string   `name:"http" type:"word" default:":7401" env:"WRIT_HTTP" help:"HTTP listen address, for health checks and metrics."`
	Gossip       string   `type:"word" default:":7402" env:"WRIT_GOSSIP" help:"Gossip listen address, TCP and UDP."`
	Raft         string   `type:"word" default:":7403" env:"WRIT_RAFT" help:"Raft listen address, TCP."`
	Advertise    string   `type:"word" env:"WRIT_ADVERTISE" help:"Host name or IP address at which other nodes reach this one. Default: the listen address, or the first private IP address."`
	InitialNodes []string `env:"WRIT_INITIAL_NODES" help:"Names of the nodes that form the cluster. Give the same list to each of them."`
	Init         bool     `env:"WRIT_INIT" help:"Form a new cluster whenever all initial nodes are empty, without \"writ cluster init\". Only for throwaway clusters: if their volumes are missing, they start again without any data."`
	JoinOnly     bool     `hidden:"" env:"WRIT_JOIN_ONLY" help:"Overrides --init."`
	Insecure     bool     `env:"WRIT_INSECURE" help:"Listen beyond loopback without TLS or without tokens, and allow --tls-optional. Everybody who can connect may then be able to read and change all data."`
	Join         []string `env:"WRIT_JOIN" help:"Gossip addresses of other nodes, host:port."`
	Zone         string   `type:"word" env:"WRIT_ZONE" help:"Availability zone of this node. Replicas are spread across zones."`
	webFlags     `embed:""`
	certFlags    `embed:""`
	browserFlags `embed:""`
	clusterFlags `embed:""`
	examplesFlag `embed:""`
	FreeMinMB    uint64        `name:"free-min-mb" default:"256" env:"WRIT_FREE_MIN_MB" help:"Minimum free disk space, in MiB. Below it, the node refuses commands and transfers its leaderships."`
	DiskMaxMB    uint32        `name:"disk-max-mb" env:"WRIT_DISK_MAX_MB" help:"Limit on the data in this node's shard files, in MiB. At the limit, the node refuses commands and events. Default: no limit."`
	DeadGrace    time.Duration `default:"5m" env:"WRIT_DEAD_GRACE" help:"How long a node may be unreachable before its replicas are moved to other nodes."`
	KeepLeading  bool          `name:"keep-leading-when-slow" env:"WRIT_KEEP_LEADING_WHEN_SLOW" help:"Do not hand over leaderships when this node's disk, CPU or network is far slower than those of its peers. The problem is still listed."`
	LogRetention time.Duration `default:"48h" env:"WRIT_LOG_RETENTION" help:"Longest time that a command stays in the Raft log. Backups are incremental only if they are at most half of this apart."`
	Limits       string        `env:"WRIT_LIMITS" type:"existingfile" help:"JSON file that overrides default limits. See docs/reference/limits.md."`
	AddressFile  string        `env:"WRIT_ADDRESS_FILE" type:"path" help:"File to which the node writes its HTTP address, for \"writ health\"."`
	logFlags     `embed:""`
	kong.Plugins
}

// clusterFlags are settings that all nodes share.
type clusterFlags struct {
	Cluster       string        `type:"word" env:"WRIT_CLUSTER" help:"Name of the cluster, the same on all nodes. Nodes with another name cannot join. Required for serve; dev defaults to \"dev\"."`
	GossipKey     string        `type:"word" env:"WRIT_GOSSIP_KEY" help:"Gossip encryption key: 16, 24 or 32 bytes in base64."`
	GossipKeyFile string        `env:"WRIT_GOSSIP_KEY_FILE" type:"path" placeholder:"FILE" help:"File with one gossip key per line. The first encrypts, and all are accepted. Reloaded when it changes."`
	Tokens        string        `env:"WRIT_TOKENS" type:"path" help:"JSON file of bearer tokens: {\"TOKEN\": \"TENANT\"} or, for operators, {\"TOKEN\": {\"tenant\": \"TENANT\", \"admin\": true}}. See docs/operate/security.md for other permissions. Reloaded when it changes. Without it, every caller is an operator of the tenant \"default\"."`
	Issuers       string        `env:"WRIT_ISSUERS" type:"path" placeholder:"FILE" help:"JSON file of OpenID Connect issuers whose tokens are accepted, with the rules that give them a tenant and permissions. See docs/operate/signon.md. Needs --tokens. Reloaded when it changes."`
	Secrets       string        `env:"WRIT_SECRETS" type:"path" placeholder:"DIR" help:"Directory of secrets for sinks and sources. In a definition, \"secret:NAME\" refers to the content of the file NAME."`
	Shards        uint32        `env:"WRIT_SHARDS" help:"Number of shards that a new cluster starts with. They can split later; see writ cluster split. Default: 8."`
	Window        time.Duration `env:"WRIT_WINDOW" help:"Minimum time for which idempotency keys are remembered. Default for a new cluster: 24h. To change it later, use \"writ contract set\"."`
	RetryFor      time.Duration `name:"retry-horizon" env:"WRIT_RETRY_HORIZON" help:"How long clients may retry one key; at most the window. Default for a new cluster: 1m. To change it later, use \"writ contract set\"."`

	MemoryMaxMB uint32 `name:"memory-max-mb" env:"WRIT_MEMORY_MAX_MB" help:"Memory budget of the process, in MiB, not counting the page cache. Caches shrink to fit; commands are refused only if that is not enough. At least 128. Default: GOMEMLIMIT, or half of the container's or machine's memory."`
	HeapFloorMB uint32 `name:"heap-floor-mb" default:"128" env:"WRIT_HEAP_FLOOR_MB" help:"Size, in MiB, that the heap may reach before garbage collection runs. Capped at a quarter of the memory budget. With 0, or if GOGC is set, Go's own pacing applies."`

	TraceEndpoint string     `env:"WRIT_TRACE_ENDPOINT,OTEL_EXPORTER_OTLP_TRACES_ENDPOINT,OTEL_EXPORTER_OTLP_ENDPOINT" placeholder:"URL" help:"OTLP endpoint for traces, e.g. http://localhost:4317. The protocol is gRPC, unless OTEL_EXPORTER_OTLP_PROTOCOL is http/protobuf. Default: tracing is off."`
	TraceRatio    traceRatio `default:"1" env:"WRIT_TRACE_RATIO" help:"Fraction of commands to trace, from 0 to 1. A caller's traceparent overrides it."`
}

// traceRatio is NaN if its text is not a number, so that the node warns of it instead of refusing to start.
type traceRatio float64

// Decode implements kong.MapperValue.
func (r *traceRatio) Decode(ctx *kong.DecodeContext) error {
	token, err := ctx.Scan.PopValue("ratio")
	if err != nil {
		return err
	}
	ratio, err := strconv.ParseFloat(token.String(), 64)
	if err != nil {
		ratio = math.NaN()
	}
	*r = traceRatio(ratio)
	return nil
}

// limitMemory sets the memory budget of the process and returns it.
func (c *clusterFlags) limitMemory(log *slog.Logger) uint64 {
	limit := heap.SetLimit(uint64(c.MemoryMaxMB) << 20)
	heap.UseHugePages(uint64(c.HeapFloorMB) << 20)
	heap.SetFloor(uint64(c.HeapFloorMB) << 20)
	level := slog.LevelInfo
	if limit.Bytes < uint64(c.MemoryMaxMB)<<20 {
		level = slog.LevelWarn
	}
	log.Log(context.Background(), level, "memory budget", slog.Uint64("mib", limit.Bytes>>20), slog.String("from", limit.Source))
	return limit.Bytes
}

// drainTimeout limits a graceful shutdown, once the calls to sinks have finished.
// The process exits after it in any case.
const drainTimeout = 8 * time.Second

// BeforeApply is a hook of the parser. It refuses an unsuitable system before the parser asks for missing flags.
func (*serveCommand) BeforeApply() error { return system.CheckServer("serve") }

// Run implements the subcommand.
func (c *serveCommand) Run(ctx context.Context, kinds definers, std streams) error {
	if c.Cluster == "" {
		return usage("--cluster (WRIT_CLUSTER) is missing: give all nodes of one cluster the same name, so that nodes of other clusters cannot join")
	}
	if err := c.checkKeyFile(); err != nil {
		return err
	}
	limits := node.DefaultLimits()
	if c.Limits != "" {
		text, err := textutil.ReadFile(c.Limits)
		if err != nil {
			return err
		}
		if limits, err = node.ParseLimits(text); err != nil {
			return fmt.Errorf("%s: %w", c.Limits, err)
		}
	}
	level := slog.LevelInfo
	if c.Verbose {
		level = slog.LevelDebug
	}
	log := c.newLogger(std.err, c.ID, level)
	if runtime.GOOS == "darwin" {
		log.Warn("only Linux is supported in production: use macOS for evaluation and development only")
	}
	config := node.Config{
		ID: c.ID, Dir: c.Dir, GRPC: c.GRPC, HTTP: c.HTTP, Gossip: c.Gossip, Raft: c.Raft, Advertise: c.Advertise,
		InitialNodes: c.InitialNodes, Init: c.Init && !c.JoinOnly, Insecure: c.Insecure, Join: c.Join, Zone: c.Zone, Web: c.web(c.webFlags),
		Cluster: c.Cluster, TLS: node.TLSConfig(c.certFlags), GossipKey: c.GossipKey, GossipKeyFile: c.GossipKeyFile, Tokens: c.Tokens, Issuers: c.Issuers, Shards: c.Shards, Window: c.Window, RetryHorizon: c.RetryFor,
		FreeMin: min(c.FreeMinMB, math.MaxUint64>>20) << 20, DeadNodeGrace: c.DeadGrace, LogRetention: c.LogRetention, Limits: limits,
		KeepLeadingWhenSlow: c.KeepLeading,
		Kinds:               c.hosted(kinds), Secrets: c.Secrets, TraceEndpoint: c.TraceEndpoint, TraceRatio: float64(c.TraceRatio),
		Logger: log,
	}
	config.Caps = node.Caps{Memory: c.limitMemory(log), Disk: uint64(c.DiskMaxMB) << 20}
	if err := system.CoalesceTimers(); err != nil {
		log.Info("cannot raise the timer slack, so the node uses somewhat more CPU time: if this binary uses cgo, build it with CGO_ENABLED=0", slog.Any("reason", err))
	}
	system.AllowForSyncs()
	var last time.Time
	for {
		recreate, err := c.serve(ctx, config)
		// If a corrupt log has stopped the node, start the node again within this process. Exiting instead
		// would rely on a supervisor to restart the process, and there may be none.
		if !recreate || ctx.Err() != nil || time.Since(last) < recreateDelay {
			return err
		}
		last = time.Now()
		log.Warn("starting again in this process", slog.Any("reason", err))
	}
}

// recreateDelay is the minimum time between two restarts of the node within one process.
const recreateDelay = time.Minute

// serve runs one node until the context ends or the node fails. The result "recreate" is true if the node
// should be started again in this process.
func (c *serveCommand) serve(ctx context.Context, config node.Config) (recreate bool, err error) {
	n, err := node.Start(ctx, config)
	if _, lookup := errors.AsType[*net.DNSError](err); lookup && ctx.Err() != nil {
		config.Logger.Warn("stopped during a lookup", slog.Any("error", err))
		return false, nil
	}
	if err != nil {
		return false, err
	}
	defer onHangUp(n)()
	if c.AddressFile != "" {
		if err := os.WriteFile(c.AddressFile, []byte(n.Addresses().HTTP+"\n"), 0o644); err != nil {
			config.Logger.Warn("could not write the address file: pass --http to \"writ health\"", slog.Any("error", err))
		}
	}
	select {
	case <-ctx.Done():
		n.FinishSinkCalls(context.Background())
	case err = <-n.Failed():
	}
	stopCtx, cancel := context.WithTimeout(context.Background(), drainTimeout)
	defer cancel()
	stopErr := n.Stop(stopCtx)
	recreate = errors.Is(err, node.ErrMemoryLost) && stopErr == nil
	if errors.Is(stopErr, node.ErrUnfinished) {
		// An unfinished shutdown loses no data, so it is not reported as a failure.
		config.Logger.Warn("exiting before the shutdown has completed", slog.Any("reason", stopErr))
		stopErr = nil
	}
	return recreate, errors.Join(err, stopErr)
}

// loopback turns a listen address into one that can be dialed from this machine.
func loopback(addr string) string {
	host, port, err := net.SplitHostPort(addr)
	if ip := net.ParseIP(host); err != nil || host != "" && (ip == nil || !ip.IsUnspecified()) {
		return addr
	}
	return net.JoinHostPort("127.0.0.1", port)
}
