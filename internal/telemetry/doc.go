// Package telemetry exports a node's Prometheus metrics and OpenTelemetry traces. Other packages
// report through small interfaces (actors.Metrics, trace.Tracer) or are read at each scrape.
//
// Label values come from fixed lists or from the registered kinds, never from a request, so the number
// of series is bounded.
package telemetry
