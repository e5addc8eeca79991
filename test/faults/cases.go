package faults

import "writ/base/fault"

// Victim says which process a case kills.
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
	// Splitter: a replica of a shard that splits, or the leader of the meta group.
	Splitter Victim = "splitter"
)

// Case is a point at which a process is killed.
type Case struct {
	Point  fault.Name
	Victim Victim
	// Boundary is the crash case of the effectively-once argument that this is.
	Boundary string
}

// LeftToCombined returns the points that have no case here. They lie in work that needs a whole application
// or a long log, and test/combined crashes nodes or fails steps at them.
func LeftToCombined() []fault.Name {
	return []fault.Name{
		fault.ReplyDeferred, fault.BeforeReply, fault.AfterReply, fault.LanesRemoved,
		fault.Tended, fault.BeforeSwitch, fault.AfterSwitch, fault.Receive,
	}
}

// LeftToPowerCuts returns the points inside the work on one shard file. TestPowerCuts in test/combined ends that
// work at each of its writes.
func LeftToPowerCuts() []fault.Name {
	return []fault.Name{fault.Snapshot, fault.Restore, fault.Restored, fault.MergeRuns, fault.Compacting, fault.Compacted}
}

// LeftToChaos returns the points that match a boundary of "writ chaos". TestKillsInMidRelay in test/chaos kills there.
func LeftToChaos() []fault.Name {
	return []fault.Name{fault.BeforePropose, fault.BeforeSend, fault.AfterSend, fault.ConsumerBeforeCommit}
}

// Cases are all other points.
func Cases() []Case {
	return []Case{
		{fault.BeforeAppend, Source, "before the producer's commit, and its own log has nothing"},
		{fault.AfterAppend, Source, "before the producer's commit, and the log has it"},
		{fault.AfterCommit, Source, "after the commit, before the answer"},
		{fault.ConsumerAfterCommit, Destination, "after the consumer's commit, before the confirmation"},
		{fault.MidBatch, Destination, "between the answers of one batch"},
		{fault.BeforeCall, Caller, "after a call is recorded as open, before it is made"},
		{fault.AfterCall, Caller, "after the effect outside, before the mark"},
		{fault.BeforeFlush, Source, "before a flush"},
		{fault.AfterFlush, Source, "behind a flush"},
		{fault.Move, Drained, "while leadership is handed over"},
		{fault.AddReplica, Mover, "before a learner is added"},
		{fault.PromoteReplica, Mover, "before a learner gets its vote"},
		{fault.RemoveReplica, Mover, "before a replica is taken out"},
		{fault.LeaseLoss, Drained, "between the loss of leadership and the end of the lease"},
		{fault.Expiry, Idle, "while keys are forgotten"},
		{fault.Halve, Splitter, "while the halves are copied"},
		{fault.BeforeSeal, Splitter, "after the decision to seal, before the seal"},
		{fault.AfterSeal, Splitter, "after the seal, before any child"},
		{fault.ChildSeeded, Splitter, "after a child's log is seeded, before its file is in place"},
		{fault.ChildRenamed, Splitter, "after its file is in place, before the directory is synced"},
		{fault.BetweenChildren, Splitter, "after the first child, before the second"},
		{fault.BeforeFinish, Splitter, "while the children serve and the meta state has their parent"},
		{fault.DropParent, Splitter, "before the parent is deleted"},
	}
}
