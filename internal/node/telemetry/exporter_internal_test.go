package telemetry

import (
	"log/slog"
	"net/http"
	"net/http/httptest"
	"testing"

	"writ/internal/base/util/trace"
)

func TestStandardVariables(t *testing.T) {
	for _, tt := range []struct{ name, value, path string }{
		{"OTEL_SDK_DISABLED", "TRUE", ""},
		{"OTEL_TRACES_EXPORTER", "none", ""},
		{"OTEL_SDK_DISABLED", "false", "/otlp/v1/traces"},
		{"OTEL_TRACES_EXPORTER", "otlp", "/otlp/v1/traces"},
	} {
		t.Run(tt.name+"="+tt.value, func(t *testing.T) {
			paths := make(chan string, 1)
			collector := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) { paths <- r.URL.Path }))
			defer collector.Close()
			t.Setenv("OTEL_EXPORTER_OTLP_PROTOCOL", "http/protobuf")
			t.Setenv(tt.name, tt.value)
			tracing, err := OpenTracing(TracingConfig{Endpoint: collector.URL + "/otlp", Ratio: 1, Logger: slog.New(slog.DiscardHandler)})
			if err != nil || (tracing == nil) != (tt.path == "") {
				t.Fatalf("%v, %v", tracing, err)
			}
			if tracing == nil {
				return
			}
			defer tracing.Close(t.Context())
			tracing.Begin("", trace.Submit).End(nil)
			if err := tracing.provider.ForceFlush(t.Context()); err != nil {
				t.Fatal(err)
			}
			if path := <-paths; path != tt.path {
				t.Errorf("the spans went to %s", path)
			}
		})
	}
}
