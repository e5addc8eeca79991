// Package ports declares the interfaces through which the entity runtime uses storage, consensus, the
// network and metrics.
package ports

import (
	"context"
	"time"

	"writ/actors/entity"
	nodev1 "writ/proto/writ/node/v1"
	recordv1 "writ/proto/writ/record/v1"
	"writ/sharding"
)

// Leadership is the right to lead a shard for one term.
type Leadership interface {
	// Context ends when the leadership ends.
	Context() context.Context
	Epoch() uint64
	Term() uint64
	// LogTime is the shard's log time now, nanoseconds.
	LogTime() int64
	// Propose hands a record to the log and never blocks. done is called exactly
	// once, in the order of the proposals: nil means committed and applied,
	// NOT_EXECUTED definitely not, OUTCOME_UNKNOWN neither.
	Propose(rec *recordv1.Record, done func(error))
	// ProposeWithin is Propose for a record that may wait that long for another
	// record to share its entry.
	ProposeWithin(timeout time.Duration, rec *recordv1.Record, done func(error))
	// Barrier calls done in order with proposals; nil means that the leadership still
	// held at a moment after the call.
	Barrier(done func(error))
	// Load is how much is waiting or in flight.
	Load() (records, bytes int)
}

// Store is the applied state of one shard. All methods may be called at any
// time from any goroutine. Absent is nil, nil.
type Store interface {
	Entity(ref entity.Ref) (*recordv1.EntityRecord, error)
	Key(ref entity.Ref, commandType string, key []byte) (*recordv1.KeyRecord, error)
	Applied(destination, source entity.Ref) (*recordv1.Applied, error)
	// WaitingLanes are the lanes of a source in which rows wait, by destination.
	WaitingLanes(source entity.Ref) (map[entity.Ref]*recordv1.Lane, error)
	Lane(source, destination entity.Ref) (*recordv1.Lane, error)
	Rows(source, destination entity.Ref, from uint64, maxRows, maxBytes int) ([]*recordv1.Row, error)
	PendingSources(after entity.Ref, limit int) ([]entity.Ref, error)
	FirstEntry(ref entity.Ref, from, to string) (*entity.Entry, error)
	CountEntries(ref entity.Ref, limit int) (int, error)
	// PinEntity is a record with the tables of its version, which can be read until ctx ends.
	PinEntity(ctx context.Context, ref entity.Ref) (*recordv1.EntityRecord, entity.Entries, error)
	Timer(ref entity.Ref, name string) (*recordv1.Timer, error)
	TimerNames(ref entity.Ref, limit int) ([]string, error)
	// ReplyTimers are the names of the timers that hold pending replies.
	ReplyTimers(ref entity.Ref) ([]string, error)
	// DueTimers yields timers to be tried at or before a time, earliest first, after
	// a position. Where fewer than limit are left, next is the time of the first later
	// one, 0 for none.
	DueTimers(after string, until int64, limit int, yield func(position string, ref entity.Ref, name string, t *recordv1.Timer)) (next int64, err error)
	Expirable(logTime int64) (throughGeneration uint64, ok bool)
	// KeyHorizon returns the times up to which a kind's commands may have had their keys forgotten, for
	// commands with and without issued_at. Both include the allowance for clients' clocks. shared does
	// not, and covers the keys of all kinds that were stored before format 5.
	KeyHorizon(kind string) (dated, undated, shared int64)
	// AppliedLogTime returns the log time from which a new leader would continue, and whether any
	// idempotency keys are stored.
	AppliedLogTime() (logTime int64, hasKeys bool)
	// Range holds the hashes of the shard's entities.
	Range() sharding.Range

	// The rest serves purges (purge.go). Without UsesPurge, there is nothing to find.
	UsesPurge() bool
	Fence(source entity.Ref) ([]byte, error)
	SequenceFloor(ref entity.Ref) (uint64, error)
	DueEntities(logTime int64, limit int) ([]entity.Ref, error)
	// NextDue returns the earliest log time at which an entity is due, or 0.
	NextDue() (int64, error)
	// ScanDue yields the due times of up to limit entities of the wanted kinds, and returns the position
	// at which to continue, or "" at the end.
	ScanDue(from string, limit int, wanted func(kind string) bool, yield func(entity.Ref, *recordv1.EntityRecord)) (string, error)
	QueuedLanes(afterSource, afterDestination entity.Ref, limit int, yield func(source, destination entity.Ref)) error
	Peers(ref entity.Ref, limit int) (destinations, sources []entity.Ref, err error)
}

