// Package former names the formats below [writ/base/format.Oldest]. Nodes no longer write them, but their
// data must open for ever. Only the code that reads such data may import this package, and its numbers never change.
package former

// Each constant is the first format that has a feature.
const (
	// Tables adds the tables of entities.
	Tables uint32 = 3
	// Catalog adds indexes, and numbers each change to an entity.
	Catalog uint32 = 3

	// Purge adds the removal of entities, and closes their lanes.
	Purge uint32 = 4
	// Replies adds deferred replies.
	Replies uint32 = 4
	// Splits adds the seal of a shard.
	Splits uint32 = 4
	// Causes adds the hashes from which the calls to sinks get their idempotency keys.
	Causes uint32 = 4
	// SafeDefaults gives new sinks and sources today's default settings.
	SafeDefaults uint32 = 4

	// KeyHorizons tracks for each kind up to which time its idempotency keys are forgotten.
	KeyHorizons uint32 = 5
	// LastUse records the last use of an entity that expires when idle.
	LastUse uint32 = 5
	// IdleLanes removes idle lanes and their applied marks, so that a lane can begin above position 1.
	IdleLanes uint32 = 5
	// DroppedTables removes the large tables of a deleted entity in steps.
	DroppedTables uint32 = 5

	// SinkLanes counts what is removed by destination, and no longer closes lanes.
	SinkLanes uint32 = 6
	// RetiredApart removes a lane without rewriting its emitter's large record.
	RetiredApart uint32 = 6
	// DroppedTimers removes the timers of a deleted entity in the state machine.
	DroppedTimers uint32 = 6

	// ReasonCodes stores a code beside the reason of a parked lane.
	ReasonCodes uint32 = 7

	// TimerPatches lets a commit hold only what it changes in a timer.
	TimerPatches uint32 = 8
	// DirectCalls lets a saga's entity make the first attempt at a call to a sink.
	DirectCalls uint32 = 8

	// QuietClaims lets a commit keep its entity's due time.
	QuietClaims uint32 = 9

	// FinishedApart stores the timelines and claims of sagas apart from the timers.
	FinishedApart uint32 = 10
	// QuietLanes removes a lane without reading its emitter's record.
	QuietLanes uint32 = 10
)
