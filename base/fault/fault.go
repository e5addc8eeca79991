package fault

import "errors"

// Name identifies a fault point.
type Name string

// These are the fault points: the places in the code where a test can inject a crash, a delay or an error.
// They are listed in the order in which a command, and then an event, reaches them.
const (
	// BeforePropose is reached when the records of a log entry are ready, before they are proposed to Raft.
	BeforePropose Name = "before-propose"
	// BeforeAppend is reached before a write to this node's log, for any shard or the meta group.
	BeforeAppend Name = "before-append"
	// AfterAppend is reached when an entry is synced in this node's log, but not yet committed.
	AfterAppend Name = "after-append"
	// AfterCommit is reached when an entry is committed and applied, before any caller is answered. If the
	// point is armed with the action "error", the callers get OUTCOME_UNKNOWN.
	AfterCommit Name = "after-commit"
	// BeforeFlush is reached before applied changes are written to the shard file.
	BeforeFlush Name = "before-flush"
	// AfterFlush is reached after applied changes were written to the shard file.
	AfterFlush Name = "after-flush"
	// MergeRuns is reached when sorted runs have been merged in memory, before the result is committed to the
	// shard file.
	MergeRuns Name = "merge-runs"
	// Compacting is reached when a compaction has copied a part of the shard file.
	Compacting Name = "compacting"
	// Compacted is reached when the compacted file has replaced the old one, before the directory is synced.
	Compacted Name = "compacted"
	// LanesRemoved is reached when a purge has removed lanes, before it removes their entities.
	LanesRemoved Name = "lanes-removed"
	// Tended is reached when an entity has computed a step of a read model's rebuild, but has not committed
	// it.
	Tended Name = "tended"
	// BeforeSwitch is reached when a read model's new revision is fully rebuilt, but does not serve reads
	// yet.
	BeforeSwitch Name = "before-switch"
	// AfterSwitch is reached when a read model's ledger has committed the switch to a new revision, while the
	// read model's entities still serve the old one.
	AfterSwitch Name = "after-switch"
	// BeforeSend is reached when a batch of events is ready to be sent.
	BeforeSend Name = "before-send"
	// AfterSend is reached when the destination has acknowledged one lane of a batch, before the emitter
	// records the acknowledgement.
	AfterSend Name = "after-send"
	// ConsumerBeforeCommit is reached when an event's handler has run, before its result is committed.
	ConsumerBeforeCommit Name = "consumer-before-commit"
	// ConsumerAfterCommit is reached when an event is applied, before it is acknowledged to its emitter.
	ConsumerAfterCommit Name = "consumer-after-commit"
	// MidBatch is reached when the destination has answered the delivery of one lane in a batch. The batch's
	// other lanes may still be waiting for their answers.
	MidBatch Name = "mid-batch"
	// BeforeCall is reached before a sink calls the external system. The attempt may already have been
	// committed to the sink's ledger.
	BeforeCall Name = "before-call"
	// AfterCall is reached when the external system has answered a sink's call, before the answer is
	// committed.
	AfterCall Name = "after-call"
	// ReplyDeferred is reached when a command with a deferred reply is committed, before its events are sent.
	ReplyDeferred Name = "reply-deferred"
	// BeforeReply is reached when a handler or a deadline has completed a deferred reply, before the commit.
	BeforeReply Name = "before-reply"
	// AfterReply is reached when a completed deferred reply is committed, before the waiting callers are
	// answered.
	AfterReply Name = "after-reply"
	// Snapshot is reached when a shard file has been copied, before the copy is synced.
	Snapshot Name = "snapshot"
	// Receive is reached when a piece of a snapshot has arrived from the leader.
	Receive Name = "receive"
	// Restore is reached before a received snapshot replaces the shard file.
	Restore Name = "restore"
	// Restored is reached when a snapshot has replaced the shard file, before the directory is synced.
	Restored Name = "restored"
	// Expiry is reached while expired keys are removed from the shard file.
	Expiry Name = "expiry"
	// Move is reached before a group's leadership is transferred.
	Move Name = "move"
	// AddReplica, PromoteReplica and RemoveReplica are reached before a group adds a learner, promotes it to
	// a voter, or removes a replica.
	AddReplica     Name = "add-replica"
	PromoteReplica Name = "promote-replica"
	RemoveReplica  Name = "remove-replica"
	// LeaseLoss is reached when Raft reports that the node no longer leads, before the node has stopped
	// acting as the leader.
	LeaseLoss Name = "lease-loss"
	// Halve is reached when a split has copied a part of the parent's file into the children's files.
	Halve Name = "halve"
	// BeforeSeal is reached when the leader has prepared the children's files, before it proposes the seal.
	BeforeSeal Name = "before-seal"
	// AfterSeal is reached when a replica has applied the seal, before it starts a child.
	AfterSeal Name = "after-seal"
	// ChildSeeded is reached when a split has written a child shard's log, before it moves the child's file
	// into place.
	ChildSeeded Name = "child-seeded"
	// ChildRenamed is reached when a split has moved a child shard's file into place, before the directory is
	// synced.
	ChildRenamed Name = "child-renamed"
	// BetweenChildren is reached when a split has started the first child shard on this node, before it
	// creates the second.
	BetweenChildren Name = "between-children"
	// BeforeFinish is reached when both children of a split are serving, while the meta state still lists
	// their parent.
	BeforeFinish Name = "before-finish"
	// DropParent is reached before the replica of a shard that has split is deleted.
	DropParent Name = "drop-parent"
)

// All returns all fault points.
func All() []Name {
	return []Name{
		Tended, BeforeSwitch, AfterSwitch,
		ReplyDeferred, BeforeReply, AfterReply,
		BeforePropose, BeforeAppend, AfterAppend, AfterCommit, BeforeFlush, AfterFlush, BeforeSend, AfterSend, ConsumerBeforeCommit,
		ConsumerAfterCommit, MidBatch, Snapshot, Receive, Restore, Restored, Expiry, Move, AddReplica, PromoteReplica,
		RemoveReplica, LeaseLoss, BeforeCall, AfterCall, MergeRuns, Compacting, Compacted, LanesRemoved,
		Halve, BeforeSeal, AfterSeal, ChildSeeded, ChildRenamed, BetweenChildren, BeforeFinish, DropParent,
	}
}

// Action is what an armed point does.
type Action string

// The actions.
const (
	None  Action = "none"
	Crash Action = "crash"
	Stop  Action = "stop"
	Error Action = "error"
	Drop  Action = "drop"
	Delay Action = "delay"
	Hold  Action = "hold"
)

// Actions returns all actions except None.
func Actions() []Action { return []Action{Crash, Stop, Error, Drop, Delay, Hold} }

// ErrInjected is the error that a point returns if it is armed with the action "error" or "drop".
var ErrInjected = errors.New("injected fault")
