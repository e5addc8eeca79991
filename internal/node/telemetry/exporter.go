package telemetry

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"net/url"
	"os"
	"strings"

	"go.opentelemetry.io/otel/exporters/otlp/otlptrace/otlptracegrpc"
	"go.opentelemetry.io/otel/exporters/otlp/otlptrace/otlptracehttp"
	sdktrace "go.opentelemetry.io/otel/sdk/trace"
	"google.golang.org/grpc"

	"writ/base/socket"
)

// This file follows the standard variables that OpenTelemetry's SDK for Go leaves to the program.

// standardValue returns a variable whose value is a name, in which case does not matter.
func standardValue(name string) string { return strings.ToLower(strings.TrimSpace(os.Getenv(name))) }

func tracingEnabled(log *slog.Logger) bool {
	switch exporter := standardValue("OTEL_TRACES_EXPORTER"); {
	case standardValue("OTEL_SDK_DISABLED") == "true", exporter == "none":
		log.Info("tracing is turned off by OTEL_SDK_DISABLED or OTEL_TRACES_EXPORTER")
		return false
	case exporter != "" && exporter != "otlp":
		log.Warn("traces are exported only with OTLP: set OTEL_TRACES_EXPORTER to otlp or none", slog.String("value", exporter))
	}
	return true
}

func newExporter(ctx context.Context, cfg TracingConfig) (sdktrace.SpanExporter, error) {
	collector, err := url.Parse(cfg.Endpoint)
	if err != nil || collector.Host == "" || (collector.Scheme != "http" && collector.Scheme != "https") {
		return nil, errors.New("the endpoint must be http://HOST:PORT, or https://HOST:PORT for TLS")
	}
	protocol := cmp.Or(standardValue("OTEL_EXPORTER_OTLP_TRACES_PROTOCOL"), standardValue("OTEL_EXPORTER_OTLP_PROTOCOL"), "grpc")
	if protocol != "grpc" && protocol != "http/protobuf" {
		cfg.Logger.Warn("traces are exported only with the protocols grpc and http/protobuf: set OTEL_EXPORTER_OTLP_PROTOCOL to one of them", slog.String("value", protocol))
	}
	if strings.HasPrefix(protocol, "http/") {
		endpoint, err := httpEndpoint(cfg.Endpoint)
		if err != nil {
			return nil, err
		}
		options := []otlptracehttp.Option{otlptracehttp.WithEndpointURL(endpoint)}
		if collector.Scheme == "http" { // the exporter would refuse a certificate from the environment
			options = append(options, otlptracehttp.WithTLSClientConfig(nil))
		}
		return otlptracehttp.New(ctx, options...)
	}
	connection := []otlptracegrpc.Option{otlptracegrpc.WithEndpointURL(cfg.Endpoint)}
	if socket.Replacement() != nil { // otherwise gRPC's own dialer is kept, which supports proxies
		connection = append(connection, otlptracegrpc.WithDialOption(grpc.WithContextDialer(socket.Dial)))
	}
	return otlptracegrpc.New(ctx, connection...)
}

// httpEndpoint adds the path of traces to a collector's URL, unless that URL is meant for traces alone.
func httpEndpoint(endpoint string) (string, error) {
	const path = "/v1/traces"
	if endpoint == os.Getenv("OTEL_EXPORTER_OTLP_TRACES_ENDPOINT") || strings.HasSuffix(endpoint, path) {
		return endpoint, nil
	}
	return url.JoinPath(endpoint, path)
}
