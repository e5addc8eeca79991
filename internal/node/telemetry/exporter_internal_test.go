package telemetry

import (
	"encoding/pem"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"writ/base/observe"
)

func TestInvalidSettingsWarn(t *testing.T) {
	for _, cfg := range []TracingConfig{{Endpoint: "127.0.0.1:0"}, {Endpoint: "http://%"}, {Endpoint: "http://127.0.0.1:0", Ratio: 2}} {
		var log strings.Builder
		cfg.Logger = slog.New(slog.NewTextHandler(&log, nil))
		if tracing := OpenTracing(cfg); tracing != nil {
			tracing.Close(t.Context())
		}
		if !strings.Contains(log.String(), "WARN") {
			t.Errorf("no warning for %+v", cfg)
		}
	}
}

func TestStandardVariables(t *testing.T) {
	secure := httptest.NewTLSServer(nil)
	secure.Close()
	certificate := filepath.Join(t.TempDir(), "ca.crt")
	if err := os.WriteFile(certificate, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: secure.Certificate().Raw}), 0o600); err != nil {
		t.Fatal(err)
	}
	for _, tt := range []struct{ name, value, path string }{
		{"OTEL_SDK_DISABLED", "TRUE", ""},
		{"OTEL_TRACES_EXPORTER", "none", ""},
		{"OTEL_RESOURCE_ATTRIBUTES", "a=b,", "/otlp/v1/traces"},
		{"OTEL_EXPORTER_OTLP_CERTIFICATE", certificate, "/otlp/v1/traces"},
		{"OTEL_SDK_DISABLED", "false", "/otlp/v1/traces"},
		{"OTEL_TRACES_EXPORTER", "otlp", "/otlp/v1/traces"},
	} {
		t.Run(tt.name+"="+filepath.Base(tt.value), func(t *testing.T) {
			paths := make(chan string, 1)
			collector := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) { paths <- r.URL.Path }))
			defer collector.Close()
			t.Setenv("OTEL_EXPORTER_OTLP_PROTOCOL", "http/protobuf")
			t.Setenv(tt.name, tt.value)
			tracing := OpenTracing(TracingConfig{Endpoint: collector.URL + "/otlp", Ratio: 1, Logger: slog.New(slog.DiscardHandler)})
			if (tracing == nil) != (tt.path == "") {
				t.Fatalf("tracing is %v", tracing)
			}
			if tracing == nil {
				return
			}
			defer tracing.Close(t.Context())
			tracing.Begin("", observe.SubmitSpan).End(nil)
			if err := tracing.provider.ForceFlush(t.Context()); err != nil {
				t.Fatal(err)
			}
			if path := <-paths; path != tt.path {
				t.Errorf("the spans went to %s", path)
			}
		})
	}
}
