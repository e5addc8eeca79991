package observe

import (
	"maps"
	"math"
	"regexp"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	nodev1 "writ/proto/writ/node/v1"
)

// This file measures what the application does: its messages, sagas, steps, calls to sinks and commits.
//
// Unlike those of the runtime's own metrics, the labels come from the application. So a [MetricTable] limits the number
// of series, and masks the ids in reasons. Prometheus reads the table, and the console reads its [History].

const (
	// MaxCounters limits a table's counters. Further ones are added up under the kind [Other].
	MaxCounters = 2000
	// MaxHistograms does the same for histograms.
	MaxHistograms = 400
	// MaxReasons limits the reasons of one message or step. Further ones are added up under the reason [Other].
	MaxReasons = 20
	// Other is the label of whatever exceeds a limit. No reason has this spelling.
	Other = "(other)"
)

// The types of messages.
const (
	Command = "command"
	Event   = "event"
	Timer   = "timer"
)

// The outcomes of messages, steps and calls to sinks.
const (
	Executed = "executed"
	Rejected = "rejected"
	// Failed means that the handler has panicked or produced an invalid result. Each attempt counts.
	Failed = "failed"
	// Interrupted means that a saga was cancelled, or passed its deadline, before a step had ended.
	Interrupted = "interrupted"
	// Undone counts the undos of a step's requests that have taken effect.
	Undone = "undone"
	// Postponed means that a sink's receiver has asked for the call again later.
	Postponed = "postponed"
)

// Key names a series. nodev1.Series says what the labels mean in each metric.
type Key struct {
	Metric                            nodev1.Series_Metric
	Kind, Name, Part, Outcome, Reason string
}

func (k Key) isHistogram() bool { return k.Metric >= nodev1.Series_COMMAND_TIMES }

// OtherOutcomes returns the keys under which the same message, step or saga can be counted without a reason.
func (k Key) OtherOutcomes() (keys []Key) {
	add := func(of Key, outcomes ...string) {
		for _, of.Outcome = range outcomes {
			keys = append(keys, of.withoutReason())
		}
	}
	if k.Metric == nodev1.Series_MESSAGES {
		add(k, Executed, Failed)
	}
	if k.Metric == nodev1.Series_STEPS {
		add(k, Executed, Failed, Undone)
	}
	if k.Metric == nodev1.Series_STEPS || k.Metric == nodev1.Series_SAGA_TIMES {
		add(Key{Metric: nodev1.Series_SAGA_TIMES, Kind: k.Kind, Name: k.Name}, "completed", Undone, "abandoned")
	}
	return keys
}

// Series is a counter or a histogram of durations. A nil series ignores what it is given.
type Series struct {
	Key
	// counts has one element for a counter, and one for each bucket of a histogram.
	counts []atomic.Uint64
	sum    atomic.Uint64 // microseconds
}

// NewSeries returns an empty series that belongs to no table.
func NewSeries(k Key) *Series {
	if k.isHistogram() {
		return &Series{Key: k, counts: make([]atomic.Uint64, buckets)}
	}
	return &Series{Key: k, counts: make([]atomic.Uint64, 1)}
}

// Add increases a counter.
func (s *Series) Add(n uint64) {
	if s != nil {
		s.counts[0].Add(n)
	}
}

// Observe adds a duration to a histogram.
func (s *Series) Observe(took time.Duration) {
	if s != nil {
		s.counts[bucketOf(took)].Add(1)
		s.sum.Add(uint64(max(took.Microseconds(), 0)))
	}
}

// Counts returns a counter's value as the only element, or the counts of a histogram's buckets.
func (s *Series) Counts() []uint64 {
	counts := make([]uint64, len(s.counts))
	for i := range counts {
		counts[i] = s.counts[i].Load()
	}
	return counts
}

// Sum returns the sum of a histogram's durations, in seconds.
func (s *Series) Sum() float64 { return float64(s.sum.Load()) / 1e6 }

// Each bucket is about a fifth wider than the one before. The last one begins after about five days.
const (
	// BucketsPerDoubling is the number of buckets between a duration and its double.
	BucketsPerDoubling = 4
	buckets            = 33 * BucketsPerDoubling
	shortest           = time.Second / (1 << 14)
)

func bucketOf(took time.Duration) int {
	return min(int(math.Log2(float64(max(took, shortest))/float64(shortest))*BucketsPerDoubling), buckets-1)
}

