package explain

import (
	"fmt"
	"slices"
	"strings"

	"writ/base/textutil"
	"writ/internal/tools/adminclient"

	"writ/actors/sink/callstate"
	nodev1 "writ/proto/writ/node/v1"
	recordv1 "writ/proto/writ/record/v1"
	sinkv1 "writ/proto/writ/sink/v1"
)

// directCallsNote says what a sink's records lack.
const directCallsNote = "A saga's direct calls leave no record at the sink. They are only in the saga's timeline, until that expires or its entity is deleted."

// ledger describes the calls in a sink's ledger. It adds nothing if l is nil, as it is for an entity that
// does not belong to a sink.
func (x *explainer) ledger(l *sinkv1.Ledger) {
	if l == nil {
		return
	}
	sink := x.found.add("It belongs to a sink. Its events: %s.", adminclient.CountsText(l.GetCounts()))
	for _, call := range slices.Concat(l.GetEnded(), l.GetPending()) {
		sink.add("%s", callText(call))
	}
	sink.add("%s", directCallsNote)
}

// calls adds how a sink's receiver answered the events at positions [first, last] of the lane from the
// given emitter. It takes the answers from l, the sink's ledger. If the lane's destination is not a sink, l
// is nil and nothing is added.
func (x *explainer) calls(under *finding, hop *Hop, l *sinkv1.Ledger, source *recordv1.Ref, first, last uint64) {
	found := false
	for _, call := range slices.Concat(l.GetEnded(), l.GetPending()) {
		if n := call.GetLaneSequence(); adminclient.EmitterOf(call) == adminclient.NameOf(source) && first <= n && n <= last {
			found = true
			hop.call(call)
			if x.firstMention(call) {
				under.add("%s", callText(call))
			}
		}
	}
	if l != nil && !found {
		under.add("The destination is a sink. Its ledger keeps only recent calls, and has none for these events.")
	}
}

func callText(c *sinkv1.Call) string {
	text := fmt.Sprintf("The event at position %d from %s has the external id %s: %s", c.GetLaneSequence(), adminclient.EmitterOf(c), c.GetEventId(), c.GetState())
	if c.GetLastAt() != 0 {
		text += fmt.Sprintf(" after %s, the latest at %s", textutil.Count(c.GetAttempts(), "attempt"), ago(c.GetLastAt()))
	}
	return strings.Join(append([]string{text}, callDetails(c)...), "; ") + "."
}

func callDetails(c *sinkv1.Call) (parts []string) {
	if key := c.GetIdempotencyKey(); key != "" && key != c.GetEventId() {
		parts = append(parts, "its idempotency key is "+key)
	}
	answer, reason := fmt.Sprint(c.GetStatus()), c.GetReason()
	if c.GetStatus() != 0 && (strings.HasPrefix(reason+" ", answer+" ") || strings.HasPrefix(reason, answer+":")) {
		answer, reason = reason, ""
	}
	call := callstate.Load(c, callstate.Pending) // these details are the same in both lists
	for _, part := range []struct {
		applies bool
		text    string
	}{
		{c.GetStatus() != 0, "the receiver answered " + answer},
		{reason != "", reason},
		{c.GetReplayed(), "the receiver recognized the event as a duplicate"},
		{call.Stage() == callstate.Expired, "its deadline passed before it had any effect"},
		{call.GivenUp(), "an operator has given it up"},
		{call.Settled() && !call.GivenUp(), "an operator has settled it"},
		{call.MayHaveEffect() && !call.Settled(), "it may have taken effect"},
	} {
		if part.applies {
			parts = append(parts, part.text)
		}
	}
	return parts
}

// firstMention reports whether a call has not been described yet, and marks it as described.
func (x *explainer) firstMention(c *sinkv1.Call) bool {
	if slices.Contains(x.explained, c.GetEventId()) {
		return false
	}
	x.explained = append(x.explained, c.GetEventId())
	return true
}

// addWhy adds what an event is waiting for. All events of a lane to a sink wait for the same call, which is
// described only once.
func (x *explainer) addWhy(under *finding, l *nodev1.InspectedLane, event *recordv1.Row, there *destinationView) {
	text := x.why(l, event, there)
	if call := adminclient.PendingCall(there.seen.GetLedger(), event); call != nil && text == callText(call) && !x.firstMention(call) {
		text = fmt.Sprintf("It waits for the call of position %d.", call.GetLaneSequence())
	}
	under.add("%s", text)
}