// Transport carries a batch to the leader of its destinations' shard. It calls answered
// for each lane as soon as that lane's answer or trouble is known: from one goroutine at
// a time, and not after it has returned. The first word on a lane counts; the error
// stands for lanes without one. Trouble says nothing about the rows and is tried again,
// not before the RetryAfter of an *entity.Error. Rows are shared and must not be changed.
type Transport interface {
	DeliverBatch(ctx context.Context, req *nodev1.DeliverBatchRequest, answered func(lane int, answer *nodev1.DeliverResponse, err error)) error
}

// Bundler is a [Transport] that carries the batches for several shards in one call.
type Bundler interface {
	// LeaderOf is the node believed to lead a shard, "" if none is known. It must not block.
	LeaderOf(shard uint32) string
	// DeliverBundle is DeliverBatch for each of the batches, which name their shards, at the same
	// time. node is believed to lead them. It calls ended once for each batch, with what
	// DeliverBatch would return, and returns when all have ended.
	DeliverBundle(ctx context.Context, node string, batches []*nodev1.DeliverBatchRequest,
		answered func(batch, lane int, answer *nodev1.DeliverResponse, err error), ended func(batch int, err error))
}

// Freshness says how far a shard's local store is and how long ago it was known
// to be so.
type Freshness func(shard uint32) (logIndex uint64, age time.Duration)

// Metrics takes counts. It is called from many goroutines and must not block.
type Metrics interface {
	// Add raises a counter. The label is an entity.Reason for Refused, a refusal's
	// kind for Attempts and Parks, a class of lateness for TimersFired and
	// TimersSkipped, what ended the reply for RepliesCompleted, and empty elsewhere.
	Add(counter Counter, label string, n int)
}

// Counter names what is counted. The values are metric names.
type Counter string

// Counters.
const (
	Executed     Counter = "executed"
	Rejected     Counter = "rejected"
	Replayed     Counter = "replayed"
	Attached     Counter = "attached"
	Refused      Counter = "refused"
	Applied      Counter = "events_applied"
	RowsSent     Counter = "rows_sent"
	Attempts     Counter = "attempts"
	Parks        Counter = "parks"
	Confirms     Counter = "confirms"
	Activations  Counter = "activations"
	Passivations Counter = "passivations"

	HandlersHung Counter = "handlers_hung"
	LoadFailures Counter = "entity_load_failures"

	EntitiesExpired Counter = "entities_expired"
	PurgeSteps      Counter = "purge_steps"
	PurgeFailures   Counter = "purge_failures"

	RepliesDeferred  Counter = "replies_deferred"
	RepliesCompleted Counter = "replies_completed"
	ReplyAge         Counter = "reply_age_milliseconds"

	TimersFired    Counter = "timers_fired"
	TimersSkipped  Counter = "timers_skipped"
	TimersFailed   Counter = "timers_failed"
	TimersRefused  Counter = "timers_refused"
	TimersParked   Counter = "timers_parked"
	TimersRejected Counter = "timers_rejected"
	TimerLateness  Counter = "timer_lateness_milliseconds"
)

type NoMetrics struct{}

func (NoMetrics) Add(Counter, string, int) {}

// InFlightJournal records which messages are being handled, in a way that
// survives a crash, so that a message that crashes the process can be
// identified. Its methods may be called from any goroutine.
type InFlightJournal interface {
	// Take records that a handler has started. The returned function records
	// that it has finished.
	Take(what string) (leave func())
	// Crashes returns how often a process crashed while handling this message,
	// since it was last handled successfully. It includes the crashes on other
	// nodes that this node knows of.
	Crashes(what string) int
	// Count returns true once for each such crash on this node. The caller then
	// records the attempt in the Raft log.
	Count(what string) bool
}

// NoJournal remembers nothing.
type NoJournal struct{}

func (NoJournal) Take(string) func() { return func() {} }

func (NoJournal) Crashes(string) int { return 0 }

func (NoJournal) Count(string) bool { return false }
