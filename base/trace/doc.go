// Package trace lets Writ's packages report the steps of a command without depending on OpenTelemetry;
// internal/node/telemetry implements its interfaces.
//
// Requests and stored events carry a W3C traceparent from step to step. Everything that a command causes is
// therefore part of one trace, on any node and after any delay.
//
// A nil [Tracer] means that tracing is off. Check for nil before building attributes, so that tracing costs
// nothing while it is off.
package trace
