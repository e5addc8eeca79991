// Package trace is how Writ's packages report a command's steps without knowing
// who listens: internal/telemetry connects them to OpenTelemetry. A trace goes from
// step to step as a W3C traceparent, in requests and in rows, so that everything
// that comes of a command is one trace, on whatever node and however late.
//
// A nil [Tracer] means that tracing is off. Compare with nil before making
// attributes, and it costs nothing.
package trace
