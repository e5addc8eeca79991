package telemetry

import (
	"strconv"

	"github.com/prometheus/client_golang/prometheus"

	"writ/actors"
	"writ/internal/node/background"
)

// timerCollector exports the timers that need attention, the pending deferred replies, and the open sagas.
type timerCollector struct {
	node                            Sources
	meter                           *meter
	desc, replies, oldestPending    *prometheus.Desc
	sagas, oldestSaga, overdueSagas *prometheus.Desc
	sagasAtStep, oldestCommit       *prometheus.Desc
}

func newTimerCollector(node Sources, meter *meter) *timerCollector {
	return &timerCollector{
		node: node, meter: meter,
		desc: prometheus.NewDesc("writ_timer_problems",
			"Timers of shards led here that are parked, over a minute late, set by a clock that was ahead, or whose last firing was rejected.", []string{"shard", "problem"}, nil),
		sagas:        prometheus.NewDesc("writ_sagas_open", "Open sagas in shards led here, by their state: running, waiting, undoing, stuck or held.", []string{"kind", "state"}, nil),
		oldestSaga:   prometheus.NewDesc("writ_sagas_oldest_age_seconds", "Time since the oldest open saga in each state began.", []string{"kind", "state"}, nil),
		overdueSagas: prometheus.NewDesc("writ_sagas_overdue", "Open sagas in shards led here that are past their deadline, and are neither stuck nor held.", []string{"kind"}, nil),
		sagasAtStep:  prometheus.NewDesc("writ_sagas_at_step", "Open sagas in shards led here, by their step. A saga that sleeps or waits is at the step that comes next.", []string{"kind", "saga", "step"}, nil),
		oldestCommit: prometheus.NewDesc("writ_commit_oldest_age_seconds", "Age of the oldest command that has been executed and is not yet committed; 0 if there is none.", nil, nil),
		replies:      prometheus.NewDesc("writ_replies_pending", "Deferred replies that are pending in shards led here.", nil, nil),
		oldestPending: prometheus.NewDesc("writ_idempotency_oldest_pending_age_seconds",
			"Age of the oldest command that has been executed, and is not yet committed or waits for its deferred reply; 0 if there is none.", nil, nil),
	}
}

// Describe implements prometheus.Collector.
func (c *timerCollector) Describe(out chan<- *prometheus.Desc) {
	out <- c.desc
	out <- c.replies
	out <- c.oldestPending
	out <- c.sagas
	out <- c.oldestSaga
	out <- c.overdueSagas
	out <- c.sagasAtStep
	out <- c.oldestCommit
}

// Collect implements prometheus.Collector.
func (c *timerCollector) Collect(out chan<- prometheus.Metric) {
	replies, oldest := 0, c.meter.oldestPending()
	out <- prometheus.MustNewConstMetric(c.oldestCommit, prometheus.GaugeValue, oldest.Seconds())
	steps := map[background.SagaStep]int{}
	sagas := map[background.SagaGroup]background.SagaCount{}
	overdue := map[string]int{} // by kind
	for shard, counts := range c.node.Survey().Timers {
		for group, n := range counts.Sagas {
			sagas[group] = background.SagaCount{Count: sagas[group].Count + n.Count, Oldest: max(sagas[group].Oldest, n.Oldest)}
			overdue[group.Kind] += n.Overdue
		}
		for step, n := range counts.Steps {
			steps[step] += n
		}
		replies, oldest = replies+counts.Replies, max(oldest, counts.OldestReply)
		for _, problem := range []string{actors.TimerParked, actors.TimerLate, actors.TimerRejected, actors.TimerAhead} {
			out <- prometheus.MustNewConstMetric(c.desc, prometheus.GaugeValue, float64(counts.ByProblem[problem]), strconv.FormatUint(uint64(shard), 10), problem)
		}
	}
	for group, n := range sagas {
		out <- prometheus.MustNewConstMetric(c.sagas, prometheus.GaugeValue, float64(n.Count), group.Kind, group.State)
		out <- prometheus.MustNewConstMetric(c.oldestSaga, prometheus.GaugeValue, n.Oldest.Seconds(), group.Kind, group.State)
	}
	for at, n := range steps {
		out <- prometheus.MustNewConstMetric(c.sagasAtStep, prometheus.GaugeValue, float64(n), at.Kind, at.Command, at.Step)
	}
	for kind, n := range overdue {
		out <- prometheus.MustNewConstMetric(c.overdueSagas, prometheus.GaugeValue, float64(n), kind)
	}
	out <- prometheus.MustNewConstMetric(c.replies, prometheus.GaugeValue, float64(replies))
	out <- prometheus.MustNewConstMetric(c.oldestPending, prometheus.GaugeValue, oldest.Seconds())
}
