package config

import (
	"errors"
	"fmt"
	"log/slog"
	"time"

	"github.com/cenkalti/backoff/v5"

	"writ/actors/entity"
	"writ/actors/internal/ports"
	"writ/actors/sink"
	"writ/internal/format"
	"writ/internal/journal"
	"writ/internal/lineage"
	"writ/internal/shardmap"
	"writ/internal/util/trace"
	nodev1 "writ/proto/writ/node/v1"
	"writ/sharding"
)

// Config configures a runtime. Registry and Transport have no default.
type Config struct {
	// Node is this node's name, for messages.
	Node string
	// Registry holds the kinds of this node.
	Registry *entity.Registry
	// Map is the cluster's shards, empty while they are not known; nil: never. Sends to one shard
	// do not wait for those to another. It may be out of date: a shard refuses entities by its own
	// range, which needs only the map's Tree.
	Map func() sharding.Map
	// Sinks may be nil: then no event leaves the cluster.
	Sinks *sink.Set
	// Journals is shared with whoever calls Maintain. Nil: a new one.
	Journals *journal.Keeper
	// Limits are DefaultLimits if left zero.
	Limits Limits
	// Window says how long a kind's idempotency keys are remembered, in log time.
	// Where it is nil or 0 the kind's own window counts, and then 24 h.
	Window func(kind string) time.Duration
	// Clock is the wall clock by which commands are accepted and timers fire. Nil:
	// time.Now. Clocks of nodes and of clients may differ, and be set.
	Clock func() time.Time
	// ClockSuspect reports whether this node's clock is far from those of the majority. While it
	// is, the node fires no timers, times out no replies and removes nothing. It may be nil.
	ClockSuspect func() bool
	// Courier carries events to other shards.
	Courier ports.Transport
	// HoldBack is called before a lane's events are accepted. Its error is a
	// transient failure of that lane. Nil accepts all.
	HoldBack func(lane *nodev1.DeliverRequest) error
	// Restore is the restore that the cluster began with. Nil, or a nil result: it began empty.
	Restore func() *nodev1.Restore
	// Format is the cluster's active format. Nil: the newest.
	Format func() uint32
	// ConfirmInterval is the interval between two acknowledgements of a busy
	// lane. Default 500 ms.
	ConfirmInterval time.Duration
	// SendTimeout bounds the delivery of one batch. Default 10 s.
	SendTimeout time.Duration
	// Retry is the time between tries of a lane. Default 20 ms to 5 s.
	Retry Retry
	// MaxAttempts is the number of refused deliveries after which a lane is
	// parked. Default 8.
	MaxAttempts int
	// UpgradePatience is how long to wait for an upgrade before parking a lane
	// whose destination node does not know the event, or a timer whose node
	// does not know the command. It restarts with each leader of the source.
	// Default 1 h.
	UpgradePatience time.Duration
	// MaxCrashes is the number of times that an event, a timer, a command or a
	// query may crash the process before its lane or the timer is parked, or
	// the command or query refused. Default 3.
	MaxCrashes int
	// TimerSkew is how much longer a timer waits in another term than the one in
	// which it was set: the clocks of two nodes may differ by this much. Default
	// 100 ms; negative: none.
	TimerSkew time.Duration
	// Patience is how long a handler may run before the log names it, and how long
	// Drop waits for one. Default 10 s.
	Patience time.Duration
	// Passivation is how long an entity stays in memory unused. Default 5 min.
	Passivation time.Duration
	// Tick is the interval of the shard actors' housekeeping. Default 1 s, less
	// for a short Passivation. In virtual time a longer one lets days pass
	// quickly.
	Tick time.Duration
	// Admit is asked before every client call for a shard; its error, an
	// *entity.Error, is the answer. Nil admits all.
	Admit func(shard uint32) error
	// Capped is asked before every command, like Admit. While Shed says true, unused
	// entities leave memory at once. Both may be nil.
	Capped func() error
	Shed   func() bool
	// IdleBytes is the memory that the idle entities of all shards may take together. It is
	// asked often and may change at any time. Nil: only Limits bound them.
	IdleBytes func() int64
	// DiskCapped is asked after a command's handler has run. Its error is the answer, unless
	// the command frees space. It may be nil.
	DiskCapped func() error
	// Freshness supplies the log index and age that STALE reads report. Nil:
	// zero values.
	Freshness ports.Freshness
	// Hands is the journal of running handlers. If it is nil, crashes cannot be
	// attributed to a message.
	Hands ports.InFlightJournal
	// Metrics may be nil.
	Metrics ports.Metrics
	// Tracer may be nil: then nothing is traced.
	Tracer trace.Tracer
	// Logger may be nil.
	Logger *slog.Logger
}

// Retry is an exponential delay with jitter. Steady leaves the jitter out, for
// simulations that must repeat.
type Retry struct {
	First, Most time.Duration
	Steady      bool
}

func (r Retry) Jitter() float64 {
	if r.Steady {
		return 0
	}
	return backoff.DefaultRandomizationFactor
}

const DefaultWindow = 24 * time.Hour

