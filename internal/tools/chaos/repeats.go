package chaos

import (
	"fmt"
	"slices"
	"sync"

	"writ/base/fault/boundary"
)

// maxReplies limits the calls of sink functions whose replies are remembered, to about 40 MB.
const maxReplies = 1 << 20

// repeats counts the work that the nodes have repeated. Its zero value is ready for use.
type repeats struct {
	mu       sync.Mutex
	counters map[boundary.Counter]uint64
	replies  map[uint64]uint64 // by call
	calls    uint64
	changed  []Target // the sink functions that have answered one key in two ways
}

func (r *repeats) add(m message) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.counters == nil {
		r.counters, r.replies = map[boundary.Counter]uint64{}, map[uint64]uint64{}
	}
	r.counters[m.Counter] += uint64(m.N)
	if m.Target.Boundary != boundary.Function {
		return
	}
	if first, repeated := r.replies[m.Call]; repeated {
		r.calls++
		if first != m.Reply && !slices.Contains(r.changed, m.Target) {
			r.changed = append(r.changed, m.Target)
		}
	} else if len(r.replies) < maxReplies {
		r.replies[m.Call] = m.Reply
	}
}

// fill copies the counts into a report, and describes each sink function that seems to ignore its key.
func (r *repeats) fill(report *Report) (suspicions []string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	report.RetriesReplayed, report.DuplicatesDiscarded, report.CallsRepeated = r.counters[boundary.Replayed], r.counters[boundary.Discarded], r.calls
	report.succeeded = r.counters[boundary.Succeeded]
	if a := report.Audit; a != nil && a.Totals != nil {
		sent := r.counters[boundary.Sent]
		report.EventsSentAgain = new(sent - min(sent, a.Totals.Emitted))
	}
	for _, t := range r.changed {
		suspicions = append(suspicions, fmt.Sprintf("%s gave two different replies for one key, so its effect has probably happened twice: "+
			"pass call.key to the external system as its idempotency key", t.function()))
	}
	return suspicions
}
