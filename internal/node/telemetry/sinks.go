package telemetry

import (
	"github.com/prometheus/client_golang/prometheus"

	"writ/connectors"
)

// sinkMetrics counts sink calls, and exports the state of each sink at each scrape.
type sinkMetrics struct {
	node                        Sources
	calls, expired, postponed   *prometheus.CounterVec
	receiverFailures, givenUp   *prometheus.CounterVec
	replays, duplicates         prometheus.Counter
	open, ready, paused, parked *prometheus.Desc
	waiting                     *prometheus.Desc
}

func newSinkMetrics() *sinkMetrics {
	desc := func(name, help string, labels ...string) *prometheus.Desc {
		return prometheus.NewDesc(name, help, append([]string{"sink"}, labels...), nil)
	}
	return &sinkMetrics{
		calls: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "writ_sink_calls_total", Help: "Attempts to send an event to an external system, by outcome: taken, replayed, refused, trouble or unknown.",
		}, []string{"sink", "outcome"}),
		expired: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "writ_sink_expired_total", Help: "Requests to a sink that ended at their deadline without having had an effect.",
		}, []string{"sink"}),
		postponed: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "writ_sink_postponed_total", Help: "Attempts that a sink function answered with NotYet. They are not part of writ_sink_calls_total.",
		}, []string{"sink"}),
		receiverFailures: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "writ_sink_receiver_failures_total", Help: "Failed attempts of a sink with many receivers. They are not part of writ_sink_calls_total.",
		}, []string{"sink"}),
		givenUp: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "writ_sink_given_up_total", Help: "Calls that a sink with give_up_after has ended, by outcome: expired or unknown.",
		}, []string{"sink", "outcome"}),
		replays: prometheus.NewCounter(prometheus.CounterOpts{
			Name: "writ_external_call_idempotent_replay_total", Help: "Sink calls that the receiver recognized as duplicates.",
		}),
		duplicates: prometheus.NewCounter(prometheus.CounterOpts{
			Name: "writ_external_call_duplicate_total",
			Help: "Sink calls that were repeated after a recorded attempt of unknown outcome, and that the receiver accepted as new. Each may be a duplicate.",
		}),
		open:    desc("writ_sink_open_calls", "Sink calls in progress on this node."),
		waiting: desc("writ_sink_waiting_calls", "Calls to a sink that have not ended, from shards that this node leads. Running calls count, and those in parked or paused lanes do not."),
		ready:   desc("writ_sink_ready", "1 if this node has the sink's connector and secrets, and its latest calls and check have not failed."),
		paused:  desc("writ_sink_paused", "1 if an operator has paused the sink."),
		parked:  desc("writ_sink_parked_lanes", "Parked lanes to a sink from shards that this node leads, by cause: unknown or refused. At most 10,000 are counted per shard.", "cause"),
	}
}

func (m *sinkMetrics) count(sink string, outcome connectors.Outcome, repeated bool) {
	m.calls.WithLabelValues(sink, outcome.String()).Inc()
	if outcome == connectors.Replayed {
		m.replays.Inc()
	} else if outcome == connectors.Taken && repeated {
		m.duplicates.Inc()
	}
}

// CountExpiredCall counts a request to a sink that has ended at its deadline.
func (m *Metrics) CountExpiredCall(sink string) { m.sinks.expired.WithLabelValues(sink).Inc() }

// CountPostponedCall counts an attempt that was answered with NotYet.
func (m *Metrics) CountPostponedCall(sink string) { m.sinks.postponed.WithLabelValues(sink).Inc() }

// CountReceiverFailure counts a failed attempt of a sink with many receivers.
func (m *Metrics) CountReceiverFailure(sink string) {
	m.sinks.receiverFailures.WithLabelValues(sink).Inc()
}

// CountGivenUpCall counts a call that its sink has given up.
func (m *Metrics) CountGivenUpCall(sink string, inDoubt bool) {
	outcome := "expired"
	if inDoubt {
		outcome = "unknown"
	}
	m.sinks.givenUp.WithLabelValues(sink, outcome).Inc()
}

// Describe implements prometheus.Collector.
func (m *sinkMetrics) Describe(out chan<- *prometheus.Desc) {
	m.calls.Describe(out)
	m.expired.Describe(out)
	m.postponed.Describe(out)
	m.receiverFailures.Describe(out)
	m.givenUp.Describe(out)
	for _, d := range []*prometheus.Desc{m.open, m.waiting, m.ready, m.paused, m.parked} {
		out <- d
	}
}

// Collect implements prometheus.Collector.
func (m *sinkMetrics) Collect(out chan<- prometheus.Metric) {
	m.node.Sinks.Probe() // runs in the background, so a later scrape sees the results
	defer m.expired.Collect(out)
	for _, name := range m.node.Sinks.Missing() {
		m.expired.WithLabelValues(name)
		out <- prometheus.MustNewConstMetric(m.ready, prometheus.GaugeValue, 0, name)
		out <- prometheus.MustNewConstMetric(m.waiting, prometheus.GaugeValue, 0, name) // its lanes park
	}
	sinks := m.node.Sinks.Statuses()
	if len(sinks) == 0 {
		return
	}
	gauge := func(desc *prometheus.Desc, value float64, labels ...string) {
		out <- prometheus.MustNewConstMetric(desc, prometheus.GaugeValue, value, labels...)
	}
	for _, s := range sinks {
		name := s.GetName()
		unknown, refused := m.node.Survey().ParkedLanes(name)
		m.expired.WithLabelValues(name)
		m.postponed.WithLabelValues(name)
		m.receiverFailures.WithLabelValues(name)
		m.givenUp.WithLabelValues(name, "expired")
		m.givenUp.WithLabelValues(name, "unknown")
		gauge(m.open, float64(s.Calls), name)
		gauge(m.waiting, float64(m.node.Survey().Waiting[name]), name)
		gauge(m.ready, boolToFloat(len(s.GetProblems()) == 0 && s.Failure == ""), name)
		gauge(m.paused, boolToFloat(s.GetDefinition().GetPaused()), name)
		gauge(m.parked, float64(unknown), name, "unknown")
		gauge(m.parked, float64(refused), name, "refused")
		for outcome := connectors.Unknown; outcome <= connectors.Trouble; outcome++ {
			m.calls.WithLabelValues(name, outcome.String()) // export the series as 0, so that the first call shows as an increase
		}
	}
	m.calls.Collect(out)
	m.postponed.Collect(out)
	m.receiverFailures.Collect(out)
	m.givenUp.Collect(out)
}
