package client

import (
	"fmt"
	"slices"
	"strings"

	nodev1 "writ/proto/writ/node/v1"
	recordv1 "writ/proto/writ/record/v1"
	sinkv1 "writ/proto/writ/sink/v1"
)

// ledger explains all that a sink's entity remembers. Other entities have no ledger.
func (x *explainer) ledger(l *sinkv1.Ledger) {
	if l == nil {
		return
	}
	x.say(0, "It belongs to a sink. Its events: %s.", CountsText(l.GetCounts()))
	for _, call := range slices.Concat(l.GetEnded(), l.GetPending()) {
		x.say(1, "%s", x.call(call))
	}
}

// calls explains what the receiver made of some rows of a lane, if the lane ends at a sink.
func (x *explainer) calls(depth int, stop *Hop, maybe bool, l *sinkv1.Ledger, source *recordv1.Ref, first, last uint64) {
	found := false
	for _, call := range slices.Concat(l.GetEnded(), l.GetPending()) {
		if n := call.GetLaneSequence(); EmitterOf(call) == NameOf(source) && first <= n && n <= last {
			found = true
			stop.call(call, maybe)
			if x.firstMention(call) {
				x.say(depth, "%s", x.call(call))
			}
		}
	}
	if l != nil && !found {
		x.say(depth, "The destination is a sink. Its ledger keeps only recent calls, and has none for these events.")
	}
}

// pendingCall is the call that a row waits for at a sink, or nil.
func pendingCall(l *sinkv1.Ledger, row *recordv1.Row) *sinkv1.Call {
	for _, call := range l.GetPending() {
		if EmitterOf(call) == NameOf(row.GetSource()) {
			return call
		}
	}
	return nil
}

func (x *explainer) call(c *sinkv1.Call) string {
	text := fmt.Sprintf("Row %d from %s has the external id %s: %s", c.GetLaneSequence(), EmitterOf(c), c.GetEventId(), c.GetState())
	if c.GetLastAt() != 0 {
		text += fmt.Sprintf(" after %s, the latest at %s", count(c.GetAttempts(), "attempt"), x.ago(c.GetLastAt()))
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
	for _, part := range []struct {
		applies bool
		text    string
	}{
		{c.GetStatus() != 0, "the receiver answered " + answer},
		{reason != "", reason},
		{c.GetReplayed(), "the receiver recognized the event as a duplicate"},
		{c.GetSettled(), "an operator has settled it"},
		{c.GetInDoubt() && !c.GetSettled(), "it may have taken effect"},
	} {
		if part.applies {
			parts = append(parts, part.text)
		}
	}
	return parts
}

// firstMention is true once for each call.
func (x *explainer) firstMention(c *sinkv1.Call) bool {
	if slices.Contains(x.told, c.GetEventId()) {
		return false
	}
	x.told = append(x.told, c.GetEventId())
	return true
}

// sayWhy writes what a row waits for. All rows of a lane to a sink wait for one call.
func (x *explainer) sayWhy(depth int, l *nodev1.InspectedLane, row *recordv1.Row, there *destinationView) {
	text := x.why(l, row, there)
	if call := pendingCall(there.seen.GetLedger(), row); call != nil && text == x.call(call) && !x.firstMention(call) {
		text = fmt.Sprintf("It waits for the call of row %d.", call.GetLaneSequence())
	}
	x.say(depth, "%s", text)
}
