package adminclient

import (
	"fmt"
	"maps"
	"slices"

	nodev1 "writ/proto/writ/node/v1"
)

// SinkAudit compares the number of calls in a sink's ledgers with the number of events that the sink has
// applied.
type SinkAudit struct {
	Sink string `json:"sink"`
	// Taken counts the calls that have a final answer from the receiver, whether it accepted or declined
	// them.
	Taken    uint64 `json:"taken"`
	Declined uint64 `json:"declined"`
	// Marked counts the events that the sink has applied according to its applied marks, except those that
	// operators have dropped.
	Marked  uint64  `json:"marked"`
	Dropped uint64  `json:"dropped"`
	Ratio   float64 `json:"ratio"`
}

func (s SinkAudit) String() string {
	return fmt.Sprintf("sink %s: calls taken %d ÷ events marked %d = %.3f; declined %d, dropped by operators %d", s.Sink, s.Taken, s.Marked, s.Ratio, s.Declined, s.Dropped)
}

// compareSinks checks that each sink has made one call per applied event. The maps "marks" and "skips" hold
// each sink's numbers of applied and skipped events in the stored lanes. Calls, and the events of removed
// lanes, were counted before and after those. Events may be in flight and lanes may be removed meanwhile, so
// the check passes if any values between the two counts agree.
func (r *AuditReport) compareSinks(before, after *nodev1.CountCallsResponse, marks, skips map[string]uint64) {
	for _, name := range slices.Sorted(maps.Keys(after.GetBySink())) {
		first, last := before.GetBySink()[name], after.GetBySink()[name]
		low, high := first.GetTaken()+first.GetDeclined(), last.GetTaken()+last.GetDeclined()
		// Both the sink's ledger and the lanes count skipped events. Use the higher count, because the ledger
		// misses an event that was skipped while the sink was not defined, or that a recovery has lost.
		laneSkips := skips[name] + after.GetSkippedBySink()[name] + after.GetSkippedUnattributed()
		dropped := last.GetDiscarded() + max(last.GetSkipped(), laneSkips)
		droppedBefore := first.GetDiscarded() + first.GetSkipped()
		marked := min(max(marks[name]+before.GetClosedBySink()[name], low+droppedBefore), marks[name]+after.GetClosedBySink()[name])
		s := SinkAudit{Sink: name, Declined: last.GetDeclined(), Ratio: 1}
		s.Dropped = min(max(marked-min(marked, low), droppedBefore), dropped, marked)
		s.Marked = marked - s.Dropped
		s.Taken = min(max(s.Marked, low), high)
		if s.Taken != s.Marked {
			s.Ratio = float64(s.Taken) / float64(max(s.Marked, 1))
			r.Findings = append(r.Findings, fmt.Sprintf("sink %s: its ledgers record %d calls, but %d events were consumed", name, s.Taken, s.Marked))
		}
		r.Sinks = append(r.Sinks, s)
	}
}
