package record

import (
	"fmt"
	"strings"

	recordv1 "writ/proto/writ/record/v1"
	sourcev1 "writ/proto/writ/source/v1"
)

// This file classifies the reasons that are stored in lanes, timers, sources and calls. From format 7 on, most have a
// code beside their text. Older records have only the text, which oldtext.go decodes. No other code may decide
// anything by the text of a stored reason.

// These reasons of a call have no codes. They decide its takeover, also on a node of another version, so they must never change.
const (
	NoReply     = "no reply is recorded"            // the reason during an attempt
	NotReturned = "the function has not returned: " // begins the reason of an attempt whose function still ran
	workerLabel = " (worker "
)

// WithWorker adds the name of a worker to the reason of a failure.
func WithWorker(reason, worker string) string {
	return fmt.Sprintf("%s%s%.100s)", reason, workerLabel, worker)
}

// WorkerOf returns the name that WithWorker has added to a reason, or "".
func WorkerOf(reason string) string {
	if _, after, ok := strings.CutLast(reason, workerLabel); ok {
		return strings.TrimSuffix(after, ")")
	}
	return ""
}

// TimerRejected reports whether a timer's reason is that its last command was rejected.
func TimerRejected(timer *recordv1.Timer) bool {
	if timer != nil && timer.Rejected != nil {
		return timer.GetRejected()
	}
	return saysRejected(timer.GetReason())
}

// SourceStopped reports whether a source has stopped until an operator chooses its position.
func SourceStopped(in *sourcev1.Intake) bool {
	if in != nil && in.Stopped != nil {
		return in.GetStopped()
	}
	return SaysStopped(in.GetFailure())
}

// ParkedAsUnknown reports whether a lane is parked at a call that may have taken effect.
func ParkedAsUnknown(lane *recordv1.Lane) bool {
	return parkCode("", lane) == recordv1.Park_UNKNOWN_EFFECT
}

// AwaitsDefinition reports whether a lane is parked because its destination was neither a kind nor a sink.
func AwaitsDefinition(destination string, lane *recordv1.Lane) bool {
	return parkCode(destination, lane) == recordv1.Park_UNDEFINED_DESTINATION
}

func parkCode(destination string, lane *recordv1.Lane) recordv1.Park_Code {
	if lane.GetStatus() == recordv1.Lane_PARKED && lane.GetParkCode() == recordv1.Park_CODE_UNSPECIFIED {
		return parseParkCode(destination, lane.GetReason())
	}
	return lane.GetParkCode()
}
