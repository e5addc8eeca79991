package record

import (
	"fmt"
	"regexp"
	"strings"

	"writ/base/model"
	nodev1 "writ/proto/writ/node/v1"
	recordv1 "writ/proto/writ/record/v1"
)

// Formats before 7 store a reason only as text. The wordings below are part of those formats, which a cluster
// writes until its format is raised, so they must never change.

const (
	// RejectedPrefix begins the reason of a timer whose command was rejected.
	RejectedPrefix = "rejected: "
	// StoppedPrefix begins the failure of a source that stays stopped until an operator chooses its position.
	StoppedPrefix = "stopped: "
)

// UndefinedRefusal returns a node's refusal of an event whose destination it does not know. The class is "kind" or "sink".
func UndefinedRefusal(class, name, node string) *nodev1.Refusal {
	return &nodev1.Refusal{
		Kind: nodev1.Refusal_UNKNOWN_KIND, Undefined: true,
		Reason: fmt.Sprintf("the %s %q is not defined on node %s", class, name, node),
	}
}

func parseParkCode(destination, reason string) recordv1.Park_Code {
	if strings.HasPrefix(reason, nodev1.Refusal_UNKNOWN_EFFECT.String()) {
		return recordv1.Park_UNKNOWN_EFFECT
	}
	for _, class := range []string{"kind", "sink"} {
		if r := UndefinedRefusal(class, destination, ""); strings.HasPrefix(reason, r.GetKind().String()+": "+r.GetReason()) {
			return recordv1.Park_UNDEFINED_DESTINATION
		}
	}
	return recordv1.Park_OTHER
}

func saysRejected(reason string) bool { return strings.HasPrefix(reason, RejectedPrefix) }

// SaysStopped reports whether the text of a source's failure says that it has stopped. The second wording is
// that of version 0.2.0.
func SaysStopped(failure string) bool {
	return strings.HasPrefix(failure, StoppedPrefix) || strings.Contains(failure, " is not the one that was read so far")
}

var unfinishedReply = regexp.MustCompile(`(^|: )(` + model.ReplyTimeout + `|` + model.ReplyAbandoned + `): `)

// ReplyUnfinished reports whether the reason of a source's rejected record says that a deferred reply ended
// without a result. Records have a field for that from format 5 on.
func ReplyUnfinished(reason string) bool { return unfinishedReply.MatchString(reason) }
