package activation

import (
	"errors"
	"log/slog"

	"writ/base/observe"
	recordv1 "writ/proto/writ/record/v1"
)

// commitSpan starts the span that covers the execution and commit of a command.
func (cmds *commands) commitSpan(s *submit) observe.Span {
	tracer := cmds.a.cfg.Tracer
	if tracer == nil || s.trace == "" {
		return nil
	}
	return tracer.Follow(s.trace, observe.CommitSpan, append(observe.EntityAttrs("writ.entity", cmds.a.ref),
		slog.Uint64("writ.shard", uint64(cmds.a.shard.Number)), slog.String("writ.command",
			s.id.commandType), slog.String("writ.key", s.id.key))...)
}

// fireSpan starts the span that covers the firing of a timer.
func (t *timers) fireSpan(name string, timer *recordv1.Timer) observe.Span {
	tracer := t.a.cfg.Tracer
	if tracer == nil || timer.GetTrace() == "" {
		return nil
	}
	return tracer.Follow(timer.GetTrace(), observe.FireSpan, append(observe.EntityAttrs("writ.entity", t.a.ref),
		slog.Uint64("writ.shard", uint64(t.a.shard.Number)), slog.String("writ.timer", name))...)
}

// applySpan starts the span that covers the handling of an event.
func (in *inbox) applySpan(event *recordv1.Row) observe.Span {
	tracer := in.a.cfg.Tracer
	if tracer == nil || event.GetTrace() == "" {
		return nil
	}
	return tracer.Follow(event.GetTrace(), observe.ApplySpan,
		append(append(observe.EntityAttrs("writ.entity", in.a.ref), observe.EventAttrs(event)...),
			slog.Uint64("writ.shard", uint64(in.a.shard.Number)))...)
}

// appliedBefore records a span for a duplicate event, which is acknowledged without effect.
func (in *inbox) appliedBefore(event *recordv1.Row) {
	if span := in.applySpan(event); span != nil {
		span.Set(slog.Bool("writ.applied_before", true))
		span.End(nil)
	}
}

// endSpan ends a span, which may be nil. If err is a handler's failure, the span records only the type of
// failure and not its message, which may be confidential.
func endSpan(span observe.Span, err error) {
	if span != nil {
		if failed, ok := errors.AsType[*handlerError](err); ok {
			err = errors.New("the handler " + failed.how)
		}
		span.End(err)
	}
}

// traceAfter returns the W3C traceparent that makes later work a child of the given span. If the span is nil,
// it returns the given parent unchanged.
func traceAfter(span observe.Span, parent string) string {
	if span == nil {
		return parent
	}
	return span.Traceparent()
}

// describeCommand adds the result of a command, whose decision is composed, to its span.
func (d *decision) describeCommand() {
	if d.span == nil {
		return
	}
	result := slog.String("writ.decision", d.outcome.GetDecision().String())
	if d.deferred() != nil {
		result = slog.Bool("writ.deferred", true)
	}
	d.span.Set(result, slog.Int("writ.rows", len(d.record.GetRows())))
}
