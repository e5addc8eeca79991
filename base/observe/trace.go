package observe

import "log/slog"

// This file lets Writ's packages report the steps of a command without depending on OpenTelemetry;
// internal/node/telemetry implements its interfaces.
//
// Requests and stored events carry a W3C traceparent from step to step. Everything that a command causes is therefore
// part of one trace, on any node and after any delay.
//
// A nil [Tracer] means that tracing is off. Check for nil before building attributes, so that tracing costs nothing
// while it is off.

// SpanName names a span. The values are span names.
type SpanName string

// The steps of a command and of its events.
const (
	// SubmitSpan is the span of a client's command at the gateway, from request to response.
	SubmitSpan SpanName = "writ.submit"
	// CommitSpan is the span of a command at its entity. It ends when the record is committed or has failed.
	CommitSpan SpanName = "writ.commit"
	// SendSpan is the span of one attempt of a relay to deliver an event.
	SendSpan SpanName = "writ.send"
	// ApplySpan is the span of an event at its destination. It ends when the record is committed or has failed.
	ApplySpan SpanName = "writ.apply"
	// FireSpan is the span of a timer's firing. It ends when the record is committed or has failed.
	FireSpan SpanName = "writ.fire"
)

// Tracer makes spans. Its methods may be called from any goroutine and never
// block.
type Tracer interface {
	// Begin starts a span in the trace that traceparent names, or in a new trace if traceparent is empty or
	// invalid. It returns nil if the trace is not sampled.
	Begin(traceparent string, step SpanName, attrs ...slog.Attr) Span
	// Follow starts a span in the trace that traceparent names. It returns nil if there is no such trace, or
	// if it is not sampled.
	Follow(traceparent string, step SpanName, attrs ...slog.Attr) Span
}

// Span is a step that has begun.
type Span interface {
	// Traceparent returns the W3C traceparent that identifies this span. Pass it to the Tracer to start a
	// child span.
	Traceparent() string
	Set(attrs ...slog.Attr)
	// End ends the span. Call it once, with the step's error if it failed.
	End(err error)
}
