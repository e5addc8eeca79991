package config

import (
	"errors"
	"fmt"
	"log/slog"
	"math"
	"time"

	"github.com/cenkalti/backoff/v5"

	"writ/actors/apps/journal"
	"writ/actors/sink"
	"writ/base/format"
	"writ/base/metastate"
	"writ/base/model"
	"writ/base/observe"
	"writ/base/task"
	nodev1 "writ/proto/writ/node/v1"
	"writ/sharding"
	"writ/sharding/shardmap"
)

// Config configures a runtime. Registry and Transport are required.
type Config struct {
	// Node is this node's name. It appears in error messages.
	Node string
	// Registry holds the kinds of this node.
	Registry *model.Registry
	// Map returns the cluster's shards, or an empty map while they are not known. The field may be nil. An
	// outdated map is harmless, because each shard checks by itself whether an entity is in its range.
	Map func() sharding.Map
	// Sinks holds the sinks. If it is nil, no event leaves the cluster.
	Sinks *sink.Set
	// DirectCalls lets a saga's entity make the first attempt at a call to a sink itself. Leave it unset if Transport must
	// see every call.
	DirectCalls bool
	// Journals maintains journals and read models. Code that calls Runtime.Maintain must use this same
	// Keeper. If it is nil, the runtime creates one.
	Journals *journal.Keeper
	// Tasks runs background work. If it is nil, the runtime creates a runner that never yields to clients.
	Tasks *task.Runner
	// Limits are DefaultLimits if left zero.
	Limits Limits
	// Window returns how long a kind's idempotency keys are remembered, in log time. If it is nil or returns
	// 0, the window in the kind's definition applies. If the definition has none, DefaultWindow applies.
	Window func(kind string) time.Duration
	// Clock is the wall clock by which commands are accepted and timers fire. The default is time.Now. It may
	// jump, and may differ from the clocks of other nodes and of clients.
	Clock func() time.Time
	// ClockSuspect reports whether this node's clock has jumped or is far from those of the majority. While
	// it returns true, the node fires no timers, times out no replies and removes nothing. It may be nil.
	ClockSuspect func() bool
	// ClockUnsure reports whether Clock is only a guess. While it returns true, the node sets no timers and
	// defers no replies, because they could fall due early. It may be nil.
	ClockUnsure func() bool
	// ClockLag returns how far Clock has jumped forward since it gave a reading. It may be nil.
	ClockLag func(reading time.Time) time.Duration
	// Transport carries events to other shards.
	Transport Transport
	// HoldBack is called on the destination's node before a lane's events are accepted. If it returns an
	// error, the delivery fails transiently and the emitter retries it. HoldBack may be nil.
	HoldBack func(lane *nodev1.DeliverRequest) error
	// HeldByStop reports whether a shard starts no calls, because this node is stopping or the shard is stranded. Stranded
	// reports whether a planned stop takes the shard's quorum. Set both or neither.
	HeldByStop, Stranded func(shard uint32) bool
	// Restore describes the restore that created the cluster. It returns nil if the cluster was not restored.
	// The field itself may also be nil.
	Restore func() *nodev1.Restore
	// Format returns the cluster's active format. If it is nil, the newest format is used.
	Format func() uint32
	// ConfirmInterval is how often a busy lane commits an acknowledgement, which removes its delivered events
	// from the outbox. Default 500 ms.
	ConfirmInterval time.Duration
	// Unpaced sends every batch of events at once. The pauses between batches depend on how the events happen to be
	// grouped, so a run with them cannot be repeated exactly.
	Unpaced bool
	// SendTimeout bounds the delivery of one batch. Default 10 s.
	SendTimeout time.Duration
	// Retry is the backoff between attempts to deliver a lane's events or to fire a timer. By default the
	// delay grows from 20 ms to 5 s.
	Retry Retry
	// MaxAttempts is the number of refused deliveries after which a lane is
	// parked. Default 8.
	MaxAttempts int
	// UpgradePatience is how long an event or a timer is retried while the handling node does not know its
	// message type, to give that node time to be upgraded. After that, the lane or the timer is parked. A
	// lane's wait starts again whenever the emitter's shard gets a new leader. Default 1 h.
	UpgradePatience time.Duration
	// MaxCrashes is the number of times that handling one message may crash the process. After that, an
	// event's lane is parked, a timer is parked, and a command or query is refused. Default 3.
	MaxCrashes int
	// TimerSkew is the extra delay before firing a timer that was set in an earlier Raft term. Another node
	// may have set that timer, and its clock may differ from this node's. Default 100 ms; a negative value
	// means no delay.
	TimerSkew time.Duration
	// Patience is how long a handler may run before it is logged as hanging, and how long Runtime.Drop waits
	// for a handler. Default 10 s.
	Patience time.Duration
	// Passivation is how long an entity stays in memory unused. Default 5 min.
	Passivation time.Duration
	// Tick is the interval of the shard actors' housekeeping. The default is 1 s, or less if Passivation is
	// short. Tests in virtual time set a longer interval, so that simulated days pass quickly.
	Tick time.Duration
	// Admit is called before every client call. If it returns an error, which must be a *model.Error, the
	// call is refused with it. It may be nil.
	Admit func(shard uint32) error
	// Capped is called before every command. If it returns an error, the command is refused. Shed reports
	// whether unused entities must be evicted from memory at once. Both fields may be nil.
	Capped func() error
	Shed   func() bool
	// IdleBytes returns the memory that the idle entities of all shards may use together. It is called often,
	// and its result may change at any time. If it is nil, only Limits apply.
	IdleBytes func() int64
	// WorkBytes returns the memory that work in progress may reserve. The lanes that are sending may use up to
	// as much again. It is called often, and its result may change at any time. If it is nil, only Limits apply.
	WorkBytes func() int64
	// DiskCapped is called after a command's handler has run. If it returns an error, the command is refused
	// unless it frees space. It may be nil.
	DiskCapped func() error
	// Freshness returns the log index that a shard's local store has applied, and how long ago the store was
	// known to be up to date. Reads with STALE consistency report both values, or zero if Freshness is nil.
	Freshness Freshness
	// InFlight records which messages are being handled, so that a crash can be attributed to one of them after
	// a restart. If it is nil, nothing is recorded.
	InFlight InFlightJournal
	// Metrics receives the runtime's counters. If it is nil, they are discarded.
	Metrics Metrics
	// AppMetrics measures the application's messages, sagas and commits. If it is nil, they are not measured.
	AppMetrics *observe.MetricTable
	// Failures gets the failures of handlers. It may be nil.
	Failures *observe.FailureLog
	// Tracer records spans. If it is nil, nothing is traced.
	Tracer observe.Tracer
	// Logger receives the runtime's log. If it is nil, nothing is logged.
	Logger *slog.Logger
}

