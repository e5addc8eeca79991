package telemetry

import (
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"writ/persistence"
	"writ/persistence/replica"
	recordv1 "writ/proto/writ/record/v1"
)

// meter measures the latency and the refusals of proposed records, and the duration of flushes.
type meter struct {
	commit  prometheus.Histogram
	pending prometheus.Histogram
	flush   prometheus.Histogram
	misses  prometheus.Counter
	refused *prometheus.CounterVec
	marks   prometheus.Counter

	mu          sync.Mutex
	leaderships map[uint32]*meteredLeadership // the most recent leadership of each shard
}

func newMeter(registry *prometheus.Registry) *meter {
	// The buckets range from 0.5 ms, one synced write on a fast disk, to 16 s.
	buckets := prometheus.ExponentialBuckets(0.0005, 2, 16)
	m := &meter{
		commit: prometheus.NewHistogram(prometheus.HistogramOpts{
			Name: "writ_commit_seconds", Help: "Time from proposing a record to its result (applied on this node, refused, or unknown). Excludes acknowledgements that wait to be batched.", Buckets: buckets,
		}),
		pending: prometheus.NewHistogram(prometheus.HistogramOpts{
			Name: "writ_idempotency_pending_age_seconds", Help: "Time for which an idempotency key was in flight, from the execution of its command to the commit of its outcome, which may be a deferred reply.",
			Buckets: append(buckets, 30, 60, 120, 300),
		}),
		misses: prometheus.NewCounter(prometheus.CounterOpts{
			Name: "writ_store_cache_misses_total", Help: "Reads of shard files for which a command, a read or the application of the log had to wait for the disk.",
		}),
		flush: prometheus.NewHistogram(prometheus.HistogramOpts{
			Name: "writ_flush_seconds", Help: "Duration of flushing a shard to its file, including the sync.", Buckets: buckets,
		}),
		refused: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "writ_records_refused_total", Help: "Records that the state machine refused, by failed check. A refused record has no effect.",
		}, []string{"check"}),
		marks: prometheus.NewCounter(prometheus.CounterOpts{
			Name: "writ_marks_refused_total", Help: "Lane updates, such as acknowledgements and attempt counts, that the state machine refused.",
		}),
		leaderships: map[uint32]*meteredLeadership{},
	}
	for _, check := range []string{"term", "version", "key", "lane", "applied"} {
		m.refused.WithLabelValues(check) // export the series as 0 from the start
	}
	registry.MustRegister(m.commit, m.pending, m.flush, m.misses, m.refused, m.marks)
	return m
}

// flushing times one flush.
func (m *meter) flushing() (ended func()) {
	began := time.Now()
	return func() { m.flush.Observe(time.Since(began).Seconds()) }
}

// oldestPending returns how long the oldest proposal with an idempotency key has waited for its result, or 0
// if none is waiting.
func (m *meter) oldestPending() time.Duration {
	m.mu.Lock()
	defer m.mu.Unlock()
	var oldest time.Duration
	for _, l := range m.leaderships {
		if since, ok := l.oldest(); ok {
			oldest = max(oldest, time.Since(since))
		}
	}
	return oldest
}

// leadership returns a wrapper around l that measures the latency and the refusals of the records that are
// proposed through it.
func (m *meter) leadership(l *replica.Leadership, shard uint32) *meteredLeadership {
	metered := &meteredLeadership{Leadership: l, meter: m}
	m.mu.Lock()
	defer m.mu.Unlock()
	m.leaderships[shard] = metered
	return metered
}

// meteredLeadership is a leadership whose proposals are measured.
type meteredLeadership struct {
	*replica.Leadership
	meter *meter

	mu sync.Mutex
	// pending holds the start time of each proposal that has an idempotency key and no result yet. It is a
	// queue, because results arrive in the order of the proposals.
	pending []time.Time
}

// Propose implements actors.Leadership.
func (l *meteredLeadership) Propose(rec *recordv1.Record, done func(error)) {
	l.Leadership.Propose(rec, l.measured(rec, done, false))
}

// ProposeWithin implements actors.Leadership. If the record acknowledges events, it does not count toward the
// commit latency. Such records are delayed on purpose, and would make the log look slow.
func (l *meteredLeadership) ProposeWithin(timeout time.Duration, rec *recordv1.Record, done func(error)) {
	l.Leadership.ProposeWithin(timeout, rec, l.measured(rec, done, true))
}

// measured wraps a proposal's completion callback, so that the callback also records the proposal's latency
// and result.
func (l *meteredLeadership) measured(rec *recordv1.Record, done func(error), deferred bool) func(error) {
	began, keyed := time.Now(), rec.GetCommit().GetKey() != nil
	_, mark := rec.GetBody().(*recordv1.Record_Lane)
	if keyed {
		l.enter(began)
	}
	return func(err error) {
		took := time.Since(began).Seconds()
		if !deferred || !mark {
			l.meter.commit.Observe(took)
		}
		if keyed {
			l.leave()
			l.meter.pending.Observe(took)
		}
		l.meter.countRefused(err, mark)
		done(err)
	}
}

func (l *meteredLeadership) enter(at time.Time) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.pending = append(l.pending, at)
}

func (l *meteredLeadership) leave() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.pending = l.pending[1:]
	if len(l.pending) == 0 {
		l.pending = nil
	}
}

func (l *meteredLeadership) oldest() (since time.Time, ok bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if len(l.pending) == 0 {
		return time.Time{}, false
	}
	return l.pending[0], true
}

// countRefused counts a proposal if err says that Apply has refused its record. The metric's label is the
// name of the failed check, from a fixed list in package persistence. The parameter "mark" is true for a
// record that updates a lane. Such a record is also counted in a metric of its own.
func (m *meter) countRefused(err error, mark bool) {
	check := persistence.Refused(err)
	if check == "" {
		return
	}
	m.refused.WithLabelValues(check).Inc()
	if mark {
		m.marks.Inc()
	}
}
