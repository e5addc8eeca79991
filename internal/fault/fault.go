package fault

import "errors"

// Name names a point.
type Name string

// The points, in the order of a command's and an event's journey.
const (
	// BeforePropose: the records of an entry are decided, nothing is logged.
	BeforePropose Name = "before-propose"
	// BeforeAppend: something is about to be written to this node's log, of any
	// shard or of the meta group.
	BeforeAppend Name = "before-append"
	// AfterAppend: an entry is synced in this node's log, and not committed yet.
	AfterAppend Name = "after-append"
	// AfterCommit: an entry is committed and applied, nobody was answered. With error
	// the answers are OUTCOME_UNKNOWN.
	AfterCommit Name = "after-commit"
	// BeforeFlush: what was applied is about to be written to the shard file.
	BeforeFlush Name = "before-flush"
	// AfterFlush: the shard file has taken in what was applied.
	AfterFlush Name = "after-flush"
	// MergeRuns: runs of idempotency keys are merged in a flush that is not committed.
	MergeRuns Name = "merge-runs"
	// Compacting: a part of the shard file has been copied into its compacted successor.
	Compacting Name = "compacting"
	// Compacted: the successor has taken the shard file's place, and the directory is not synced.
	Compacted Name = "compacted"
	// LaneClosed: a purge has closed lanes, whose marks are still there.
	LaneClosed Name = "lane-closed"
	// MarkRemoved: their marks are removed, and the lanes are still there.
	MarkRemoved Name = "mark-removed"
	// Tended: a step of a rebuild is decided in an entity, and not committed.
	Tended Name = "tended"
	// BeforeSwitch: a rebuilt revision was found complete, and does not serve yet.
	BeforeSwitch Name = "before-switch"
	// AfterSwitch: the ledger says that it serves, and its entities still show the former one.
	AfterSwitch Name = "after-switch"
	// BeforeSend: a batch is packed and not sent.
	BeforeSend Name = "before-send"
	// AfterSend: the destination has answered for one lane of a batch, whose rows are not marked.
	AfterSend Name = "after-send"
	// ConsumerBeforeCommit: the handler of an event has run.
	ConsumerBeforeCommit Name = "consumer-before-commit"
	// ConsumerAfterCommit: an event is applied and not confirmed to its source.
	ConsumerAfterCommit Name = "consumer-after-commit"
	// MidBatch: one lane of a batch is answered, and the others may not be.
	MidBatch Name = "mid-batch"
	// BeforeCall: a sink is about to call outside; its ledger may say so already.
	BeforeCall Name = "before-call"
	// AfterCall: the receiver has answered, and nothing of that is committed.
	AfterCall Name = "after-call"
	// ReplyDeferred: a command is committed with its reply pending, and its events are not sent.
	ReplyDeferred Name = "reply-deferred"
	// BeforeReply: a handler or a deadline has completed a pending reply, and nothing of that is committed.
	BeforeReply Name = "before-reply"
	// AfterReply: the completion is committed, and those who wait are not answered.
	AfterReply Name = "after-reply"
	// Snapshot: a shard file is copied, not synced.
	Snapshot Name = "snapshot"
	// Receive: a piece of a shard file has come from the leader.
	Receive Name = "receive"
	// Restore: a received file is stamped and about to take the shard file's place.
	Restore Name = "restore"
	// Restored: it has taken the place, and the directory is not synced.
	Restored Name = "restored"
	// Expiry: forgotten keys are being dropped from the shard file.
	Expiry Name = "expiry"
	// Move: a group's leadership is about to be handed over.
	Move Name = "move"
	// AddReplica, PromoteReplica and RemoveReplica: a group's membership is about to
	// change by one learner, by its vote, or by one replica less.
	AddReplica     Name = "add-replica"
	PromoteReplica Name = "promote-replica"
	RemoveReplica  Name = "remove-replica"
	// LeaseLoss: leadership is lost, the leadership has not ended yet.
	LeaseLoss Name = "lease-loss"
	// Halve: a part of a splitting shard's file has been copied into its halves.
	Halve Name = "halve"
	// BeforeSeal: the leader's halves are ready, and the seal is not proposed.
	BeforeSeal Name = "before-seal"
	// AfterSeal: this replica has applied the seal, and has started no child.
	AfterSeal Name = "after-seal"
	// ChildSeeded: a child's log is written, and its file is not in place.
	ChildSeeded Name = "child-seeded"
	// ChildRenamed: its file is in place, and the directory is not synced.
	ChildRenamed Name = "child-renamed"
	// BetweenChildren: the first child runs, and the second does not exist here.
	BetweenChildren Name = "between-children"
	// BeforeFinish: the children serve, and the meta state still lists their parent.
	BeforeFinish Name = "before-finish"
	// DropParent: the replica of a shard that has split is about to be deleted.
	DropParent Name = "drop-parent"
)

// All are all points.
func All() []Name {
	return []Name{
		Tended, BeforeSwitch, AfterSwitch,
		ReplyDeferred, BeforeReply, AfterReply,
		BeforePropose, BeforeAppend, AfterAppend, AfterCommit, BeforeFlush, AfterFlush, BeforeSend, AfterSend, ConsumerBeforeCommit,
		ConsumerAfterCommit, MidBatch, Snapshot, Receive, Restore, Restored, Expiry, Move, AddReplica, PromoteReplica,
		RemoveReplica, LeaseLoss, BeforeCall, AfterCall, MergeRuns, Compacting, Compacted, LaneClosed, MarkRemoved,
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

// Actions are all actions that do harm.
func Actions() []Action { return []Action{Crash, Stop, Error, Drop, Delay, Hold} }

// ErrInjected is the failure of a point that is armed with error or drop.
var ErrInjected = errors.New("injected fault")