// Retry is an exponential backoff with jitter. First is the initial delay, and Most is the longest. Steady
// disables the jitter and makes batches independent of the scheduler, for simulations that must be repeatable.
type Retry struct {
	First, Most time.Duration
	Steady      bool
}

// Jitter returns the randomization factor of the backoff.
func (r Retry) Jitter() float64 {
	if r.Steady {
		return 0
	}
	return backoff.DefaultRandomizationFactor
}

// DefaultWindow is the window of a kind for which none is configured.
const DefaultWindow = 24 * time.Hour

// WithDefaults returns the configuration with defaults in place of unset fields.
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
	if c.InFlight == nil {
		c.InFlight = NoJournal{}
	}
	if c.Metrics == nil {
		c.Metrics = NoMetrics{}
	}
	if c.Logger == nil {
		c.Logger = slog.New(slog.DiscardHandler)
	}
	if c.Tasks == nil {
		c.Tasks = task.NewRunner(c.Logger)
	}
	return c
}

func set[T comparable](field *T, value T) {
	var zero T
	if *field == zero {
		*field = value
	}
}

// Validate returns an error that lists every problem of the configuration.
func (c Config) Validate() error {
	var errs []error
	if c.Registry == nil {
		errs = append(errs, errors.New("registry is missing"))
	}
	if c.Transport == nil {
		errs = append(errs, errors.New("Config.Transport is missing"))
	}
	if c.SendTimeout < 0 || c.Passivation < 0 || c.Patience < 0 || c.UpgradePatience < 0 {
		errs = append(errs, errors.New("SendTimeout, Passivation, Patience and UpgradePatience must not be negative"))
	}
	if c.MaxAttempts < 1 || c.MaxCrashes < 1 {
		errs = append(errs, errors.New("max attempts and max crashes must be at least 1"))
	}
	if c.Retry.First <= 0 || c.Retry.Most < c.Retry.First {
		errs = append(errs, fmt.Errorf("the retry delay must be positive and must not decrease, but goes from %v to %v",
			c.Retry.First, c.Retry.Most))
	}
	return errors.Join(append(errs, c.Limits.Validate())...)
}

