package telemetry

import (
	"github.com/prometheus/client_golang/prometheus"

	"writ/actors/apps"
	workers "writ/actors/apps/remote"
)

// workerCollector reports a node's workers.
type workerCollector struct {
	pool                *workers.Pool
	apps                *apps.Set
	connected, failures *prometheus.Desc
}

// CollectWorkers registers the metrics of a node's workers. Call it once.
func (m *Metrics) CollectWorkers(pool *workers.Pool, deployed *apps.Set) {
	m.Registry.MustRegister(workerCollector{
		pool: pool, apps: deployed,
		connected: prometheus.NewDesc("writ_workers",
			"Workers that are connected to this node, by app and by whether they have its current manifest. It is 0 for a deployed app without workers.", []string{"app", "current"}, nil),
		failures: prometheus.NewDesc("writ_worker_failures_total",
			"Attempts to run a message in a worker that failed, by app and reason: no_worker, overloaded, lost, poison, malformed or exception.", []string{"app", "reason"}, nil),
	})
	m.gauge("writ_worker_waiting_bytes", "Estimated memory of the messages that wait for workers.", nil, func() float64 { return float64(pool.Bytes()) })
}

// Describe implements prometheus.Collector.
func (c workerCollector) Describe(to chan<- *prometheus.Desc) {
	to <- c.connected
	to <- c.failures
}

// Collect implements prometheus.Collector.
func (c workerCollector) Collect(to chan<- prometheus.Metric) {
	counts := map[[2]string]float64{}
	for v := range c.apps.Served() { // an autoscaler must tell "no workers" from "no data"
		counts[[2]string{v.Name, "true"}] = 0
	}
	for _, w := range c.pool.Workers() {
		current := "false"
		if c.pool.IsCurrent(&w) {
			current = "true"
		}
		counts[[2]string{w.App, current}]++
	}
	for labels, n := range counts {
		to <- prometheus.MustNewConstMetric(c.connected, prometheus.GaugeValue, n, labels[:]...)
	}
	for failure, n := range c.pool.Failures() {
		to <- prometheus.MustNewConstMetric(c.failures, prometheus.CounterValue, float64(n), failure.App, failure.Reason)
	}
}
