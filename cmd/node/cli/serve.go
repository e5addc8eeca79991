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
	"time"

	"github.com/alecthomas/kong"

	"writ/cmd/node/node"
	"writ/internal/platform/heap"
)

// serveCommand runs one node until it is told to stop.
type serveCommand struct {
	ID           string   `required:"" name:"id" type:"word" env:"WRIT_ID" help:"Name of this node, the same at every start."`
	Dir          string   `required:"" env:"WRIT_DIR" type:"path" help:"Data directory of this node."`
	GRPC         string   `name:"grpc" type:"word" default:":7400" env:"WRIT_GRPC" help:"Address for clients and other nodes, gRPC."`
	HTTP         string   `name:"http" type:"word" default:":7401" env:"WRIT_HTTP" help:"Address for health and metrics, HTTP."`
	Gossip       string   `type:"word" default:":7402" env:"WRIT_GOSSIP" help:"Address for gossip, TCP and UDP."`
	Raft         string   `type:"word" default:":7403" env:"WRIT_RAFT" help:"Address for replication, TCP."`
	Advertise    string   `type:"word" env:"WRIT_ADVERTISE" help:"Host or IP by which other nodes reach this one. Default: the address that it listens on, or its first private one."`
	InitialNodes []string `env:"WRIT_INITIAL_NODES" help:"Names of the nodes that form the cluster, the same list on each of them."`
	Join         []string `env:"WRIT_JOIN" help:"Gossip addresses of other nodes, host:port."`
	Zone         string   `type:"word" env:"WRIT_ZONE" help:"Zone of this node; replicas are spread over zones."`
	webFlags     `embed:""`
	certFlags    `embed:""`
	browserFlags `embed:""`
	clusterFlags `embed:""`
	FreeMinMB    uint64        `name:"free-min-mb" default:"256" env:"WRIT_FREE_MIN_MB" help:"Free space of the data disk, MiB, below which the node takes no commands and hands its leaderships over."`
	MemoryMaxMB  uint32        `name:"memory-max-mb" env:"WRIT_MEMORY_MAX_MB" help:"Memory, MiB, that the node keeps under, mapped shard files aside: it refuses commands while it would need more. At least 256. Default: no cap."`
	DiskMaxMB    uint32        `name:"disk-max-mb" env:"WRIT_DISK_MAX_MB" help:"Content of the node's shard files, MiB, at which it takes neither commands nor events. Default: no cap."`
	DeadGrace    time.Duration `default:"5m" env:"WRIT_DEAD_GRACE" help:"How long a node may be away before its replicas are placed elsewhere."`
	Limits       string        `env:"WRIT_LIMITS" type:"existingfile" help:"JSON file with limits that differ from the defaults; docs/limits.md lists them."`
	AddressFile  string        `env:"WRIT_ADDRESS_FILE" type:"path" help:"File into which the node writes its HTTP address, for \"writ health\"."`
	logFlags     `embed:""`
	kong.Plugins
}

// clusterFlags are settings that all nodes share.
type clusterFlags struct {
	Cluster       string        `type:"word" env:"WRIT_CLUSTER" help:"Name of the cluster, the same on all its nodes; nodes with another one are kept out. Needed by serve; dev takes \"dev\"."`
	GossipKey     string        `type:"word" env:"WRIT_GOSSIP_KEY" help:"Key that encrypts gossip, 16, 24 or 32 bytes in base64."`
	GossipKeyFile string        `env:"WRIT_GOSSIP_KEY_FILE" type:"path" placeholder:"FILE" help:"File with gossip keys, one on each line: the first is used, and all are taken. Read again when it changes."`
	Tokens        string        `env:"WRIT_TOKENS" type:"path" help:"JSON file of bearer tokens, {\"TOKEN\": \"TENANT\"} or, for operators, {\"TOKEN\": {\"tenant\": \"TENANT\", \"admin\": true}}; docs/security.md has more rights. Read again when it changes. Without it every caller is an operator of tenant \"default\"."`
	Secrets       string        `env:"WRIT_SECRETS" type:"path" placeholder:"DIR" help:"Folder with the secrets of sinks and sources: \"secret:NAME\" in a definition stands for the content of the file NAME."`
	Shards        uint32        `env:"WRIT_SHARDS" help:"Number of shards; fixed when the cluster forms. Default: 8."`
	Window        time.Duration `env:"WRIT_WINDOW" help:"Least time for which idempotency keys are remembered. Default for a new cluster: 24h. Later the contract holds, which \"writ contract set\" changes."`
	RetryFor      time.Duration `name:"retry-horizon" env:"WRIT_RETRY_HORIZON" help:"For how long clients may retry one key, at most a window. Default for a new cluster: 1m. Later the contract holds, which \"writ contract set\" changes."`

	HeapFloorMB uint32 `name:"heap-floor-mb" default:"128" env:"WRIT_HEAP_FLOOR_MB" help:"Size, MiB, to which the heap may grow before it is collected; at most a quarter of GOMEMLIMIT, or of the container's or machine's memory. With 0, or with GOGC set, Go decides."`

	TraceEndpoint string  `env:"WRIT_TRACE_ENDPOINT,OTEL_EXPORTER_OTLP_TRACES_ENDPOINT,OTEL_EXPORTER_OTLP_ENDPOINT" placeholder:"URL" help:"Collector that takes traces, OTLP over gRPC, e.g. http://localhost:4317; without it nothing is traced."`
	TraceRatio    float64 `default:"1" env:"WRIT_TRACE_RATIO" help:"Share of commands that are traced, 0 to 1; a caller that sends a traceparent decides itself."`
}

