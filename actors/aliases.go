package actors

import (
	"writ/actors/internal/activation"
	"writ/actors/internal/config"
	"writ/actors/internal/purge"
	"writ/actors/internal/timerqueue"
	recordv1 "writ/proto/writ/record/v1"
)

// The configuration of a runtime.
type (
	// Config configures a runtime.
	Config = config.Config
	// Limits bounds the runtime's input and the output of handlers. docs/reference/limits.md describes
	// each field.
	Limits = config.Limits
	// Retry is an exponential delay with jitter.
	Retry = config.Retry
)

// DefaultLimits returns limits that suit a node whose messages may have up to 16 MiB.
func DefaultLimits() Limits { return config.DefaultLimits() }

// DefaultMaxCrashes is the default of Config.MaxCrashes.
const DefaultMaxCrashes = config.DefaultMaxCrashes

// The interfaces through which a runtime uses the rest of a node.
type (
	// Leadership is this node's authority to write to a shard during one Raft term.
	Leadership = config.Leadership
	// Store is the applied state of one shard.
	Store = interface {
		config.Store
		purge.Store
		timerqueue.Store
	}
	// Transport carries batches of events to the leaders of other shards.
	Transport = config.Transport
	// Bundler is a Transport that carries the batches for several shards in one call.
	Bundler = config.Bundler
	// Freshness reports how up to date a shard's local store is.
	Freshness = config.Freshness
	// InFlightJournal records which messages are being handled, in a way that survives a crash.
	InFlightJournal = config.InFlightJournal
	// Metrics receives the runtime's counts.
	Metrics = config.Metrics
	// Counter is the name of a metric.
	Counter = config.Counter
)

// The counters that a runtime reports.
const (
	Executed         = config.Executed
	Rejected         = config.Rejected
	Replayed         = config.Replayed
	Attached         = config.Attached
	Refused          = config.Refused
	ClientRefused    = config.ClientRefused
	DirectCalls      = config.DirectCalls
	Applied          = config.Applied
	RowsSent         = config.RowsSent
	Attempts         = config.Attempts
	Parks            = config.Parks
	Confirms         = config.Confirms
	Activations      = config.Activations
	Passivations     = config.Passivations
	HandlerFailures  = config.HandlerFailures
	HandlersHung     = config.HandlersHung
	LoadFailures     = config.LoadFailures
	EntitiesExpired  = config.EntitiesExpired
	PurgeSteps       = config.PurgeSteps
	PurgeFailures    = config.PurgeFailures
	IdleLanesRemoved = config.IdleLanesRemoved
	RepliesDeferred  = config.RepliesDeferred
	RepliesCompleted = config.RepliesCompleted
	SagasStarted     = config.SagasStarted
	SagasEnded       = config.SagasEnded
	ReplyAge         = config.ReplyAge
	TimersFired      = config.TimersFired
	TimersSkipped    = config.TimersSkipped
	TimersFailed     = config.TimersFailed
	TimersRefused    = config.TimersRefused
	TimersParked     = config.TimersParked
	TimersRejected   = config.TimersRejected
	TimerLateness    = config.TimerLateness
)

// These labels of the RepliesCompleted metric say what ended a deferred reply.
const (
	ReplyByHandler  = activation.ReplyByHandler
	ReplyByDeadline = activation.ReplyByDeadline
	ReplyByDeletion = activation.ReplyByDeletion
)

// LogTimerRejected is the message of the warning that a node logs when a timer's command is rejected.
const LogTimerRejected = activation.LogTimerRejected

// LogChildRepliedEarly is the message of the warning that a node logs when a requested saga replies before its end.
const LogChildRepliedEarly = activation.LogChildRepliedEarly

// The results of TimerProblem. They are also labels of a metric.
const (
	TimerParked   = timerqueue.Parked
	TimerLate     = timerqueue.Late
	TimerAhead    = timerqueue.Ahead
	TimerRejected = timerqueue.Rejected
)

// TimerProblem returns why a timer needs attention, such as TimerRejected, or "" if it does not. The current
// time is given in Unix nanoseconds.
func TimerProblem(timer *recordv1.Timer, now int64) string { return timerqueue.Problem(timer, now) }

// ClientsCall reports whether an entry of the InFlightJournal describes a client's command or query, rather
// than an event or a timer's command. This decides what happens to a message that has crashed the process too
// often: a client's call is refused, whereas an event's lane or a timer is parked.
func ClientsCall(what string) bool { return activation.ClientsCall(what) }
