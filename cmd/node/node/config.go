package node

import (
	"cmp"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"path/filepath"
	"regexp"
	"time"

	"writ/actors/account"
	"writ/actors/entity"
	"writ/base/fault"
	"writ/connectors"
	"writ/internal/api/keys"
	"writ/internal/services/clockwatch"
	"writ/internal/services/guarantee"
)

// Version is the version of this program.
const Version = "0.14.0"

// Config describes one node. The zero value of an optional field means its
// default.
type Config struct {
	ID  string
	Dir string
	// GRPC, HTTP, Gossip and Raft are the addresses to listen on, as host:port. An empty host means all
	// interfaces.
	GRPC, HTTP, Gossip, Raft string
	// Web configures the HTTP API, webhooks and profiles.
	Web WebConfig
	// Advertise is the host by which others reach this node.
	Advertise    string
	InitialNodes []string
	// Init forms a new cluster as soon as all initial nodes are running and empty, without "writ cluster init". It is
	// for throwaway clusters: nodes that have lost their volumes would start again without any data.
	Init bool
	// Insecure lets the node listen beyond loopback without TLS or tokens, and allows TLS.Optional.
	Insecure  bool
	Join      []string
	Zone      string
	Cluster   string
	GossipKey string
	Tokens    string
	// Issuers is the path of a file of OpenID Connect issuers, whose tokens are accepted besides those in Tokens.
	Issuers string
	// GossipKeyFile is an alternative to GossipKey: the path of a file of gossip keys, which can be rotated.
	// Like the token and TLS files, it is reloaded when it changes.
	GossipKeyFile string
	TLS           TLSConfig
	// Shards is the number of shards of a new cluster. The default is 8. It has no effect once the cluster is
	// formed.
	Shards uint32
	// Window is the minimum time for which idempotency keys are remembered, and RetryHorizon is how long
	// clients may retry with one key. A new cluster stores both as its deduplication settings (its contract).
	// Once the cluster is formed, the stored values apply and these fields do not.
	Window, RetryHorizon time.Duration
	// Kinds are the entity kinds that the node serves. If it is nil, they are the examples of package account.
	Kinds []entity.Definer
	// Secrets is the directory that holds the secrets of sinks and sources, one per file.
	Secrets string
	// Connectors adds to the built-in connectors. The key is the name by which a sink's definition selects
	// one.
	Connectors map[string]connectors.Open
	// AuditInterval is the minimum pause between two rounds of the background auditor. The pause is also at
	// least 50 times as long as the last round.
	AuditInterval time.Duration
	// DeadNodeGrace is how long a node may be unreachable before its replicas are placed elsewhere.
	DeadNodeGrace time.Duration
	// KeepLeadingWhenSlow stops the node from handing over its leaderships when it is slow compared with its peers.
	KeepLeadingWhenSlow bool
	// LogRetention is the longest time that a command stays in the Raft log; 48 hours if zero.
	LogRetention time.Duration
	// Limits defaults to [DefaultLimits].
	Limits Limits
	// Clock is the wall clock. The default is the machine's clock, which the node distrusts if it has just
	// jumped, or if it differs by more than two seconds from the clocks of most other nodes. While the node
	// distrusts its clock, it neither fires timers nor deletes expired data. A Clock that you provide is
	// checked only if you also set ClockStepHold, so a test can stop it or advance it by hand.
	Clock func() time.Time
	// ClockStepHold is how long the node distrusts its clock after a jump of more than two seconds, unless
	// other nodes confirm the new time. A negative value turns all checks of the clock off. The default is
	// one minute if Clock is nil, and no checks if Clock is set.
	ClockStepHold time.Duration
	// FreeMin is the minimum free space on the data disk, in bytes. Below it, the node refuses commands and
	// transfers its leaderships. The default is 256 MiB.
	FreeMin uint64
	Caps    Caps
	// AcceptChanges makes the node serve even if its kinds would misread stored data, without waiting for "writ
	// cluster accept". It is meant for development: "writ dev" and package nodetest set it.
	AcceptChanges bool
	// ForgetTokens keeps the data directory from recording that it has run with tokens, so that it can start without
	// them again. It is meant for development too.
	ForgetTokens bool
	// TraceEndpoint is the URL of a trace collector that accepts OTLP over gRPC. If it is empty, tracing is
	// off.
	TraceEndpoint string
	// TraceRatio is the fraction of commands that are traced, from 0 to 1. It applies only if the caller has
	// made no sampling decision.
	TraceRatio float64
	Logger     *slog.Logger

	build string // replaces the binary's identity in tests
}

const (
	defaultShards    = 8
	maxInitialShards = 1024
	defaultWindow    = 24 * time.Hour
	// minGrace is the shortest allowed DeadNodeGrace. With less, every brief outage would move replicas.
	minGrace             = time.Second
	maxFreeMin           = 1 << 60
	defaultGrace         = 5 * time.Minute
	defaultAuditInterval = 5 * time.Second
	generationsPerWindow = 24 // idempotency keys expire in batches, and a window spans this many batches
)

// watchClock returns the monitor of the wall clock, from which all other code takes the time.
//
//nolint:forbidigo // the one reader of the raw clock
func (c Config) watchClock() *clockwatch.Monitor {
	if c.Clock == nil {
		return clockwatch.New(fault.Now, c.ClockStepHold, c.Logger)
	}
	return clockwatch.New(c.Clock, cmp.Or(c.ClockStepHold, -1), c.Logger)
}

