// Package telemetry exports a node's Prometheus metrics and OpenTelemetry traces. Other packages report
// through small interfaces (actors.Metrics, observe.Tracer) or are read at each scrape.
//
// The number of series is bounded. Label values come from fixed lists or from the cluster's own names, such as
// those of kinds, and not from requests. The exception is the tenant label, so only the busiest tenants are
// exported.
package telemetry
