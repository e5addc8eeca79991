package telemetry

import (
	"context"
	"log/slog"
	"math"
	"os"
	"strings"
	"sync/atomic"
	"time"

	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/codes"
	"go.opentelemetry.io/otel/propagation"
	"go.opentelemetry.io/otel/sdk/resource"
	sdktrace "go.opentelemetry.io/otel/sdk/trace"
	oteltrace "go.opentelemetry.io/otel/trace"

	"writ/base/model"
	"writ/base/observe"
)

// Tracing implements observe.Tracer with OpenTelemetry. It sends spans to a collector over OTLP in the
// background. If the collector is unavailable, spans are dropped, and commands are not delayed.
type Tracing struct {
	provider *sdktrace.TracerProvider
	tracer   oteltrace.Tracer
}

// traceparent is the name of the W3C trace header, and its key in OpenTelemetry's carriers.
const traceparent = "traceparent"

// tracesTimeout limits how long a stopping node waits for its last spans to be sent.
const tracesTimeout = time.Second

// TracingConfig says where spans go.
type TracingConfig struct {
	Node, Version string
	// Endpoint is the URL of an OTLP collector; "" turns tracing off.
	Endpoint string
	// Ratio is the fraction of commands that are traced, among those whose caller has sent no sampling
	// decision.
	Ratio  float64
	Logger *slog.Logger
}

// OpenTracing starts tracing. It returns nil if no endpoint is configured, or if the environment turns tracing off.
// Invalid settings only cause a warning, because a node must serve without traces too.
func OpenTracing(cfg TracingConfig) *Tracing {
	if cfg.Endpoint == "" || !tracingEnabled(cfg.Logger) {
		return nil
	}
	if math.IsNaN(cfg.Ratio) || cfg.Ratio < 0 || cfg.Ratio > 1 {
		cfg.Logger.Warn("only commands whose callers ask for it are traced: set --trace-ratio to a number from 0 to 1")
		cfg.Ratio = 0
	}
	ctx := context.Background()
	exporter, err := newExporter(ctx, cfg)
	if err != nil {
		cfg.Logger.Warn("tracing is off: correct --trace-endpoint or the OTEL_EXPORTER_OTLP variables", slog.Any("error", err))
		return nil
	}
	about, err := resource.New(ctx, resource.WithAttributes(attribute.String("service.name", "writ"), attribute.String("service.version", cfg.Version),
		attribute.String("service.instance.id", cfg.Node)), resource.WithTelemetrySDK(), resource.WithFromEnv())
	if err != nil {
		cfg.Logger.Warn("traces lack some attributes: correct OTEL_RESOURCE_ATTRIBUTES", slog.Any("error", err))
	}
	options := []sdktrace.TracerProviderOption{
		sdktrace.WithBatcher(&loggingExporter{SpanExporter: exporter, log: cfg.Logger}),
		sdktrace.WithResource(about),
	}
	if os.Getenv("OTEL_TRACES_SAMPLER") == "" { // if the variable is set, the SDK configures the sampler from it
		// Respect the sampling decision of a caller that sends its own trace.
		options = append(options, sdktrace.WithSampler(sdktrace.ParentBased(sdktrace.TraceIDRatioBased(cfg.Ratio))))
	}
	provider := sdktrace.NewTracerProvider(options...)
	return &Tracing{provider: provider, tracer: provider.Tracer("writ", oteltrace.WithInstrumentationVersion(cfg.Version))}
}

// Tracer returns t as a observe.Tracer. If tracing is off, it returns a nil interface instead of an interface
// that holds a nil pointer.
func (t *Tracing) Tracer() observe.Tracer {
	if t == nil {
		return nil
	}
	return t
}

// Close sends the remaining spans, and stops tracing.
func (t *Tracing) Close(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, tracesTimeout)
	defer cancel()
	// An unavailable collector must not fail the stop. The exporter has already logged the problem.
	_ = t.provider.Shutdown(ctx)
}

