package telemetry

import (
	"github.com/prometheus/client_golang/prometheus"

	"writ/base/task"
)

// taskMetrics exports the progress of a node's background work, and the time for which it has been congested.
type taskMetrics struct {
	runner                                                        *task.Runner
	items, failures, failing, worked, lag, fallsBehind, congested *prometheus.Desc
}

// NewTasks returns a collector that exports the statuses of a runner's tasks as metrics.
func NewTasks(runner *task.Runner) prometheus.Collector {
	labels := []string{"task"}
	return taskMetrics{
		runner,
		prometheus.NewDesc("writ_background_items_total", "Entities, lanes or shards that background work has handled on this node, by task.", labels, nil),
		prometheus.NewDesc("writ_background_failures_total", "Steps of background work that have failed and were retried, by task.", labels, nil),
		prometheus.NewDesc("writ_background_failing_seconds", "Longest time for which every step of a background task has failed.", labels, nil),
		prometheus.NewDesc("writ_background_seconds_total", "Time that the steps of background work have taken, with their waits for the disk, by task.", labels, nil),
		prometheus.NewDesc("writ_cleanup_lag_seconds", "Time for which the oldest item of a kind of cleanup has been due, in the shards that this node leads.", labels, nil),
		prometheus.NewDesc("writ_cleanup_falling_behind", "1 if a kind of cleanup has lost ground for more than 20 minutes.", labels, nil),
		prometheus.NewDesc("writ_congested_seconds_total", "Time for which this node has been near its capacity and has used larger batches. "+
			"Meanwhile, events that nobody awaits may wait 50 ms before they are sent, and stale reads may be 100 ms older.", nil, nil),
	}
}

// Describe implements prometheus.Collector.
func (c taskMetrics) Describe(out chan<- *prometheus.Desc) {
	out <- c.items
	out <- c.failures
	out <- c.failing
	out <- c.worked
	out <- c.lag
	out <- c.fallsBehind
	out <- c.congested
}

// Collect implements prometheus.Collector.
func (c taskMetrics) Collect(out chan<- prometheus.Metric) {
	out <- prometheus.MustNewConstMetric(c.congested, prometheus.CounterValue, c.runner.CongestedFor().Seconds())
	for name, s := range c.runner.Statuses() {
		out <- prometheus.MustNewConstMetric(c.items, prometheus.CounterValue, float64(s.Items), name)
		out <- prometheus.MustNewConstMetric(c.failures, prometheus.CounterValue, float64(s.Failures), name)
		out <- prometheus.MustNewConstMetric(c.failing, prometheus.GaugeValue, s.Failing.Seconds(), name)
		out <- prometheus.MustNewConstMetric(c.worked, prometheus.CounterValue, s.Worked.Seconds(), name)
		if s.Cleans {
			out <- prometheus.MustNewConstMetric(c.lag, prometheus.GaugeValue, s.Lag.Seconds(), name)
			out <- prometheus.MustNewConstMetric(c.fallsBehind, prometheus.GaugeValue, boolToFloat(s.FallsBehind), name)
		}
	}
}
