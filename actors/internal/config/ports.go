package config

import (
	"context"
	"time"

	"writ/base/model"
	nodev1 "writ/proto/writ/node/v1"
	recordv1 "writ/proto/writ/record/v1"
)

// This file declares the interfaces through which the entity runtime uses storage, consensus, the network and metrics.

// Leadership is this node's authority to write to a shard during one Raft term.
type Leadership interface {
	// Context ends when the leadership ends.
	Context() context.Context
	Epoch() uint64
	Term() uint64
	// LogTime returns the shard's current log time in nanoseconds.
	LogTime() int64
	// Propose submits a record to the log and never blocks. It calls done exactly once, in the order of the
	// proposals. done gets nil if the record is committed and applied, NOT_EXECUTED if it never will be, and
	// OUTCOME_UNKNOWN if either is possible.
	Propose(rec *recordv1.Record, done func(error))
	// ProposeWithin is like Propose, but the record may wait up to timeout for other records to share its log
	// entry.
	ProposeWithin(timeout time.Duration, rec *recordv1.Record, done func(error))
	// Barrier makes a read linearizable. It calls the function "done" after the callbacks of all earlier
	// proposals have run. A nil error means that this node was still the leader at some moment after Barrier
	// was called.
	Barrier(done func(error))
	// Load returns the number and size of the records that are queued or in flight.
	Load() (records, bytes int)
}

// Store is the part of a shard's applied state that entities and relays read. All methods may be called at any
// time from any goroutine. A lookup of something that does not exist returns nil and no error.
type Store interface {
	Entity(ref model.Ref) (*recordv1.EntityRecord, error)
	// EntityWithin is like Entity, and also returns the record's stored size. If that exceeds maxBytes, it does
	// not read the record, and returns nil.
	EntityWithin(ref model.Ref, maxBytes int64) (rec *recordv1.EntityRecord, size int64, err error)
	Key(ref model.Ref, commandType string, key []byte) (*recordv1.KeyRecord, error)
	Applied(destination, source model.Ref) (*recordv1.Applied, error)
	// WaitingLanes yields the given emitter's lanes that hold unacknowledged events. The callback must not use
	// the store.
	WaitingLanes(source model.Ref, yield func(destination model.Ref, lane *recordv1.Lane)) error
	Lane(source, destination model.Ref) (*recordv1.Lane, error)
	Rows(source, destination model.Ref, from uint64, maxEvents, maxBytes int) ([]*recordv1.Row, error)
	// ScanOutbox yields up to limit active lanes that hold events for the given kind, or for any kind if that
	// is "". They are ordered by emitter. It starts at the given position, and returns the position of the
	// next page, or "" at the end.
	ScanOutbox(kind, from string, limit int, yield func(source, destination model.Ref)) (string, error)
	FirstEntry(ref model.Ref, from, to string) (*model.Entry, error)
	CountEntries(ref model.Ref, limit int) (int, error)
	// PinEntity returns an entity's record and its tables at the same version. The tables can be read until
	// ctx ends.
	PinEntity(ctx context.Context, ref model.Ref) (*recordv1.EntityRecord, model.Entries, error)
	Timer(ref model.Ref, name string) (*recordv1.Timer, error)
	TimerNames(ref model.Ref, limit int) ([]string, error)
	// ReplyTimers returns the names of the timers that hold pending replies.
	ReplyTimers(ref model.Ref) ([]string, error)
	// TimersNamed returns the names of the timers that have the given prefix and length.
	TimersNamed(ref model.Ref, prefix string, length int) ([]string, error)
	// KeyHorizon returns the acceptance times up to which idempotency keys may have expired, for three groups
	// of keys:
	//   - dated: the keys of this kind's commands that had an issued_at;
	//   - undated: the keys of its other commands;
	//   - shared: the keys of all kinds that were stored before format 5.
	//
	// The first two times include the margin for clients' clock skew (see Config.Allowance). The third does
	// not.
	KeyHorizon(kind string) (dated, undated, shared int64)
	// Backlogged reports whether the store holds too much data that is not flushed yet. AwaitFlush waits until
	// everything that has been applied so far is flushed.
	Backlogged() bool
	AwaitFlush(ctx context.Context) error

	Fence(source model.Ref) ([]byte, error)
	SequenceFloor(ref model.Ref) (uint64, error)
	// Dropped reports whether the deletion of an entity has left table entries or timers.
	Dropped(ref model.Ref) (bool, error)

	// LaneFloor returns an upper bound of the sequence numbers used by the given emitter's removed lanes. It
	// returns 0 if the emitter's new lanes can begin at 1.
	LaneFloor(source model.Ref) (uint64, error)
}

