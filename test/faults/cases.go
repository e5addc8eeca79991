package faults

import "writ/internal/base/fault"

// Victim says which process a case harms.
type Victim string

// The victims.
const (
	// Source: the leader of the payer's shard.
	Source Victim = "source"
	// Destination: the leader of the receiver's shard.
	Destination Victim = "destination"
	// Caller: the leader of the shard of a sink's entity.
	Caller Victim = "caller"
	// Drained: a node that is told to give its leaderships away.
	Drained Victim = "drained"
	// Idle: any node, while keys expire.
	Idle Victim = "idle"
	// Mover: the leader of a shard of which a replica moves to another node.
	Mover Victim = "mover"
	// Child: a process that works on a shard file and nothing else.
	Child Victim = "child"
	// Store: the same, while it merges runs and compacts its file.
	Store Victim = "store"
	// Splitter: a replica of a shard that splits, or the leader of the meta group.
	Splitter Victim = "splitter"
)

// Outcome is what must become of a victim. In every case, and whatever it is,
// each command and each event has taken effect once when all is over.
type Outcome string

// The outcomes.
const (
	// Dies: the process is gone; it is started again.
	Dies Outcome = "dies"
	// Freezes: the process stands still, the others take over; it wakes up later.
	Freezes Outcome = "freezes"
	// GoesOn: the process lives and its stores are sound; what was harmed is tried
	// again, or was past all harm.
	GoesOn Outcome = "goes on"
	// Fails: the replica takes nothing more, the others take over; a restart heals it.
	Fails Outcome = "fails"
	// Hangs: what has come to the point waits until it is disarmed, and goes on.
	Hangs Outcome = "hangs"
	// Yields: the same, but the others take over meanwhile and clients do not wait.
	Yields Outcome = "yields"
	// Refuses: the operation returns an error and leaves the files as they were.
	Refuses Outcome = "refuses"
)

// Case is a point with what each action does there.
type Case struct {
	Point  fault.Name
	Victim Victim
	// Boundary is the crash case of the effectively-once argument that this is.
	Boundary string
	// Outcomes has every action.
	Outcomes map[fault.Action]Outcome
}

// LeftToCombined returns the points that have no case here. They lie in work that needs a whole application
// or a long log, and test/combined crashes nodes or fails steps at them.
func LeftToCombined() []fault.Name {
	return []fault.Name{
		fault.ReplyDeferred, fault.BeforeReply, fault.AfterReply, fault.LanesRemoved,
		fault.Tended, fault.BeforeSwitch, fault.AfterSwitch, fault.Receive,
	}
}

// Cases are all other points.
func Cases() []Case {
	return []Case{
		{fault.BeforePropose, Source, "before the producer's commit", outcomes(GoesOn, Hangs)},
		{fault.BeforeAppend, Source, "before the producer's commit, and its own log has nothing", outcomes(GoesOn, Yields)},
		{fault.AfterAppend, Source, "before the producer's commit, and the log has it", outcomes(GoesOn, Hangs)},
		{fault.AfterCommit, Source, "after the commit, before the answer", outcomes(GoesOn, Hangs)},
		{fault.BeforeSend, Source, "after the commit, before the send", outcomes(GoesOn, Hangs)},
		{fault.AfterSend, Source, "after the send, before the mark", outcomes(GoesOn, Hangs)},
		{fault.ConsumerBeforeCommit, Destination, "during the consumer's apply", outcomes(GoesOn, Hangs)},
		{fault.ConsumerAfterCommit, Destination, "after the consumer's commit, before the confirmation", outcomes(GoesOn, Hangs)},
		{fault.MidBatch, Destination, "between the answers of one batch", outcomes(GoesOn, Hangs)},
		{fault.BeforeCall, Caller, "after a call is recorded as open, before it is made", outcomes(GoesOn, Hangs)},
		{fault.AfterCall, Caller, "after the effect outside, before the mark", outcomes(GoesOn, Hangs)},
		{fault.BeforeFlush, Source, "before a flush", outcomes(Fails, Yields)},
		{fault.AfterFlush, Source, "behind a flush", outcomes(Fails, Yields)},
		{fault.Move, Drained, "while leadership is handed over", outcomes(GoesOn, Hangs)},
		{fault.AddReplica, Mover, "before a learner is added", outcomes(GoesOn, Hangs)},
		{fault.PromoteReplica, Mover, "before a learner gets its vote", outcomes(GoesOn, Hangs)},
		{fault.RemoveReplica, Mover, "before a replica is taken out", outcomes(GoesOn, Hangs)},
		{fault.LeaseLoss, Drained, "between the loss of leadership and the end of the lease", outcomes(GoesOn, Yields)},
		{fault.Expiry, Idle, "while keys are forgotten", outcomes(Fails, Yields)},
		{fault.Snapshot, Child, "while a shard file is copied", outcomes(Refuses, Hangs)},
		{fault.Restore, Child, "before a received file is swapped in", outcomes(Refuses, Hangs)},
		{fault.MergeRuns, Store, "while runs of keys are merged", outcomes(Refuses, Hangs)},
		{fault.Compacting, Store, "in the middle of a compaction", outcomes(Refuses, Hangs)},
		{fault.Compacted, Store, "after a compacted file was swapped in", outcomes(GoesOn, Hangs)},
		{fault.Halve, Splitter, "while the halves are copied", outcomes(GoesOn, Hangs)},
		{fault.BeforeSeal, Splitter, "after the decision to seal, before the seal", outcomes(GoesOn, Hangs)},
		{fault.AfterSeal, Splitter, "after the seal, before any child", outcomes(GoesOn, Hangs)},
		{fault.ChildSeeded, Splitter, "after a child's log is seeded, before its file is in place", outcomes(GoesOn, Hangs)},
		{fault.ChildRenamed, Splitter, "after its file is in place, before the directory is synced", outcomes(GoesOn, Hangs)},
		{fault.BetweenChildren, Splitter, "after the first child, before the second", outcomes(GoesOn, Hangs)},
		{fault.BeforeFinish, Splitter, "while the children serve and the meta state has their parent", outcomes(GoesOn, Hangs)},
		{fault.DropParent, Splitter, "before the parent is deleted", outcomes(GoesOn, Hangs)},
		{fault.Restored, Child, "after a received file was swapped in", outcomes(GoesOn, Hangs)},
	}
}

// outcomes are those of a point where an operation that fails, or is lost, and one
// that hangs have the given ones.
func outcomes(failing, hanging Outcome) map[fault.Action]Outcome {
	return map[fault.Action]Outcome{
		fault.Crash: Dies, fault.Stop: Freezes, fault.Error: failing, fault.Drop: failing, fault.Delay: GoesOn, fault.Hold: hanging,
	}
}