// WindowOf returns how long the idempotency keys of a kind are remembered.
func (c *Config) WindowOf(def *model.Definition) time.Duration {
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

// Allowance returns how far a command's issued_at may be ahead of the leader's clock. A command is
// refused as too old if its issued_at is before the kind's key horizon (the time up to which keys may have
// expired). A fast clock makes a command look newer than it is, so the horizon is moved later by the
// allowance.
//
// For example, a client cancels a key, the cancellation expires, and then the delayed command arrives. The
// command is still refused.
func (c *Config) Allowance(def *model.Definition) time.Duration {
	return metastate.Allowance(c.WindowOf(def))
}

// SharedAllowance returns the smallest [Config.Allowance] (the tolerance for fast client clocks) of any kind.
// It applies to idempotency keys that were stored before format 5, because their kinds are not known.
func (c *Config) SharedAllowance() time.Duration {
	allowance := metastate.MaxAllowance
	for def := range c.Registry.All() {
		allowance = min(allowance, c.Allowance(def))
	}
	return allowance
}

// Shedding reports whether unused entities must be evicted from memory at once. It is false if c.Shed is nil.
func (c *Config) Shedding() bool { return c.Shed != nil && c.Shed() }

// WorkLimit returns c.WorkBytes(), or the largest number if there is no such limit.
func (c *Config) WorkLimit() int64 {
	if c.WorkBytes == nil {
		return math.MaxInt64
	}
	return c.WorkBytes()
}

// TickInterval returns the interval of the shard actors' housekeeping.
func (c *Config) TickInterval() time.Duration {
	if c.Tick > 0 {
		return c.Tick
	}
	return max(10*time.Millisecond, min(c.Passivation/8, time.Second))
}

// DefaultMaxCrashes is the default of Config.MaxCrashes.
const DefaultMaxCrashes = 3

// TimersHeld returns the reason why this node must not fire timers, time out replies or expire entities now,
// or "" if it may. Read the clock first and call TimersHeld afterwards. In the other order, the clock could
// jump after TimersHeld has found it trustworthy, and the caller would use a wrong time.
func (c *Config) TimersHeld() string {
	switch {
	case c.ClockIsSuspect():
		return "node " + c.Node + ` does not trust its clock: see "writ cluster status"`
	case metastate.TimersHeld(c.Restore()):
		// Hold timers after a restore, so that a timeout cannot fire before the event that would cancel it
		// has been delivered.
		return `timers are held after a restore: see "writ cluster status"`
	}
	return ""
}

// ClockIsSuspect reports whether this node's clock may be wrong. It is false if c.ClockSuspect is nil.
func (c *Config) ClockIsSuspect() bool { return c.ClockSuspect != nil && c.ClockSuspect() }

// ShardOf returns the shard of an entity, or 0 while the shard map is not known.
func (c *Config) ShardOf(ref model.Ref) uint32 { return c.Map().Locate(ref) }

// Owns reports whether an entity is in a shard's range. known is false until the cluster has shards.
func (c *Config) Owns(shard uint32, ref model.Ref) (owns, known bool) {
	tree := c.Map().Tree()
	return tree != 0 && shardmap.Owns(tree, shard, ref), tree != 0
}

// LogReadError logs a failed read of the store. It logs nothing if the read failed because the shard has
// split, since the work then continues in the shard's children.
func (c *Config) LogReadError(message string, err error, where slog.Attr) {
	if !model.IsSealed(err) {
		c.Logger.Error(message, where, slog.Any("error", err))
	}
}