// drainTimeout bounds an orderly stop; after it the process ends all the same.
const drainTimeout = 8 * time.Second

// Run implements the subcommand.
func (c *serveCommand) Run(ctx context.Context, kinds definers, std streams) error {
	if c.Cluster == "" {
		return usage("--cluster (WRIT_CLUSTER) is missing: give all nodes of one cluster the same name, so that nodes of another one are kept out")
	}
	if err := c.checkKeyFile(); err != nil {
		return err
	}
	limits := node.DefaultLimits()
	if c.Limits != "" {
		text, err := os.ReadFile(c.Limits)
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
		log.Warn("Linux is the only system for production: on macOS a node is for trying out and developing")
	}
	config := node.Config{
		ID: c.ID, Dir: c.Dir, GRPC: c.GRPC, HTTP: c.HTTP, Gossip: c.Gossip, Raft: c.Raft, Advertise: c.Advertise,
		InitialNodes: c.InitialNodes, Join: c.Join, Zone: c.Zone, Web: c.web(c.webFlags),
		Cluster: c.Cluster, TLS: node.TLSConfig(c.certFlags), GossipKey: c.GossipKey, GossipKeyFile: c.GossipKeyFile, Tokens: c.Tokens, Shards: c.Shards, Window: c.Window, RetryHorizon: c.RetryFor,
		FreeMin: min(c.FreeMinMB, math.MaxUint64>>20) << 20, DeadNodeGrace: c.DeadGrace, Limits: limits,
		Kinds: kinds, Secrets: c.Secrets, TraceEndpoint: c.TraceEndpoint, TraceRatio: c.TraceRatio,
		Logger: log,
	}
	config.Caps = node.Caps{Memory: uint64(c.MemoryMaxMB) << 20, Disk: uint64(c.DiskMaxMB) << 20}
	heap.Limit(config.Caps.Memory)
	heap.SetFloor(uint64(c.HeapFloorMB) << 20)
	var last time.Time
	for {
		recreate, err := c.serve(ctx, config)
		// To end the process would leave it to a supervisor, if there is one.
		if !recreate || ctx.Err() != nil || time.Since(last) < recreateDelay {
			return err
		}
		last = time.Now()
		log.Warn("starting again in this process", slog.Any("reason", err))
	}
}

// recreateDelay is the least time between two starts in one process.
const recreateDelay = time.Minute

// serve runs one node until the context ends or the node fails. With again it may be
// started again at once, in this process.
func (c *serveCommand) serve(ctx context.Context, config node.Config) (recreate bool, err error) {
	n, err := node.Start(ctx, config)
	if err != nil {
		return false, err
	}
	defer onHangUp(n)()
	if c.AddressFile != "" {
		if err := os.WriteFile(c.AddressFile, []byte(n.Addresses().HTTP+"\n"), 0o644); err != nil {
			config.Logger.Warn("the HTTP address was not written down: give \"writ health\" --http", slog.Any("error", err))
		}
	}
	select {
	case <-ctx.Done():
	case err = <-n.Failed():
	}
	stopCtx, cancel := context.WithTimeout(context.Background(), drainTimeout)
	defer cancel()
	stopErr := n.Stop(stopCtx)
	recreate = errors.Is(err, node.ErrMemoryLost) && stopErr == nil
	if errors.Is(stopErr, node.ErrUnfinished) {
		// Nothing is lost, so it is no failure: whoever has sent the signal goes on.
		config.Logger.Warn("the process ends before everything is closed", slog.Any("reason", stopErr))
		stopErr = nil
	}
	return recreate, errors.Join(err, stopErr)
}

// loopback turns a listening address into one that can be dialled from here.
func loopback(addr string) string {
	host, port, err := net.SplitHostPort(addr)
	if ip := net.ParseIP(host); err != nil || host != "" && (ip == nil || !ip.IsUnspecified()) {
		return addr
	}
	return net.JoinHostPort("127.0.0.1", port)
}
