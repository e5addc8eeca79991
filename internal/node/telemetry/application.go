package telemetry

import (
	"github.com/prometheus/client_golang/prometheus"

	"writ/base/observe"
	nodev1 "writ/proto/writ/node/v1"
)

// applicationCollector exports the metrics that describe the application.
type applicationCollector struct {
	table    *observe.MetricTable
	families map[nodev1.Series_Metric]family
}

// family is an exported metric, with the function that picks its labels from a key.
type family struct {
	desc   *prometheus.Desc
	labels func(observe.Key) []string
}

func newApplicationCollector(table *observe.MetricTable) *applicationCollector {
	c := &applicationCollector{table: table, families: map[nodev1.Series_Metric]family{}}
	// The names are those of a key's kind, name, part, outcome and reason. An empty name leaves its label out.
	export := func(metric nodev1.Series_Metric, name, help string, names ...string) {
		pick := func(values ...string) (picked []string) {
			for i, name := range names {
				if name != "" {
					picked = append(picked, values[i])
				}
			}
			return picked
		}
		c.families[metric] = family{
			desc:   prometheus.NewDesc(name, help, pick(names...), nil),
			labels: func(k observe.Key) []string { return pick(k.Kind, k.Name, k.Part, k.Outcome, k.Reason) },
		}
	}
	export(nodev1.Series_MESSAGES, "writ_messages_total",
		"Commands, events and timers that handlers have decided, by outcome: executed, rejected or failed. A deferred reply counts when it is complete.",
		"kind", "message", "type", "outcome", "reason")
	export(nodev1.Series_COMMAND_TIMES, "writ_command_seconds",
		"Time from a command's arrival at its entity until its outcome is committed, including the wait for a deferred reply or a saga.",
		"kind", "message")
	export(nodev1.Series_SAGA_TIMES, "writ_saga_seconds",
		"Duration of sagas that have ended, by their state: completed, undone or abandoned.",
		"kind", "saga", "", "state")
	export(nodev1.Series_STEPS, "writ_saga_steps_total",
		"Steps of sagas that have ended, by outcome: executed, rejected, interrupted or failed. The outcome undone counts their undone requests.",
		"kind", "saga", "step", "outcome", "reason")
	export(nodev1.Series_STEP_TIMES, "writ_saga_step_seconds",
		"Time from a saga's step until the next one, by what the step does: request, sleep, wait, finish or reject.",
		"kind", "saga", "step", "action")
	export(nodev1.Series_SINK_TIMES, "writ_sink_call_seconds", "Duration of attempts to send events to an external system.", "sink")
	export(nodev1.Series_COMMITS, "writ_commits_total", "Commits of entities. Events that arrive together may share one.", "kind")
	export(nodev1.Series_COMMIT_BYTES, "writ_commit_bytes_total", "Approximate bytes of states, events, timers and replies that commits have stored.", "kind")
	return c
}

// Describe implements prometheus.Collector.
func (c *applicationCollector) Describe(out chan<- *prometheus.Desc) {
	for _, f := range c.families {
		out <- f.desc
	}
}

// Collect implements prometheus.Collector. It exports zeros for outcomes that have not occurred yet, because
// Prometheus sees no increase in a series that begins at 1.
func (c *applicationCollector) Collect(out chan<- prometheus.Metric) {
	all := c.table.All()
	zeros := map[observe.Key]bool{}
	for key, s := range all {
		c.export(out, s)
		for _, other := range key.OtherOutcomes() {
			if all[other] == nil && !zeros[other] {
				zeros[other] = true
				c.export(out, observe.NewSeries(other))
			}
		}
	}
}

func (c *applicationCollector) export(out chan<- prometheus.Metric, s *observe.Series) {
	switch f, counts := c.families[s.Metric], s.Counts(); {
	case f.desc == nil: // only the console uses it
	case len(counts) == 1:
		out <- prometheus.MustNewConstMetric(f.desc, prometheus.CounterValue, float64(counts[0]), f.labels(s.Key)...)
	default:
		total, buckets := exportedBuckets(counts)
		out <- prometheus.MustNewConstHistogram(f.desc, total, s.Sum(), buckets, f.labels(s.Key)...)
	}
}

// exportedBuckets merges a histogram's buckets, because each is a series in Prometheus. Their bounds double from half
// a millisecond to 16 seconds, and then grow fourfold up to three days.
func exportedBuckets(counts []uint64) (total uint64, cumulative map[float64]uint64) {
	cumulative = map[float64]uint64{}
	next := 1.0 / 2048
	for bucket, n := range counts[:len(counts)-1] {
		total += n
		if observe.UpperBound(bucket) < next {
			continue
		}
		cumulative[next] = total
		if next < 16 {
			next *= 2
		} else {
			next *= 4
		}
	}
	return total + counts[len(counts)-1], cumulative
}
