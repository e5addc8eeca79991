// Package appmetrics measures what the application does: its messages, sagas, steps, calls to sinks and commits.
//
// Unlike those of the runtime's own metrics, the labels come from the application. So a [Table] limits the number of
// series, and masks the ids in reasons. Prometheus reads the table, and the console reads its [History].
package appmetrics
