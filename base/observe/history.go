package observe

import (
	"cmp"
	"maps"
	"slices"
	"sync"
	"time"

	nodev1 "writ/proto/writ/node/v1"
)

const (
	keptFor = time.Hour
	// maxIncreases limits a history to 4 MiB. An application that reaches it gets less than an hour.
	maxIncreases = 1 << 18
	// maxIdle is how long a series stays in the table without a change.
	maxIdle = 24 * time.Hour
	// intervals is the number of points in a plot.
	intervals = 30
)

// History keeps the last hour of a table in memory, and removes the table's idle series. It is safe for concurrent use.
type History struct {
	table *MetricTable

	mu        sync.Mutex
	sampledAt time.Time
	seen      map[*Series]*reading
	samples   []sample // oldest first
	increases int
}

// reading is a series at the latest sample.
type reading struct {
	counts    []uint64
	changedAt time.Time
}

// sample holds what has changed in one interval.
type sample struct {
	began, ended time.Time
	increases    []increase
}

type increase struct {
	series *Series
	// The lowest eight bits hold the bucket, and the others the amount.
	packed uint64
}

// NewHistory returns the history of a table, which begins now.
func NewHistory(table *MetricTable, now time.Time) *History {
	return &History{table: table, sampledAt: now, seen: map[*Series]*reading{}}
}

// Sample ends the current interval.
func (h *History) Sample(now time.Time) {
	h.mu.Lock()
	defer h.mu.Unlock()
	latest := h.current(now)
	for _, inc := range latest.increases {
		seen := h.seen[inc.series]
		seen.counts[uint8(inc.packed)] += inc.packed >> 8
		seen.changedAt = now
	}
	h.sampledAt = now
	h.samples = append(h.samples, latest)
	h.increases += len(latest.increases)
	for now.Sub(h.samples[0].ended) >= keptFor || h.increases > maxIncreases {
		h.increases -= len(h.samples[0].increases)
		h.samples = slices.Delete(h.samples, 0, 1)
	}
	for s, seen := range h.seen {
		if now.Sub(seen.changedAt) > maxIdle {
			h.table.remove(s)
			delete(h.seen, s)
		}
	}
}

// current returns the interval in progress.
func (h *History) current(now time.Time) sample {
	var increases []increase
	for _, s := range h.table.All() {
		if h.seen[s] == nil {
			h.seen[s] = &reading{counts: make([]uint64, len(s.counts)), changedAt: now}
		}
		for bucket, before := range h.seen[s].counts {
			if n := s.counts[bucket].Load() - before; n > 0 {
				increases = append(increases, increase{s, n<<8 | uint64(bucket)})
			}
		}
	}
	return sample{began: h.sampledAt, ended: now, increases: slices.Clone(increases)}
}

// Report returns the increases during a period that ends now. If a kind is given, it returns only that kind's series,
// and divides its messages and commands into intervals.
func (h *History) Report(now time.Time, period time.Duration, kind string) *nodev1.NodeApplication {
	h.mu.Lock()
	defer h.mu.Unlock()
	type position struct{ interval, bucket uint32 }
	sums := map[*Series]map[position]uint64{}
	report := &nodev1.NodeApplication{Seconds: make([]float32, intervals+1)}
	add := func(s sample, interval uint32) {
		report.Seconds[interval] += float32(s.ended.Sub(s.began).Seconds())
		for _, inc := range s.increases {
			at := position{bucket: uint32(uint8(inc.packed))}
			switch key := inc.series.Key; {
			case kind != "" && key.Kind != kind:
				continue
			case kind != "" && (key.Metric == nodev1.Series_MESSAGES || key.Metric == nodev1.Series_COMMAND_TIMES):
				at.interval = interval
			}
			if sums[inc.series] == nil {
				sums[inc.series] = map[position]uint64{}
			}
			sums[inc.series][at] += inc.packed >> 8
		}
	}
	add(h.current(now), 0)
	for _, s := range h.samples {
		if age := h.sampledAt.Sub(s.ended) + s.ended.Sub(s.began)/2; age < period {
			add(s, 1+uint32(age*intervals/period))
		}
	}
	for s, sum := range sums {
		series := &nodev1.Series{Metric: s.Metric, Kind: s.Kind, Name: s.Name, Part: s.Part, Outcome: s.Outcome, Reason: s.Reason}
		byPosition := func(a, b position) int {
			return cmp.Or(cmp.Compare(a.interval, b.interval), cmp.Compare(a.bucket, b.bucket))
		}
		for _, at := range slices.SortedFunc(maps.Keys(sum), byPosition) {
			series.Intervals = append(series.Intervals, at.interval)
			series.Buckets = append(series.Buckets, at.bucket)
			series.Counts = append(series.Counts, float64(sum[at]))
		}
		report.Series = append(report.Series, series)
	}
	return report
}
