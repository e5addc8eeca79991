package actors

import (
	"writ/actors/internal/activation"
	"writ/actors/internal/config"
	"writ/actors/internal/ports"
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
	Leadership = ports.Leadership
	// Store is the applied state of one shard.
	Store = interface {
		ports.Store
		purge.Store
		timerqueue.Store
	}
	// Transport carries batches of events to the leaders of other shards.
	Transport = ports.Transport
	// Bundler is a Transport that carries the batches for several shards in one call.
	Bundler = ports.Bundler
	// Freshness reports how up to date a shard's local store is.
	Freshness = ports.Freshness
	// InFlightJournal records which messages are being handled, in a way that survives a crash.
	InFlightJournal = ports.InFlightJournal
	// Metrics receives the runtime's counts.
	Metrics = ports.Metrics
	// Counter is the name of a metric.
	Counter = ports.Counter
)

// The counters that a runtime reports.
const (
	Executed         = ports.Executed
	Rejected         = ports.Rejected
	Replayed         = ports.Replayed
	Attached         = ports.Attached
	Refused          = ports.Refused
	ClientRefused    = ports.ClientRefused
	DirectCalls      = ports.DirectCalls
	Applied          = ports.Applied
	RowsSent         = ports.RowsSent
	Attempts         = ports.Attempts
	Parks            = ports.Parks
	Confirms         = ports.Confirms
	Activations      = ports.Activations
	Passivations     = ports.Passivations
	HandlerFailures  = ports.HandlerFailures
	HandlersHung     = ports.HandlersHung
	LoadFailures     = ports.LoadFailures
	EntitiesExpired  = ports.EntitiesExpired
	PurgeSteps       = ports.PurgeSteps
	PurgeFailures    = ports.PurgeFailures
	IdleLanesRemoved = ports.IdleLanesRemoved
	RepliesDeferred  = ports.RepliesDeferred
	RepliesCompleted = ports.RepliesCompleted
	SagasStarted     = ports.SagasStarted
	SagasEnded       = ports.SagasEnded
	ReplyAge         = ports.ReplyAge
	TimersFired      = ports.TimersFired
	TimersSkipped    = ports.TimersSkipped
	TimersFailed     = ports.TimersFailed
	TimersRefused    = ports.TimersRefused
	TimersParked     = ports.TimersParked
	TimersRejected   = ports.TimersRejected
	TimerLateness    = ports.TimerLateness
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
