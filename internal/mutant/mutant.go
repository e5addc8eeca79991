package mutant

// Safeguard is a piece of code without which a promise would be broken.
type Safeguard string

// The safeguards.
const (
	// Apply compares a record's (epoch, term) with its entry's, and a leader a proposal's
	// term with its own.
	Term Safeguard = "term check"
	// Apply compares a record's base version with the entity's.
	Version Safeguard = "version check"
	// Apply refuses rows that do not continue their lane.
	Lane Safeguard = "lane sequence check"
	// Apply refuses marks that do not continue what was applied.
	Applied Safeguard = "applied mark"
	// Apply refuses a key that is in use.
	Key Safeguard = "key check"
	// A relay marks rows as confirmed after it has sent them, not before.
	SendBeforeMark Safeguard = "send before mark"
	// An answer waits for the commit of what it tells.
	OutputGate Safeguard = "output gate"
	// A leadership begins when its TermStart has been applied.
	TermStart Safeguard = "TermStart"
	// A read waits for a barrier.
	ReadBarrier Safeguard = "read barrier"
	// Content and Raft index reach the file in one transaction.
	IndexWithContent Safeguard = "index in the same transaction"
	// A file that is swapped in drops what was applied in memory.
	DropAtRestore Safeguard = "overlay dropped at restore"
	// Log time never falls.
	MonotonicTime Safeguard = "monotonic log time"
	// The log is synced before anything is acknowledged.
	Sync Safeguard = "fsync"
	// The log is trimmed only up to what the file stands for.
	LogFloor Safeguard = "log floor"
	// A command with a key that is in flight waits for the first one's outcome.
	InFlightKey Safeguard = "key in flight"
	// A command whose key has a pending reply waits for that reply.
	PendingKey Safeguard = "pending key"
	// So it does while the completion of that reply is in flight.
	ClosingKey Safeguard = "key whose completion is in flight"
	// Apply stores a pending key only by completing its reply, and completes no other.
	PendingKeyCheck Safeguard = "pending key check"
	// A late event does not complete the reply to a later use of its command's key.
	SameDeferral Safeguard = "same deferral"
	// A deletion completes the entity's pending replies.
	RepliesEndWithEntity Safeguard = "replies end with their entity"
	// A lane of a batch counts as applied only by an answer of its own.
	AnswerPerLane Safeguard = "answer for each lane"
	// A refusal from before an operator's change of the lane counts for nothing.
	OutdatedAnswer Safeguard = "answer from before a change"
	// Entries are written in the active format.
	ActiveFormat Safeguard = "active format"
	// A sink marks an event after the receiver has answered, not before.
	CallBeforeMark Safeguard = "call before mark"
	// Every attempt of a sink at an event has the same id.
	StableID Safeguard = "same id in every attempt"
	// A call in doubt is repeated only while the receiver knows its key.
	KeyWindow Safeguard = "key window"
	// An event that waited at a restore keeps its id.
	FormerID Safeguard = "same id after a restore"
	// A call that a former cluster may have made is in doubt.
	DoubtAfterRestore Safeguard = "doubt after a restore"
	// A call's idempotency key derives from its cause, and so is the same in a restored cluster.
	StableKey Safeguard = "same key for the same cause"
	// Calls that timers and sources repeat after a restore are in doubt.
	DoubtByCause Safeguard = "doubt by the time of the cause"
	// Timers wait while a restored cluster is paused or catching up.
	HeldTimers Safeguard = "timers held after a restore"
	// A forced recovery parks the calls of entries that may never have been committed.
	Uncommitted Safeguard = "uncommitted entries parked"
	// A node that was replaced does not start again.
	Replaced Safeguard = "replaced node stays down"
	// A refused event is counted through the log.
	Attempt Safeguard = "attempts in the log"
	// A skip is marked at the destination before its row loses the event.
	SkipThere Safeguard = "skip at the destination"
	// A candidate waits longer for votes with each election in a row.
	ElectionBackoff Safeguard = "election backoff"
	// A leader keeps the log for a follower that is catching up.
	FollowerLog Safeguard = "log kept for followers"
	// Traffic goes through a third node when the direct link is broken.
	Tunnel Safeguard = "tunnel around a broken link"
	// A draining leader hands over to any voter if it cannot reach the preferred one.
	DrainToAny Safeguard = "drain to any voter"
	// A backup moves on to another node when its own is cut off.
	BackupFailover Safeguard = "backup failover"
	// The cut of a backup takes in the causes of all that it holds.
	CutCauses Safeguard = "causes in a cut"
	// Apply refuses every record behind a seal.
	SealedRecord Safeguard = "record behind the seal"
	// A barrier behind a seal fails.
	SealedBarrier Safeguard = "barrier behind the seal"
	// A sealed store refuses reads.
	SealedRead Safeguard = "read of a sealed store"
	// Log time stops at a seal.
	SealedTime Safeguard = "log time stops at the seal"
	// Idempotency keys follow their entities in a split.
	SplitKeys Safeguard = "keys follow a split"
	// Applied marks follow their entities in a split.
	SplitMarks Safeguard = "marks follow a split"
	// Both children inherit their parent's fences and sequence floors.
	SplitFences Safeguard = "fences in both children"
	// Both children inherit the time through which their parent has forgotten keys.
	SplitExpiry Safeguard = "expired_through inherited"
	// A child is never created over a file or a vote.
	BornOnce Safeguard = "birth over a file or vote"
	// A change stream hands its place in a shard that has split to the children.
	CursorAcrossSplit Safeguard = "cursor across a split"
	// A backup archives a shard's log up to its seal before it follows the children.
	ParentTail Safeguard = "parent's log up to the seal"
	// A recovery takes a shard's children if they exist, and not the shard.
	ChildBeatsParent Safeguard = "child preferred to its parent"
	// A flush also reaches the part of a compacted file that is copied already.
	Mirror Safeguard = "flush reaches a compaction"
	// A block of the shard file is verified whenever it is read.
	Checksum Safeguard = "checksum on read"
	// A revision serves only when no entity is behind.
	CompleteRevision Safeguard = "revision complete before the switch"
	// An entity counts as behind until the entries that it has replayed have arrived.
	ReplayDelivered Safeguard = "replay delivered before the switch"
	// An entry is folded only by the functions of its own revision.
	OwnRevision Safeguard = "folded by its own revision"
	// Entries that wait in a read model are not overtaken.
	FeedOrder Safeguard = "stored feeds first"
	// Late entries of a replaced revision are dropped.
	ReplacedRevision Safeguard = "replaced revision dropped"
	// Retention keeps the entries that a projection has not got yet.
	RetentionWaits Safeguard = "retention waits for projections"
	// The ledger hears of entries that a revision can no longer get.
	LossReported Safeguard = "lost entries reported"
	// A cursor is refused if its sequence names another entry now.
	JournalStamp Safeguard = "stamp of a journal cursor"
	// A delivery from before a purge is refused.
	Fence Safeguard = "fence of a purge"
	// A late request to remove a mark leaves a newer lane's mark alone.
	LateClose Safeguard = "late close ignored"
	// A lane is removed only after its mark.
	MarkBeforeLane Safeguard = "mark removed before lane"
	// An entity whose id was purged does not repeat event sequences.
	SequenceFloor Safeguard = "sequence floor"
	// A key whose hash matches is compared in full.
	WholeKey Safeguard = "whole key compared"
	// An outbox table is read by snapshots, so rows written under one lock arrive in commit order.
	CommitOrder Safeguard = "commit order of an outbox"
	// A replaced server, or one that has lost commits, is noticed even after it has caught up.
	Continuity Safeguard = "continuity of an outbox"
	// Row-level security stops a source.
	RowSecurity Safeguard = "stop at row-level security"
	// A row with another server's transaction id stops a source.
	RestoredRows Safeguard = "stop at restored rows"
	// A source stays stopped until an operator decides.
	LastingStop Safeguard = "lasting stop of a source"
	// A source executes an event once that a Writ sink has written twice.
	SinkEventID Safeguard = "key from a sink's event id"
	// A route can name the idempotency key of its records.
	RouteKey Safeguard = "idempotency key of a route"
	// A route applies only if its condition holds.
	RouteCondition Safeguard = "condition of a route"
	// A structured or binary key does not become an entity id.
	PlainKey Safeguard = "structured key listed"
	// A record without a type does not take the route for all other types.
	RecordType Safeguard = "record without a type listed"
	// A null field does not make a record unreadable.
	NullField Safeguard = "null field left unset"
	// Nor does a field that the sender adds.
	AddedField Safeguard = "added field ignored"
	// A listed webhook that is executed later says so.
	ResolvedProblem Safeguard = "executed problem resolved"
	// A webhook that was executed is never listed as unreadable.
	ExecutedWebhook Safeguard = "executed webhook not listed"
	// An idempotency key that looks like equal headers joined with commas is refused.
	JoinedKey Safeguard = "joined key refused"
	// A subcommand uses the token's tenant unless it names another.
	TokenTenant Safeguard = "token's tenant by default"
	// A definition must name its tenant if the caller's is not the default one.
	NamedTenant Safeguard = "tenant named in a definition"
	// A duplicate that NATS has not stored is an unknown outcome.
	StoredDuplicate Safeguard = "duplicate without a sequence unknown"
	// The Redis script adds no entry that it could not record.
	RedisPermission Safeguard = "permission tested before XADD"
	// A status that a wrong URL can cause does not decline a call.
	DeclinedStatus Safeguard = "only listed statuses decline"
	// A 409 is unknown only if an earlier attempt may still be running.
	FirstConflict Safeguard = "conflict at the first attempt declines"
	// A quota or an unverified sender does not decline a mail.
	MailDecline Safeguard = "only the recipient or size declines"
	// A mail whose outcome is unknown is repeated only a few times.
	MailRepeats Safeguard = "bound on repeats of a mail"
	// The checkout example reads from the body whether a payment has succeeded.
	PaymentStatus Safeguard = "payment status from the body"
	// The former cluster counts as running until the restored one is resumed.
	ResumeFence Safeguard = "fence at the resume"
	// PostgreSQL and Redis refuse events from a cluster that was replaced.
	ReceiverFence Safeguard = "epoch fence at the receiver"
	// A forced restore takes a damaged shard from an older backup.
	OlderBackup Safeguard = "damaged shard from an older backup"
	// A forced restore repairs lanes whose ends disagree.
	ForcedLanes Safeguard = "lanes repaired by a forced restore"
	// A backup warns if the ends of lanes disagree.
	LanesWarning Safeguard = "warning of lanes that disagree"
	// A shard that has lost its majority does not make a node unready.
	ReadyWithoutMajority Safeguard = "readiness beside a lost majority"
	// One replica moves if all replicas of a shard are on draining nodes.
	DrainMove Safeguard = "replica moved for a drain"
	// A drain that cannot finish says why.
	DrainReason Safeguard = "reason of a blocked drain"
)