// WithDefaults fills what was left open.
func (c Config) WithDefaults() Config {
	if c.Limits == (Limits{}) {
		c.Limits = DefaultLimits()
	}
	if c.Map == nil {
		c.Map = func() sharding.Map { return sharding.Map{} }
	}
	if c.Journals == nil {
		c.Journals = journal.New(c.Registry)
	}
	if c.Clock == nil {
		c.Clock = time.Now
	}
	if c.Restore == nil {
		c.Restore = func() *nodev1.Restore { return nil }
	}
	if c.Format == nil {
		c.Format = func() uint32 { return format.Max }
	}
	set(&c.ConfirmInterval, 500*time.Millisecond)
	set(&c.SendTimeout, 10*time.Second)
	set(&c.Retry, Retry{First: 20 * time.Millisecond, Most: 5 * time.Second})
	set(&c.MaxAttempts, 8)
	set(&c.MaxCrashes, DefaultMaxCrashes)
	set(&c.UpgradePatience, time.Hour)
	set(&c.TimerSkew, 100*time.Millisecond)
	c.TimerSkew = max(0, c.TimerSkew)
	set(&c.Patience, 10*time.Second)
	set(&c.Passivation, 5*time.Minute)
	if c.Hands == nil {
		c.Hands = ports.NoJournal{}
	}
	if c.Metrics == nil {
		c.Metrics = ports.NoMetrics{}
	}
	if c.Logger == nil {
		c.Logger = slog.New(slog.DiscardHandler)
	}
	return c
}

func set[T comparable](field *T, value T) {
	var zero T
	if *field == zero {
		*field = value
	}
}

// Validate names everything that is wrong with the configuration.
func (c Config) Validate() error {
	var errs []error
	if c.Registry == nil {
		errs = append(errs, errors.New("registry is missing"))
	}
	if c.Courier == nil {
		errs = append(errs, errors.New("the transport (Config.Courier) is missing"))
	}
	if c.SendTimeout < 0 || c.Passivation < 0 || c.Patience < 0 {
		errs = append(errs, errors.New("the send timeout, upgrade timeout and passivation time must not be negative"))
	}
	if c.MaxAttempts < 1 || c.MaxCrashes < 1 {
		errs = append(errs, errors.New("max attempts and max crashes must be at least 1"))
	}
	if c.Retry.First <= 0 || c.Retry.Most < c.Retry.First {
		errs = append(errs, fmt.Errorf("the retry delay must be positive and must not decrease, but goes from %v to %v", c.Retry.First, c.Retry.Most))
	}
	return errors.Join(append(errs, c.Limits.Validate())...)
}

// WindowOf is how long keys of a kind are remembered.
func (c *Config) WindowOf(def *entity.Definition) time.Duration {
	if c.Window != nil {
		if d := c.Window(def.Name()); d > 0 {
			return d
		}
	}
	if d := def.Window(); d > 0 {
		return d
	}
	return DefaultWindow
}

// Slack returns how far the issued_at of a kind's command may be ahead of the leader's clock. The
// leader's clock may be the wrong one, so the slack is generous. It stays well below the window, or
// else a forgotten key could make new commands look old.
func (c *Config) Slack(def *entity.Definition) time.Duration { return c.WindowOf(def) / 4 }

// Allowance returns how far a client's clock may be ahead when its command first arrives after the
// cancellation of its key has been forgotten.
func (c *Config) Allowance(def *entity.Definition) time.Duration {
	return min(time.Minute, c.Slack(def))
}

// SharedAllowance returns the smallest allowance of any kind. It applies to keys that were stored
// before format 5, whose kinds are not known.
func (c *Config) SharedAllowance() time.Duration {
	allowance := time.Minute
	for def := range c.Registry.All() {
		allowance = min(allowance, c.Allowance(def))
	}
	return allowance
}

func (c *Config) Shedding() bool { return c.Shed != nil && c.Shed() }

// TickInterval is the interval of the shard actors' housekeeping.
func (c *Config) TickInterval() time.Duration {
	if c.Tick > 0 {
		return c.Tick
	}
	return max(10*time.Millisecond, min(c.Passivation/8, time.Second))
}

// DefaultMaxCrashes is Config.MaxCrashes unless it is set.
const DefaultMaxCrashes = 3

// TimersHeld returns the reason why this node must not fire timers, time out replies or expire
// entities now, or "" if it may. Call it after reading the clock, so that no step of the clock can
// fall between the two.
func (c *Config) TimersHeld() string {
	switch {
	case c.ClockIsSuspect():
		return "node " + c.Node + ` does not trust its clock: see "writ cluster status"`
	case lineage.TimersHeld(c.Restore()): // a timeout must not overtake the event that cancels it
		return `timers are held after a restore: see "writ cluster status"`
	}
	return ""
}

// ClockIsSuspect returns the result of ClockSuspect, or false if that is nil.
func (c *Config) ClockIsSuspect() bool { return c.ClockSuspect != nil && c.ClockSuspect() }

// ShardOf returns the shard of an entity, or 0 while the shard map is not known.
func (c *Config) ShardOf(ref entity.Ref) uint32 { return c.Map().Locate(ref) }

// Owns reports whether an entity is in a shard's range. known is false until the cluster has shards.
func (c *Config) Owns(shard uint32, ref entity.Ref) (owns, known bool) {
	tree := c.Map().Tree()
	return tree != 0 && shardmap.Owns(tree, shard, ref), tree != 0
}

// LogReadError logs a failed read of the store, unless the read failed because the shard has split.
// That is no fault: the work continues in the shard's children.
func (c *Config) LogReadError(message string, err error, where slog.Attr) {
	if !shardmap.IsSealed(err) {
		c.Logger.Error(message, where, slog.Any("error", err))
	}
}
