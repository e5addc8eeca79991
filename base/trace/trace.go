package trace

import "log/slog"

// Step names a span. The values are span names.
type Step string

// The steps of a command and of its events.
const (
	// Submit is the span of a client's command at the gateway, from request to response.
	Submit Step = "writ.submit"
	// Commit is the span of a command at its entity. It ends when the record is committed or has failed.
	Commit Step = "writ.commit"
	// Send is the span of one attempt of a relay to deliver an event.
	Send Step = "writ.send"
	// Apply is the span of an event at its destination. It ends when the record is committed or has failed.
	Apply Step = "writ.apply"
	// Fire is the span of a timer's firing. It ends when the record is committed or has failed.
	Fire Step = "writ.fire"
)

// Tracer makes spans. Its methods may be called from any goroutine and never
// block.
type Tracer interface {
	// Begin starts a span in the trace that traceparent names, or in a new trace if traceparent is empty or
	// invalid. It returns nil if the trace is not sampled.
	Begin(traceparent string, step Step, attrs ...slog.Attr) Span
	// Follow starts a span in the trace that traceparent names. It returns nil if there is no such trace, or
	// if it is not sampled.
	Follow(traceparent string, step Step, attrs ...slog.Attr) Span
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