// UpperBound returns the duration in seconds at which a bucket ends.
func UpperBound(bucket int) float64 { return math.Exp2(float64(bucket+1)/BucketsPerDoubling - 14) }

// MetricTable holds the series of a node. It is safe for concurrent use. A nil table measures nothing.
type MetricTable struct {
	// series is replaced at each change, so that readers need no lock.
	series atomic.Pointer[map[Key]*Series]

	mu                   sync.Mutex
	counters, histograms int
	reasons              map[Key]int // by the key without its reason
}

// NewMetricTable returns an empty table.
func NewMetricTable() *MetricTable {
	t := &MetricTable{reasons: map[Key]int{}}
	t.series.Store(&map[Key]*Series{})
	return t
}

// All returns the series. The caller must not change the map.
func (t *MetricTable) All() map[Key]*Series { return *t.series.Load() }

// Series returns the series with a key, or the one that stands in for it beyond a limit.
func (t *MetricTable) Series(k Key) *Series {
	if t == nil {
		return nil
	}
	if s := t.All()[k]; s != nil {
		return s
	}
	k.Reason = maskIDs(k.Reason)
	t.mu.Lock()
	defer t.mu.Unlock()
	all := t.All()
	if all[k] == nil && k.Reason != "" && t.reasons[k.withoutReason()] >= MaxReasons {
		k.Reason = Other
	}
	if all[k] == nil && t.isFull(k) {
		k = k.overflow()
	}
	if all[k] == nil {
		s := NewSeries(k.detached())
		t.account(s.Key, 1)
		all = maps.Clone(all)
		all[s.Key] = s
		t.series.Store(&all)
	}
	return all[k]
}

func (t *MetricTable) isFull(k Key) bool {
	if k.isHistogram() {
		return t.histograms >= MaxHistograms
	}
	return t.counters >= MaxCounters
}

func (t *MetricTable) account(k Key, n int) {
	if k.isHistogram() {
		t.histograms += n
	} else {
		t.counters += n
	}
	if parent := k.withoutReason(); k.Reason != "" {
		t.reasons[parent] += n
		if t.reasons[parent] == 0 {
			delete(t.reasons, parent)
		}
	}
}

// ForgetKind removes the series of a kind that no longer exists.
func (t *MetricTable) ForgetKind(kind string) {
	for key, s := range t.All() {
		if key.Kind == kind && key.Metric != nodev1.Series_SINK_TIMES {
			t.remove(s)
		}
	}
}

func (t *MetricTable) remove(s *Series) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.All()[s.Key] != s {
		return
	}
	all := maps.Clone(t.All())
	delete(all, s.Key)
	t.account(s.Key, -1)
	t.series.Store(&all)
}

func (k Key) withoutReason() Key {
	k.Reason = ""
	return k
}

// overflow keeps only the labels whose values come from fixed lists.
func (k Key) overflow() Key {
	kept := Key{Metric: k.Metric, Kind: Other, Name: Other}
	if k.Metric == nodev1.Series_MESSAGES {
		kept.Part = k.Part
	}
	if k.Metric != nodev1.Series_TRANSITIONS && k.Metric != nodev1.Series_DESTINATIONS {
		kept.Outcome = k.Outcome
	}
	return kept
}

// detached copies the labels, which may be parts of a large buffer.
func (k Key) detached() Key {
	for _, label := range []*string{&k.Kind, &k.Name, &k.Part, &k.Outcome, &k.Reason} {
		*label = strings.Clone(*label)
	}
	return k
}

var (
	wordsWithDigits = regexp.MustCompile(`[A-Z]*[0-9][A-Z0-9]*(_[A-Z]*[0-9][A-Z0-9]*)*`)
	httpStatus      = regexp.MustCompile(`^HTTP_[1-5][0-9][0-9]$`)
	validReason     = regexp.MustCompile(`^[A-Z0-9_]{0,64}$`)
)

// maskIDs replaces the words of a reason that contain digits, because they are usually ids or amounts.
func maskIDs(reason string) string {
	switch {
	case !validReason.MatchString(reason): // a receiver's own text
		return Other
	case httpStatus.MatchString(reason):
		return reason
	}
	return wordsWithDigits.ReplaceAllLiteralString(reason, "#")
}
