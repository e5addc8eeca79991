package telemetry

import (
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/collectors"

	"writ/actors"
	"writ/base/model"
)

// runtimeMetrics implements actors.Metrics. Label values come from fixed lists, never from a request.
type runtimeMetrics struct {
	plain    map[actors.Counter]prometheus.Counter
	labelled map[actors.Counter]*prometheus.CounterVec
	lateness prometheus.Histogram // how late timers fire
	pending  prometheus.Histogram // how long idempotency keys are in flight; shared with the type meter
}

// counterHelp returns each counter's help text, and the name of its label if it has one.
func counterHelp() map[actors.Counter]struct{ help, label string } {
	return map[actors.Counter]struct{ help, label string }{
		actors.Executed:      {"Commands executed by shards that this node leads.", ""},
		actors.Rejected:      {"Commands rejected by their handler, excluding replays of a stored rejection.", ""},
		actors.Replayed:      {"Retries answered from a stored outcome.", ""},
		actors.Attached:      {"Retries that waited for an execution already in progress with the same key.", ""},
		actors.Refused:       {"Calls refused without an outcome, by reason. They include deliveries of events.", "reason"},
		actors.ClientRefused: {"The part of writ_refused_total that clients have called.", "reason"},
		actors.DirectCalls:   {"Calls to sinks that sagas have begun themselves, without sending their event.", ""},
		actors.Applied:       {"Events applied by consumers on this node.", ""},
		actors.RowsSent:      {"Outbox events sent, including retries.", ""},
		actors.Attempts:      {"Deliveries refused by a consumer, by kind of refusal.", "kind"},
		actors.Parks:         {"Lanes parked, by kind of refusal.", "kind"},
		actors.Confirms:      {"Outbox events acknowledged by their destination.", ""},
		actors.Activations:   {"Entities activated.", ""},
		actors.Passivations:  {"Entities passivated.", ""},

		actors.HandlerFailures: {"Handlers that panicked, raised an exception or produced an invalid result, by the kind of their entity.", "kind"},
		actors.HandlersHung:    {"Handlers that did not return in time; the log names them.", ""},
		actors.LoadFailures:    {"Activations that could not read their entity; the log names it.", ""},

		actors.EntitiesExpired:  {"Idle entities that were deleted.", ""},
		actors.PurgeSteps:       {"Steps in the removal of deleted entities and their lanes, by step.", "step"},
		actors.PurgeFailures:    {"Passes of a purge that left work undone, for example because a shard had no leader.", ""},
		actors.IdleLanesRemoved: {"Idle lanes whose removal was committed, by end: source or destination. A lane that is used at that very moment stays, but is counted.", "end"},

		actors.RepliesDeferred:  {"Commands that deferred their reply.", ""},
		actors.SagasStarted:     {"Sagas that have begun.", ""},
		actors.SagasEnded:       {"Sagas that have ended, by their state: completed, undone or abandoned.", "state"},
		actors.RepliesCompleted: {"Deferred replies that have ended, by what ended them: a handler, their deadline, or the deletion of their entity.", "by"},

		actors.TimersFired:    {"Timers fired, by how late they were.", "late"},
		actors.TimersSkipped:  {"Missed times of repeated timers that were skipped, by how late they were found.", "late"},
		actors.TimersFailed:   {"Failures of timers' commands.", ""},
		actors.TimersRejected: {"Firings of timers whose command was rejected, and that were not parked for it.", ""},
		actors.TimersRefused:  {"Attempts to fire a due timer that were refused before or at its commit. They are repeated.", ""},
		actors.TimersParked:   {"Timers parked after too many failures.", ""},
	}
}

func newRuntimeMetrics(registry *prometheus.Registry, pending prometheus.Histogram) *runtimeMetrics {
	m := &runtimeMetrics{pending: pending, plain: map[actors.Counter]prometheus.Counter{}, labelled: map[actors.Counter]*prometheus.CounterVec{}}
	for name, about := range counterHelp() {
		opts := prometheus.CounterOpts{Namespace: "writ", Name: string(name) + "_total", Help: about.help}
		if about.label == "" {
			c := prometheus.NewCounter(opts)
			m.plain[name] = c
			registry.MustRegister(c)
			continue
		}
		v := prometheus.NewCounterVec(opts, []string{about.label})
		m.labelled[name] = v
		registry.MustRegister(v)
		for _, value := range initialLabels(name) {
			v.WithLabelValues(value)
		}
	}
	m.lateness = prometheus.NewHistogram(prometheus.HistogramOpts{
		Name: "writ_timer_lateness_seconds", Help: "How late timers were when they fired.",
		Buckets: []float64{0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1, 2.5, 5, 10, 30, 60, 300, 3600},
	})
	registry.MustRegister(m.lateness)
	registry.MustRegister(collectors.NewGoCollector(), collectors.NewProcessCollector(collectors.ProcessCollectorOpts{}))
	return m
}

// initialLabels returns the label values for which a counter is exported as 0 from the start. Otherwise
// Prometheus would not see the first increment as an increase.
func initialLabels(name actors.Counter) []string {
	if name == actors.Refused || name == actors.ClientRefused {
		return []string{string(model.NotExecuted), string(model.Overloaded), string(model.OutcomeUnknown), string(model.KeyReused), string(model.Expired)}
	}
	if name == actors.RepliesCompleted {
		return []string{actors.ReplyByHandler, actors.ReplyByDeadline, actors.ReplyByDeletion}
	}
	return nil
}

// Add implements actors.Metrics.
func (m *runtimeMetrics) Add(counter actors.Counter, label string, n int) {
	if counter == actors.TimerLateness {
		m.lateness.Observe((time.Duration(n) * time.Millisecond).Seconds())
		return
	}
	if counter == actors.ReplyAge {
		m.pending.Observe((time.Duration(n) * time.Millisecond).Seconds())
		return
	}
	if c := m.plain[counter]; c != nil {
		c.Add(float64(n))
		return
	}
	if v := m.labelled[counter]; v != nil {
		v.WithLabelValues(label).Add(float64(n))
	}
}
