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

	"github.com/flotillakv/flotilla/gateway/access"
	"github.com/flotillakv/flotilla/gateway/traces"
	"github.com/flotillakv/flotilla/ops/version"
	"github.com/flotillakv/flotilla/shards"
)

// lastSpansMax is how long a node that stops tries to send its last spans.
const lastSpansMax = 2 * time.Second

// telemetry holds the logs and the tracer that the other components write to.
type telemetry struct {
	*localNode

	access  *access.Log // nil without an access log
	recent  recentLog
	slow    *shards.SlowLog
	tracing *traces.Tracer // nil if tracing is off
}

// startTracing sends spans where the standard variables of OpenTelemetry say, which the libraries read
// themselves. Without them there are no spans, and n.tracing stays nil.
func (t *telemetry) startTracing(ctx context.Context) (func() error, error) {
	otel.SetLogger(logr.FromSlogHandler(t.log.Handler())) // else the libraries write to stderr in their own form
	exporter, err := newExporter(ctx)
	if err != nil { // such variables are often set for a whole machine
		t.log.Warn("there are no traces", "err", err)
		exporter = nil
	}
	if exporter == nil {
		return nothing, nil
	}
	about, err := resource.New(ctx,
		resource.WithAttributes(
			attribute.String("service.name", "flotilla"), attribute.String("service.version", version.String()),
			attribute.String("service.instance.id", t.id()),
		),
		resource.WithTelemetrySDK(), resource.WithFromEnv(),
	)
	if err != nil {
		t.log.Warn("traces do not say all of this node that they should", "err", err, "advice", "see OTEL_RESOURCE_ATTRIBUTES")
	}
	otel.SetErrorHandler(otel.ErrorHandlerFunc(func(err error) {
		t.log.Warn("a setting of traces is not taken", "err", err, "advice", "see the OTEL_* variables")
	}))
	sampling := traces.ParseSampling(os.Getenv("OTEL_TRACES_SAMPLER"), os.Getenv("OTEL_TRACES_SAMPLER_ARG"))
	provider := sdktrace.NewTracerProvider(sdktrace.WithBatcher(exporter), sdktrace.WithResource(about), sdktrace.WithIDGenerator(sampling))
	t.tracing = traces.New(provider, sampling)
	now := rate.Sometimes{First: 1, Interval: time.Minute}
	otel.SetErrorHandler(otel.ErrorHandlerFunc(func(err error) {
		now.Do(func() {
			t.log.Warn("traces are lost", "err", err, "advice", "see the OTEL_EXPORTER_OTLP_* variables")
		})
	}))
	return func() error {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), lastSpansMax)
		defer cancel()
		if err := provider.Shutdown(ctx); err != nil {
			t.log.Warn("the last traces are lost", "err", err)
		}
		return nil
	}, nil
}

// newExporter is what sends spans; nil if nothing says where to.
func newExporter(ctx context.Context) (sdktrace.SpanExporter, error) {
	wanted := os.Getenv("OTEL_TRACES_EXPORTER")
	endpoint := cmp.Or(os.Getenv("OTEL_EXPORTER_OTLP_TRACES_ENDPOINT"), os.Getenv("OTEL_EXPORTER_OTLP_ENDPOINT"))
	if wanted == "" && endpoint == "" {
		wanted = "none"
	}
	switch {
	case strings.EqualFold(os.Getenv("OTEL_SDK_DISABLED"), "true") || wanted == "none":
		return nil, nil //nolint:nilnil // none is wanted
	case wanted != "" && wanted != "otlp":
		return nil, fmt.Errorf("OTEL_TRACES_EXPORTER is %q, and takes otlp or none", wanted)
	}
	if to, err := url.Parse(endpoint); endpoint != "" && (err != nil || to.Scheme != "http" && to.Scheme != "https") {
		return nil, fmt.Errorf("the endpoint is %q, and begins with http:// or https://", endpoint) // the library would take localhost
	}
	switch protocol := cmp.Or(os.Getenv("OTEL_EXPORTER_OTLP_TRACES_PROTOCOL"), os.Getenv("OTEL_EXPORTER_OTLP_PROTOCOL")); protocol {
	case "", "http/protobuf":
		return otlptracehttp.New(ctx)
	case "grpc":
		return otlptracegrpc.New(ctx)
	default:
		return nil, fmt.Errorf("OTEL_EXPORTER_OTLP_PROTOCOL is %q, and takes http/protobuf or grpc", protocol)
	}
}