// Begin implements observe.Tracer.
func (t *Tracing) Begin(parent string, step observe.SpanName, attrs ...slog.Attr) observe.Span {
	return t.start(remote(parent), step, attrs)
}

// Follow implements observe.Tracer.
func (t *Tracing) Follow(parent string, step observe.SpanName, attrs ...slog.Attr) observe.Span {
	ctx := remote(parent)
	if !oteltrace.SpanContextFromContext(ctx).IsSampled() {
		return nil
	}
	return t.start(ctx, step, attrs)
}

// remote returns a context that continues the trace of a traceparent value, if that value is valid.
func remote(parent string) context.Context {
	return propagation.TraceContext{}.Extract(context.Background(), propagation.MapCarrier{traceparent: parent})
}

func (t *Tracing) start(ctx context.Context, step observe.SpanName, attrs []slog.Attr) observe.Span {
	_, s := t.tracer.Start(ctx, string(step), oteltrace.WithSpanKind(kindOf(step)), oteltrace.WithAttributes(otelAttrs(attrs)...))
	if !s.SpanContext().IsSampled() {
		return nil
	}
	return span{s}
}

// kindOf returns the OpenTelemetry span kind of a step.
func kindOf(step observe.SpanName) oteltrace.SpanKind {
	switch step {
	case observe.SubmitSpan:
		return oteltrace.SpanKindServer
	case observe.SendSpan:
		return oteltrace.SpanKindProducer
	case observe.ApplySpan:
		return oteltrace.SpanKindConsumer
	case observe.CommitSpan, observe.FireSpan:
	}
	return oteltrace.SpanKindInternal
}

// span is a sampled span of OpenTelemetry.
type span struct{ otel oteltrace.Span }

// Traceparent implements observe.Span.
func (s span) Traceparent() string {
	carrier := propagation.MapCarrier{}
	propagation.TraceContext{}.Inject(oteltrace.ContextWithSpan(context.Background(), s.otel), carrier)
	return carrier[traceparent]
}

// Set implements observe.Span.
func (s span) Set(attrs ...slog.Attr) { s.otel.SetAttributes(otelAttrs(attrs)...) }

// End implements observe.Span.
func (s span) End(err error) {
	if err != nil {
		s.otel.SetStatus(codes.Error, text(err.Error()))
		if reason := model.ReasonOf(err); reason != "" {
			s.otel.SetAttributes(attribute.String("writ.reason", string(reason)))
		}
	}
	s.otel.End()
}

func otelAttrs(attrs []slog.Attr) []attribute.KeyValue {
	out := make([]attribute.KeyValue, len(attrs))
	for i, a := range attrs {
		switch v := a.Value.Any().(type) {
		case int64:
			out[i] = attribute.Int64(a.Key, v)
		case uint64: // OTLP has no unsigned integers, and these values fit into an int64
			out[i] = attribute.Int64(a.Key, int64(v))
		case bool:
			out[i] = attribute.Bool(a.Key, v)
		default:
			out[i] = attribute.String(a.Key, text(a.Value.String()))
		}
	}
	return out
}

// loggingExporter logs when sending spans starts to fail, and when it works again. OpenTelemetry's own error
// handler is unsuitable, because it is global to the process.
type loggingExporter struct {
	sdktrace.SpanExporter
	log  *slog.Logger
	fail atomic.Bool
}

// ExportSpans implements sdktrace.SpanExporter.
func (e *loggingExporter) ExportSpans(ctx context.Context, spans []sdktrace.ReadOnlySpan) error {
	err := e.SpanExporter.ExportSpans(ctx, spans)
	if was := e.fail.Swap(err != nil); err != nil && !was {
		e.log.Warn("cannot send traces: spans are dropped until the collector answers", slog.Any("error", err))
	} else if err == nil && was {
		e.log.Info("sending traces works again")
	}
	return nil
}

// text makes a string valid UTF-8. An idempotency key may hold any bytes, and one invalid string would make
// the exporter drop its whole batch.
func text(s string) string { return strings.ToValidUTF8(s, "?") }