// Transport carries a batch of events to the leader of their destinations' shard.
//
// DeliverBatch calls answered for each lane as soon as that lane has an answer or an error. It makes these
// calls from one goroutine at a time, and never after it has returned. Only the first call for a lane counts,
// and the returned error applies to the lanes that got no call. An error is transient: the delivery is
// retried, but not before the RetryAfter of a *model.Error. The events are shared and must not be modified.
type Transport interface {
	DeliverBatch(ctx context.Context, req *nodev1.DeliverBatchRequest, answered func(lane int, answer *nodev1.DeliverResponse, err error)) error
}

// Bundler is a [Transport] that carries the batches for several shards in one call.
type Bundler interface {
	// LeaderOf returns the node that is believed to lead a shard, or "" if none is known. It must not block.
	LeaderOf(shard uint32) string
	// DeliverBundle delivers several batches concurrently, as DeliverBatch would. The given node is believed
	// to lead all of their shards. DeliverBundle calls the function "ended" once for each batch, with the
	// error that DeliverBatch would return, and returns when all batches have ended.
	DeliverBundle(ctx context.Context, node string, batches []*nodev1.DeliverBatchRequest,
		answered func(batch, lane int, answer *nodev1.DeliverResponse, err error), ended func(batch int, err error))
}

// Freshness returns the log index that a shard's local store has applied, and how long ago that store was
// known to be up to date.
type Freshness func(shard uint32) (logIndex uint64, age time.Duration)

// Metrics receives the runtime's counts. It is called from many goroutines and must not block.
type Metrics interface {
	// Add increases a counter by n. The label depends on the counter. For Refused and ClientRefused it is an
	// model.Reason. For Attempts and Parks it is the kind of refusal. For TimersFired and TimersSkipped it says how late the
	// timer was. For PurgeSteps it is the step, for IdleLanesRemoved it is "source" or "destination", and for
	// RepliesCompleted it says what ended the reply. For SagasEnded it is the saga's state. It is empty for all
	// other counters.
	Add(counter Counter, label string, n int)
}

// Counter is the name of a metric.
type Counter string

// The counters that the runtime reports.
const (
	Executed      Counter = "executed"
	Rejected      Counter = "rejected"
	Replayed      Counter = "replayed"
	Attached      Counter = "attached"
	Refused       Counter = "refused"
	ClientRefused Counter = "client_refused"
	DirectCalls   Counter = "direct_calls"
	Applied       Counter = "events_applied"
	RowsSent      Counter = "rows_sent"
	Attempts      Counter = "attempts"
	Parks         Counter = "parks"
	Confirms      Counter = "confirms"
	Activations   Counter = "activations"
	Passivations  Counter = "passivations"

	HandlerFailures Counter = "handler_failures"
	HandlersHung    Counter = "handlers_hung"
	LoadFailures    Counter = "entity_load_failures"

	EntitiesExpired  Counter = "entities_expired"
	PurgeSteps       Counter = "purge_steps"
	PurgeFailures    Counter = "purge_failures"
	IdleLanesRemoved Counter = "idle_lanes_removed"

	RepliesDeferred  Counter = "replies_deferred"
	RepliesCompleted Counter = "replies_completed"
	ReplyAge         Counter = "reply_age_milliseconds"

	SagasStarted Counter = "sagas_started"
	SagasEnded   Counter = "sagas_ended"

	TimersFired    Counter = "timers_fired"
	TimersSkipped  Counter = "timers_skipped"
	TimersFailed   Counter = "timers_failed"
	TimersRefused  Counter = "timers_refused"
	TimersParked   Counter = "timers_parked"
	TimersRejected Counter = "timers_rejected"
	TimerLateness  Counter = "timer_lateness_milliseconds"
)

// NoMetrics is a Metrics that discards all counts.
type NoMetrics struct{}

// Add implements Metrics.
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
	// Count reports whether the given message has caused a crash of this node that is not counted yet, and
	// marks one such crash as counted. If it returns true, the caller must record a failed attempt to handle
	// the message in the Raft log.
	Count(what string) bool
}

// NoJournal is an InFlightJournal that records nothing.
type NoJournal struct{}

// Take implements InFlightJournal.
func (NoJournal) Take(string) func() { return func() {} }

// Crashes implements InFlightJournal.
func (NoJournal) Crashes(string) int { return 0 }

// Count implements InFlightJournal.
func (NoJournal) Count(string) bool { return false }
