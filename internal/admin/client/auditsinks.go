package client

import (
	"fmt"
	"maps"
	"slices"

	sinkv1 "writ/proto/writ/sink/v1"
)

// SinkAudit compares the number of calls in a sink's ledgers with the number of events that its lanes have
// applied.
type SinkAudit struct {
	Sink string `json:"sink"`
	// Taken counts the calls that have got a final answer from the receiver, including the calls that it
	// declined.
	Taken    uint64 `json:"taken"`
	Declined uint64 `json:"declined"`
	// Marked counts the events that the sink's lanes have applied, except those that operators have dropped.
	Marked  uint64  `json:"marked"`
	Dropped uint64  `json:"dropped"`
	Ratio   float64 `json:"ratio"`
}

func (s SinkAudit) String() string {
	return fmt.Sprintf("sink %s: calls taken %d ÷ events marked %d = %.3f; declined %d, dropped by operators %d", s.Sink, s.Taken, s.Marked, s.Ratio, s.Declined, s.Dropped)
}

// compareSinks checks that each sink has made one call per applied event. The call counts were read both
// before and after the applied marks. While events are in flight, any number of applied events between the
// two counts is correct.
func (r *AuditReport) compareSinks(before, after map[string]*sinkv1.Counts, marks, skips map[string]uint64) {
	for _, name := range slices.Sorted(maps.Keys(after)) {
		first, last := before[name], after[name]
		low, high := first.GetTaken()+first.GetDeclined(), last.GetTaken()+last.GetDeclined()
		// Use the higher of the ledger's and the lanes' counts of skipped events. The ledger misses a skip
		// that happened while the sink was undefined.
		dropped := last.GetDiscarded() + max(last.GetSkipped(), skips[name])
		s := SinkAudit{Sink: name, Declined: last.GetDeclined(), Ratio: 1}
		s.Dropped = min(max(marks[name]-min(marks[name], low), first.GetDiscarded()+first.GetSkipped()), dropped, marks[name])
		s.Marked = marks[name] - s.Dropped
		s.Taken = min(max(s.Marked, low), high)
		if s.Taken != s.Marked {
			s.Ratio = float64(s.Taken) / float64(max(s.Marked, 1))
			r.Findings = append(r.Findings, fmt.Sprintf("sink %s: its ledgers record %d calls, but %d events were consumed", name, s.Taken, s.Marked))
		}
		r.Sinks = append(r.Sinks, s)
	}
}
