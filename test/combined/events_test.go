package combined

import (
	"testing"

	points "writ/base/fault"
	"writ/test/faults"
)

// countMark begins each line in which a child process says how often something has happened.
const countMark = "COUNT "

// These events are rare in one seed. A long run in which one never occurs has stopped testing something.
const (
	keyExpired         = "a key has expired"
	keyReused          = "a reused key is refused"
	snapshotInstalled  = "a snapshot is installed"
	replicaReturned    = "a replica has returned after I/O errors"
	replicaReplaced    = "a failing replica is replaced"
	batchedExecuted    = "a command of a batch is executed"
	keyCancelled       = "a key is cancelled"
	deadlinePassed     = "a reply has reached its deadline"
	entityExpired      = "an entity has expired"
	entityRepaired     = "an entity is repaired"
	laneParked         = "a lane is parked"
	laneReopened       = "a lane is used after two windows"
	sinkLaneChecked    = "a lane to a sink has been idle for its window"
	ledgerChecked      = "a ledger has been idle for its window"
	callLeftNoLane     = "a saga's call has left no lane"
	callSettled        = "a call is settled"
	requestExpired     = "a request has expired"
	sagaCompleted      = "a saga is complete"
	sagaUndone         = "a saga has undone a call"
	childUndone        = "a finished child is undone"
	sagaKeyRefused     = "the key of another saga is refused"
	sagaContinued      = "a held saga is continued"
	requestHeldBack    = "a forgotten request waits for a verdict"
	orphanReleased     = "a child is released without its parent"
	sagaRetried        = "a rejected undo is retried"
	timelineRemoved    = "a timeline is removed"
	oldTimelineRemoved = "a timeline of the previous format is removed"
	longCallChecked    = "a long call is not listed"
	largeMessagePassed = "a message of the largest size has arrived"
	replyTooLarge      = "a reply is too large"
	callGivenUp        = "a call is given up"
	functionStopped    = "a function is stopped"
	functionTakenOver  = "a function is taken over"
	concurrencyUsedUp  = "hung functions have used up a concurrency"
	directCallPassedOn = "a direct attempt is passed on"
	lateReplyTaken     = "a late reply ends a call that was passed on"
	ledgerMoved        = "a late reply has followed its ledger"
	journalTrimmed     = "retention has removed entries"
	jobChecked         = "a job's report is checked"
	appRolledBack      = "an app is rolled back"
	deployRefused      = "a deploy is refused"
	explainedWaiting   = "explain has found what waits"
	lateWorkListed     = "late work is listed as a problem"
	recoveryLostEvents = "a recovery has lost events"
)

func faultAt(point points.Name) string { return "a fault at " + string(point) }

func rareEvents() []string {
	events := []string{
		functionTakenOver, keyExpired, keyCancelled, deadlinePassed, entityExpired, entityRepaired, laneParked, laneReopened, sinkLaneChecked, ledgerChecked,
		callSettled, journalTrimmed, jobChecked, appRolledBack, deployRefused, explainedWaiting, lateWorkListed, recoveryLostEvents,
		requestHeldBack, orphanReleased, directCallPassedOn, lateReplyTaken, ledgerMoved, concurrencyUsedUp,
		keyReused, snapshotInstalled, requestExpired, sagaCompleted, sagaUndone, sagaContinued, sagaRetried, childUndone, sagaKeyRefused, callLeftNoLane,
		replicaReturned, replicaReplaced, longCallChecked, largeMessagePassed, replyTooLarge, functionStopped, callGivenUp,
		timelineRemoved, oldTimelineRemoved, batchedExecuted,
		"a timer is parked", "a read model is STUCK", "a read model is INCOMPLETE", "a command is unknown", "kills that lose writes",
	}
	for _, point := range faults.LeftToCombined() {
		events = append(events, faultAt(point))
	}
	return events
}

// seedsForRareEvents is the length of a run in which every rare event must occur.
const seedsForRareEvents = 200

// checkRareEvents logs how often each rare event has occurred. counts holds the count lines of each seed.
func checkRareEvents(t *testing.T, counts []string) {
	t.Helper()
	for _, event := range rareEvents() {
		seeds, times := 0, 0
		for _, lines := range counts {
			if found := linesWith(event+":", lines); len(found) > 0 {
				seeds++
				times += int(number(t, event, found[0]))
			}
		}
		t.Logf("%d times in %d of %d seeds: %s", times, seeds, len(counts), event)
		if seeds == 0 && len(counts) >= seedsForRareEvents {
			t.Errorf("this has not occurred in %d seeds: %s", len(counts), event)
		}
	}
}