func (c Config) withDefaults() Config {
	if c.Kinds == nil {
		c.Kinds = account.Kinds()
	}
	if c.AuditInterval == 0 {
		c.AuditInterval = defaultAuditInterval
	}
	if c.DeadNodeGrace == 0 {
		c.DeadNodeGrace = defaultGrace
	}
	if c.Limits == (Limits{}) {
		c.Limits = DefaultLimits()
	}
	if c.Logger == nil {
		c.Logger = slog.New(slog.DiscardHandler)
	}
	return c
}

// nodeName matches the names that gossip, Raft ids and printed tables can carry without quoting.
var nodeName = regexp.MustCompile(`^[A-Za-z0-9][A-Za-z0-9._-]{0,62}$`)

// Validate reports every problem with the configuration. It changes nothing.
func (c Config) Validate() error {
	errs := []error{CheckID(c.ID)}
	if c.Dir == "" {
		errs = append(errs, errors.New("dir is empty: a node needs a data directory"))
	}
	if c.Cluster == "" {
		errs = append(errs, errors.New("cluster is empty: all nodes of a cluster share one name"))
	}
	for _, a := range []struct{ name, addr string }{{"grpc", c.GRPC}, {"http", c.HTTP}, {"gossip", c.Gossip}, {"raft", c.Raft}} {
		if _, _, err := net.SplitHostPort(a.addr); err != nil {
			errs = append(errs, fmt.Errorf("%s address %q: give host:port or :port", a.name, a.addr))
		}
	}
	if len(c.InitialNodes) == 0 && len(c.Join) == 0 {
		errs = append(errs, errors.New("no initial nodes and no node to join: list the nodes that form a new cluster (--initial-nodes, WRIT_INITIAL_NODES), even if there is only this one, or give the gossip address of a node in an existing cluster (--join, WRIT_JOIN)"))
	}
	seen := map[string]bool{}
	for _, name := range c.InitialNodes {
		if !nodeName.MatchString(name) {
			errs = append(errs, fmt.Errorf("initial node %q is not a valid node name", name))
		}
		if seen[name] {
			errs = append(errs, fmt.Errorf("initial node %q is listed twice", name))
		}
		seen[name] = true
	}
	for _, addr := range c.Join {
		if _, _, err := net.SplitHostPort(addr); err != nil {
			errs = append(errs, fmt.Errorf("join address %q: give the gossip address of a node, host:port", addr))
		}
	}
	if c.Shards > maxInitialShards {
		errs = append(errs, fmt.Errorf("shards is %d: the limit is %d", c.Shards, maxInitialShards))
	}
	if c.Window != 0 && (c.Window < guarantee.MinWindow || c.Window > guarantee.MaxWindow) {
		errs = append(errs, fmt.Errorf("window is %v: it must be between %v and %v", c.Window, guarantee.MinWindow, guarantee.MaxWindow))
	}
	if c.AuditInterval < 0 {
		errs = append(errs, fmt.Errorf("audit interval is %v: it must be positive", c.AuditInterval))
	}
	if c.DeadNodeGrace != 0 && c.DeadNodeGrace < minGrace {
		errs = append(errs, fmt.Errorf("dead grace is %v: the minimum is %v, so that a brief outage does not move replicas", c.DeadNodeGrace, minGrace))
	}
	if c.LogRetention != 0 && c.LogRetention < time.Second {
		errs = append(errs, fmt.Errorf("log retention is %v: the minimum is 1s", c.LogRetention))
	}
	if c.FreeMin > maxFreeMin {
		errs = append(errs, fmt.Errorf("free min is %d MiB: the maximum is %d MiB", c.FreeMin>>20, maxFreeMin>>20))
	}
	if c.RetryHorizon < 0 || c.RetryHorizon > guarantee.MaxWindow || (c.Window != 0 && c.RetryHorizon > c.Window) {
		errs = append(errs, fmt.Errorf("retry horizon is %v and the window is %v: the horizon must be between 0 and the window, or a late retry would not find its key", c.RetryHorizon, c.Window))
	}
	if err := c.Limits.Validate(); err != nil && c.Limits != (Limits{}) {
		errs = append(errs, err)
	}
	errs = append(errs, c.checkWeb(), c.Caps.check())
	return errors.Join(append(errs, c.keys().Validate())...)
}

// generationWidth returns the length of the time intervals into which idempotency keys are grouped by their
// expiry time. The keys of one interval are deleted together.
func (c Config) generationWidth() time.Duration {
	return max(time.Duration(c.defaultContract().GetWindow())/generationsPerWindow, 100*time.Millisecond)
}

// CheckID returns an error if id is not a valid node name.
func CheckID(id string) error {
	if !nodeName.MatchString(id) {
		return fmt.Errorf("id %q: a node's name is 1 to 63 letters, digits, '.', '_' or '-', and begins with a letter or digit", id)
	}
	return nil
}

// TLSConfig names a node's certificate, its key and the authorities that it trusts.
type TLSConfig = keys.TLS

func (c Config) keys() keys.Config {
	_, api := c.apiPlace()
	listeners := []string{c.GRPC, c.HTTP, c.Gossip, c.Raft, api, c.Web.Hooks}
	return keys.Config{
		TLS: c.TLS, GossipKey: c.GossipKey, GossipKeyFile: c.GossipKeyFile, Tokens: c.Tokens, Listeners: listeners, Insecure: c.Insecure,
		Issuers: c.Issuers, IssuerKeys: filepath.Join(c.Dir, "issuer-keys"),
	}
}
