package activation

import (
	"errors"
	"log/slog"

	"writ/actors/internal/spanattr"
	"writ/internal/util/trace"
	recordv1 "writ/proto/writ/record/v1"
)

// commitSpan begins with the decision of a command.
func (cmds *commands) commitSpan(s *submit) trace.Span {
	tracer := cmds.a.cfg.Tracer
	if tracer == nil || s.trace == "" {
		return nil
	}
	return tracer.Follow(s.trace, trace.Commit, append(spanattr.Entity("writ.entity", cmds.a.ref),
		slog.Uint64("writ.shard", uint64(cmds.a.shard.Number)), slog.String("writ.command", s.id.commandType), slog.String("writ.key", s.id.key))...)
}

// fireSpan begins when a timer fires.
func (t *timers) fireSpan(name string, timer *recordv1.Timer) trace.Span {
	tracer := t.a.cfg.Tracer
	if tracer == nil || timer.GetTrace() == "" {
		return nil
	}
	return tracer.Follow(timer.GetTrace(), trace.Fire, append(spanattr.Entity("writ.entity", t.a.ref),
		slog.Uint64("writ.shard", uint64(t.a.shard.Number)), slog.String("writ.timer", name))...)
}

// applySpan begins with the handling of a row.
func (in *inbox) applySpan(event *recordv1.Row) trace.Span {
	tracer := in.a.cfg.Tracer
	if tracer == nil || event.GetTrace() == "" {
		return nil
	}
	return tracer.Follow(event.GetTrace(), trace.Apply, append(append(spanattr.Entity("writ.entity", in.a.ref), spanattr.Event(event)...),
		slog.Uint64("writ.shard", uint64(in.a.shard.Number)))...)
}

// appliedBefore tells that a row came again and was confirmed without effect.
func (in *inbox) appliedBefore(event *recordv1.Row) {
	if span := in.applySpan(event); span != nil {
		span.Set(slog.Bool("writ.applied_before", true))
		span.End(nil)
	}
}

// endSpan ends a span that may not be there. Of a handler that failed it says only
// how: the text is for the log.
func endSpan(span trace.Span, err error) {
	if span != nil {
		if failed, ok := errors.AsType[*handlerError](err); ok {
			err = errors.New("the handler " + failed.how)
		}
		span.End(err)
	}
}

// traceAfter is the traceparent of what comes of a step.
func traceAfter(span trace.Span, parent string) string {
	if span == nil {
		return parent
	}
	return span.Traceparent()
}

func decided(result *recordv1.Outcome) slog.Attr {
	return slog.String("writ.decision", result.GetDecision().String())
}
