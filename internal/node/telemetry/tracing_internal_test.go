package telemetry

import (
	"log/slog"
	"testing"
)

func TestSamplerOfTheEnvironmentCounts(t *testing.T) {
	t.Setenv("OTEL_TRACES_SAMPLER", "always_off")
	traces := OpenTracing(TracingConfig{Endpoint: "http://127.0.0.1:0", Ratio: 1, Logger: slog.New(slog.DiscardHandler)})
	defer traces.Close(t.Context())
	if _, span := traces.tracer.Start(t.Context(), "a step"); span.IsRecording() {
		t.Error("it is traced")
	}
}
