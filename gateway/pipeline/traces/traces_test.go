package traces_test

import (
	"fmt"
	"math"
	"testing"

	"github.com/stretchr/testify/require"
	sdktrace "go.opentelemetry.io/otel/sdk/trace"
	"go.opentelemetry.io/otel/sdk/trace/tracetest"

	"github.com/flotillakv/flotilla/gateway/pipeline/traces"
)

// ended simulates the given number of RPCs. It returns how many of them started a span, and how many were recorded.
func ended(t *testing.T, sampling traces.Sampling, calls int, parent func(i int) string) (begun, recorded int) {
	t.Helper()
	spans := tracetest.NewSpanRecorder()
	provider := sdktrace.NewTracerProvider(sdktrace.WithSpanProcessor(spans), sdktrace.WithIDGenerator(sampling))
	tracer := traces.New(provider, sampling)
	for i := range calls {
		ctx, span := tracer.Begin(t.Context(), parent(i), "call")
		if span == nil {
			continue
		}
		begun++
		_, part := tracer.Part(ctx, "part")
		require.Equal(t, span.IsRecording(), part != nil, "a child span is recorded if and only if its parent is")
		traces.End(part, nil)
		traces.End(span, nil)
	}
	return begun, len(spans.Ended()) / 2
}

// Each OTEL_TRACES_SAMPLER value behaves as in the OpenTelemetry SDK. Both Flotilla's tracer and the SDK make a sampling decision, but
// the sampling ratio must be applied only once to a call without a parent trace.
func TestSamplers(t *testing.T) {
	const calls = 5000
	about := func(t *testing.T, ratio float64, got int) {
		t.Helper()
		deviation := math.Sqrt(calls * ratio * (1 - ratio))
		require.InDelta(t, calls*ratio, got, 6*deviation) // a larger deviation has a chance of about one in a billion
	}
	traceOf := func(flags string) func(int) string {
		return func(i int) string {
			return fmt.Sprintf("00-%016x%016x-00000000000000ab-%s", i+1, uint64(i)*(math.MaxUint64/calls), flags)
		}
	}
	for _, c := range []struct {
		sampler, arg                string
		without, sampled, unsampled float64
	}{
		{"", "", 1, 1, 0},
		{"always_on", "", 1, 1, 1},
		{"always_off", "", 0, 0, 0},
		{"traceidratio", "0.25", 0.25, 0.25, 0.25},
		{"traceidratio", "", 1, 1, 1},
		{"parentbased_always_on", "", 1, 1, 0},
		{"parentbased_always_off", "", 0, 1, 0},
		{" ParentBased_TraceIDRatio ", " 0.01 ", 0.01, 1, 0},
		{"parentbased_traceidratio", "0", 0, 1, 0},
		{"parentbased_traceidratio", "all", 1, 1, 0},
		{"parentbased_traceidratio", "7", 1, 1, 0},
		{"jaeger_remote", "", 1, 1, 0},
	} {
		t.Run(c.sampler+c.arg, func(t *testing.T) {
			t.Setenv("OTEL_TRACES_SAMPLER", c.sampler)
			t.Setenv("OTEL_TRACES_SAMPLER_ARG", c.arg)
			sampling := traces.ParseSampling(c.sampler, c.arg)
			for parent, want := range map[string]float64{"": c.without, "nonsense": c.without, "00-00-00-00": c.without} {
				begun, recorded := ended(t, sampling, calls, func(int) string { return parent })
				about(t, want, recorded)
				require.Equal(t, recorded, begun, "every started span is recorded")
			}
			_, recorded := ended(t, sampling, calls, traceOf("01"))
			about(t, c.sampled, recorded)
			begun, recorded := ended(t, sampling, calls, traceOf("00"))
			about(t, c.unsampled, recorded)
			if sampling.ParentBased {
				require.Zero(t, begun)
			}
		})
	}
}

func TestNothingIsTracedWithoutTracer(t *testing.T) {
	var tracer *traces.Tracer
	const parent = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01"
	require.Zero(t, testing.AllocsPerRun(100, func() {
		ctx, span := tracer.Begin(t.Context(), parent, "call")
		if _, part := tracer.Part(ctx, "part"); span != nil || part != nil || traces.ParentOf(part) != "" {
			t.Error("there is a span")
		}
		traces.End(span, nil)
	}))
}

func BenchmarkUntraced(b *testing.B) {
	tracer := traces.New(sdktrace.NewTracerProvider(), traces.ParseSampling("parentbased_traceidratio", "0.01"))
	for name, parent := range map[string]string{"alone": "", "unsampled": "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-00"} {
		b.Run(name, func(b *testing.B) {
			b.ReportAllocs()
			traced := 0
			for b.Loop() {
				if tracer.Wants(b.Context(), parent) {
					traced++
				}
			}
		})
	}
}
