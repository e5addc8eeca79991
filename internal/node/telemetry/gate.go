package telemetry

import (
	"github.com/prometheus/client_golang/prometheus"

	"writ/internal/api/gate"
)

// GateQueues exports the queues of a node's gates, by the sort of their callers.
type GateQueues func() map[string]gate.QueueStats

// Describe implements prometheus.Collector.
func (g GateQueues) Describe(ch chan<- *prometheus.Desc) { prometheus.DescribeByCollect(g, ch) }

// Collect implements prometheus.Collector.
func (g GateQueues) Collect(ch chan<- prometheus.Metric) {
	for callers, q := range g() {
		export := func(kind prometheus.ValueType, name, help string, value float64) {
			ch <- prometheus.MustNewConstMetric(prometheus.NewDesc(name, help, []string{"callers"}, nil), kind, value, callers)
		}
		export(prometheus.GaugeValue, "writ_gate_window", "Calls of clients, or of other nodes, that this node currently lets run at once.", float64(q.Window))
		export(prometheus.GaugeValue, "writ_gate_waiting", "Calls that wait at the gate because the node's CPUs are busy.", float64(q.Waiting))
		export(prometheus.GaugeValue, "writ_gate_delay_seconds", "How long the oldest call at the gate has waited.", q.Delay.Seconds())
		export(prometheus.CounterValue, "writ_gate_refused_total", "Calls that the gate has refused because the node could not have answered them in time.", float64(q.Refused))
	}
}
