package node

import (
	"cmp"
	"context"
	"fmt"
	"net/url"
	"os"
	"strings"
	"time"

	"github.com/go-logr/logr"
	"go.opentelemetry.io/otel"
	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/exporters/otlp/otlptrace/otlptracegrpc"
	"go.opentelemetry.io/otel/exporters/otlp/otlptrace/otlptracehttp"
	"go.opentelemetry.io/otel/sdk/resource"
	sdktrace "go.opentelemetry.io/otel/sdk/trace"
	"golang.org/x/time/rate"

	"github.com/flotillakv/flotilla/gateway/pipeline/access"
	"github.com/flotillakv/flotilla/gateway/pipeline/traces"
	"github.com/flotillakv/flotilla/ops/version"
	"github.com/flotillakv/flotilla/shards"
)

// flushSpansTimeout limits the export of the remaining spans at shutdown.
const flushSpansTimeout = 2 * time.Second

// telemetry holds the logs and the tracer that the other components write to.
type telemetry struct {
	*localNode

	access  *access.Log // nil without an access log
	recent  recentLog
	slow    *shards.SlowLog
	tracing *traces.Tracer // nil if tracing is off
}

// startTracing enables tracing if the standard OpenTelemetry environment variables configure an exporter.
func (t *telemetry) startTracing(ctx context.Context) (func() error, error) {
	otel.SetLogger(logr.FromSlogHandler(t.log.Handler())) // otherwise, the libraries log to stderr in their own format
	exporter, err := newExporter(ctx)
	if err != nil { // not fatal, because these variables are often set for a whole machine
		t.log.Warn("tracing is disabled", "err", err)
		exporter = nil
	}
	if exporter == nil {
		return noStop, nil
	}
	about, err := resource.New(ctx,
		resource.WithAttributes(
			attribute.String("service.name", "flotilla"), attribute.String("service.version", version.String()),
			attribute.String("service.instance.id", t.id()),
		),
		resource.WithTelemetrySDK(), resource.WithFromEnv(),
	)
	if err != nil {
		t.log.Warn("some resource attributes are missing from traces", "err", err, "advice", "see OTEL_RESOURCE_ATTRIBUTES")
	}
	otel.SetErrorHandler(otel.ErrorHandlerFunc(func(err error) {
		t.log.Warn("ignoring an invalid tracing setting", "err", err, "advice", "see the OTEL_* variables")
	}))
	sampling := traces.ParseSampling(os.Getenv("OTEL_TRACES_SAMPLER"), os.Getenv("OTEL_TRACES_SAMPLER_ARG"))
	provider := sdktrace.NewTracerProvider(sdktrace.WithBatcher(exporter), sdktrace.WithResource(about), sdktrace.WithIDGenerator(sampling))
	t.tracing = traces.New(provider, sampling)
	now := rate.Sometimes{First: 1, Interval: time.Minute}
	otel.SetErrorHandler(otel.ErrorHandlerFunc(func(err error) {
		now.Do(func() {
			t.log.Warn("cannot export traces", "err", err, "advice", "see the OTEL_EXPORTER_OTLP_* variables")
		})
	}))
	return func() error {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), flushSpansTimeout)
		defer cancel()
		if err := provider.Shutdown(ctx); err != nil {
			t.log.Warn("cannot export the remaining traces at shutdown", "err", err)
		}
		return nil
	}, nil
}

// newExporter returns the configured span exporter, or nil if there is none.
func newExporter(ctx context.Context) (sdktrace.SpanExporter, error) {
	wanted := os.Getenv("OTEL_TRACES_EXPORTER")
	endpoint := cmp.Or(os.Getenv("OTEL_EXPORTER_OTLP_TRACES_ENDPOINT"), os.Getenv("OTEL_EXPORTER_OTLP_ENDPOINT"))
	if wanted == "" && endpoint == "" {
		wanted = "none"
	}
	switch {
	case strings.EqualFold(os.Getenv("OTEL_SDK_DISABLED"), "true") || wanted == "none":
		return nil, nil //nolint:nilnil // tracing is off
	case wanted != "" && wanted != "otlp":
		return nil, fmt.Errorf("OTEL_TRACES_EXPORTER is %q, but must be otlp or none", wanted)
	}
	if to, err := url.Parse(endpoint); endpoint != "" && (err != nil || to.Scheme != "http" && to.Scheme != "https") {
		return nil, fmt.Errorf("the endpoint is %q, but must begin with http:// or https://", endpoint) // the library would fall back to localhost
	}
	switch protocol := cmp.Or(os.Getenv("OTEL_EXPORTER_OTLP_TRACES_PROTOCOL"), os.Getenv("OTEL_EXPORTER_OTLP_PROTOCOL")); protocol {
	case "", "http/protobuf":
		return otlptracehttp.New(ctx)
	case "grpc":
		return otlptracegrpc.New(ctx)
	default:
		return nil, fmt.Errorf("OTEL_EXPORTER_OTLP_PROTOCOL is %q, but must be http/protobuf or grpc", protocol)
	}
}