// All are all safeguards.
func All() []Safeguard {
	return []Safeguard{
		SealedRecord, SealedBarrier, SealedRead, SealedTime, SplitKeys, SplitMarks, SplitFences, SplitExpiry, BornOnce,
		ElectionBackoff, FollowerLog, Tunnel, DrainToAny, BackupFailover,
		CompleteRevision, ReplayDelivered, OwnRevision, FeedOrder, ReplacedRevision, RetentionWaits, LossReported, JournalStamp,
		PendingKey, ClosingKey, PendingKeyCheck, SameDeferral, RepliesEndWithEntity,
		StableKey, DoubtByCause, HeldTimers, Uncommitted, Replaced,
		Term, Version, Lane, Applied, Key, SendBeforeMark, OutputGate, TermStart, ReadBarrier, IndexWithContent,
		DropAtRestore, MonotonicTime, Sync, LogFloor, InFlightKey, AnswerPerLane, OutdatedAnswer, ActiveFormat, Attempt, SkipThere,
		CallBeforeMark, StableID, KeyWindow, FormerID, DoubtAfterRestore, CutCauses, CursorAcrossSplit, ParentTail, ChildBeatsParent,
		Mirror, Checksum, WholeKey, Fence, LateClose, MarkBeforeLane, SequenceFloor,
		CommitOrder, Continuity, RowSecurity, RestoredRows, LastingStop,
		SinkEventID, RouteKey, RouteCondition, PlainKey, RecordType, NullField, AddedField, ResolvedProblem, ExecutedWebhook,
		JoinedKey, TokenTenant, NamedTenant,
		StoredDuplicate, RedisPermission, DeclinedStatus, FirstConflict, MailDecline, MailRepeats, PaymentStatus,
		ResumeFence, ReceiverFence, OlderBackup, ForcedLanes, LanesWarning, ReadyWithoutMajority, DrainMove, DrainReason,
	}
}

// Variable is the environment variable that names the safeguard to switch off.
const Variable = "WRIT_MUTANT"
