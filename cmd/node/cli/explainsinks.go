package cli

import (
	"fmt"
	"slices"
	"strings"

	recordv1 "writ/proto/writ/record/v1"
	sinkv1 "writ/proto/writ/sink/v1"
)

// ledger explains all that a sink's entity remembers. Other entities have no ledger.
func (x *explainer) ledger(l *sinkv1.Ledger) {
	if l == nil {
		return
	}
	x.say(0, "It belongs to a sink. Its events: %s.", countsText(l.GetCounts()))
	for _, call := range slices.Concat(l.GetEnded(), l.GetPending()) {
		x.say(1, "%s", x.call(call))
	}
}

// calls explains what the receiver made of some rows of a lane, if the lane ends at a sink.
func (x *explainer) calls(depth int, l *sinkv1.Ledger, source *recordv1.Ref, first, last uint64) {
	found := false
	for _, call := range slices.Concat(l.GetEnded(), l.GetPending()) {
		if n := call.GetLaneSequence(); emitterOf(call) == nameOf(source) && first <= n && n <= last {
			found = true
			x.say(depth, "%s", x.call(call))
		}
	}
	if l != nil && !found {
		x.say(depth, "That is a sink. Its ledger keeps only the latest calls, and has none of these.")
	}
}

// pendingCall is the call that a row waits for at a sink, or nil.
func pendingCall(l *sinkv1.Ledger, row *recordv1.Row) *sinkv1.Call {
	for _, call := range l.GetPending() {
		if emitterOf(call) == nameOf(row.GetSource()) {
			return call
		}
	}
	return nil
}

func (x *explainer) call(c *sinkv1.Call) string {
	text := fmt.Sprintf("Row %d of %s has the id %s outside: %s", c.GetLaneSequence(), emitterOf(c), c.GetEventId(), c.GetState())
	if c.GetLastAt() != 0 {
		text += fmt.Sprintf(" after %s, the latest at %s", count(c.GetAttempts(), "attempt"), x.ago(c.GetLastAt()))
	}
	parts := []string{text}
	for _, part := range []struct {
		applies bool
		text    string
	}{
		{c.GetStatus() != 0, fmt.Sprintf("the receiver answered %d", c.GetStatus())},
		{c.GetReason() != "", c.GetReason()},
		{c.GetReplayed(), "the receiver knew the event already"},
		{c.GetSettled(), "an operator has settled it"},
		{c.GetInDoubt() && !c.GetSettled(), "it may have taken effect"},
	} {
		if part.applies {
			parts = append(parts, part.text)
		}
	}
	return strings.Join(parts, "; ") + "."
}
