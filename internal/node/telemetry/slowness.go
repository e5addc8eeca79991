package telemetry

import (
	"github.com/prometheus/client_golang/prometheus"

	"writ/sharding/cluster"
	"writ/sharding/slowness"
)

// slownessMetrics returns the measurements by which a node compares itself with its peers, and their effects.
func slownessMetrics(n Sources) (all []prometheus.Collector) {
	gauge := func(name, help string, labels prometheus.Labels, read func(slowness.Status) float64) {
		opts := prometheus.GaugeOpts{Name: name, Help: help, ConstLabels: labels}
		all = append(all, prometheus.NewGaugeFunc(opts, func() float64 { return read(n.Slowness.Status()) }))
	}
	gauge("writ_node_sync_seconds", "Mean time of a synced write to the Raft log, in the last second that had one.", nil,
		func(s slowness.Status) float64 { return s.Sync.Seconds() })
	gauge("writ_node_cpu_delay_seconds", "Mean time for which the Raft loop has waited for a CPU in the last second.", nil,
		func(s slowness.Status) float64 { return s.CPUDelay.Seconds() })
	gauge("writ_node_network_delay_seconds", "Queueing delay of replication between this node and its fastest peer in the last second, without the distance.", nil,
		func(s slowness.Status) float64 { return s.Network.Seconds() })
	for _, cause := range slowness.Causes() {
		gauge("writ_node_slow", "1 while this node is slow compared with its peers, and until it may lead again, by cause: cpu, disk, network or apply.",
			prometheus.Labels{"cause": string(cause)}, func(s slowness.Status) float64 { return boolToFloat(s.Cause == cause) })
	}
	transfers := func(result string, read func(cluster.TransferCounts) uint64) prometheus.Collector {
		return prometheus.NewCounterFunc(prometheus.CounterOpts{
			Name: "writ_leadership_transfers_total", ConstLabels: prometheus.Labels{"result": result},
			Help: "Attempts of this node to transfer a shard's leadership, by result: ok or failed.",
		}, func() float64 {
			if p := n.Parts(); p != nil {
				return float64(read(p.Agent.Transfers()))
			}
			return 0
		})
	}
	return append(all,
		transfers("ok", func(c cluster.TransferCounts) uint64 { return c.Succeeded }),
		transfers("failed", func(c cluster.TransferCounts) uint64 { return c.Failed }))
}
