package trace

import "log/slog"

// Step names a span. The values are span names.
type Step string

// The steps of a command and of its events.
const (
	// Submit spans a client's command at the gateway, from request to response.
	Submit Step = "writ.submit"
	// Commit spans a command at its entity, until its record is committed or has failed.
	Commit Step = "writ.commit"
	// Send spans one attempt of a relay to deliver an event.
	Send Step = "writ.send"
	// Apply spans an event at its destination, until its record is committed or has failed.
	Apply Step = "writ.apply"
	// Fire spans the firing of a timer, until its record is committed or has failed.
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
	// Traceparent returns the traceparent to pass to the steps that this one causes.
	Traceparent() string
	Set(attrs ...slog.Attr)
	// End ends the span. Call it once, with the step's error if it failed.
	End(err error)
}
