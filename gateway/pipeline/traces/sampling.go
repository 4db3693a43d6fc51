package traces

import (
	"context"
	"encoding/binary"
	"math/rand/v2"
	"strconv"
	"strings"

	"go.opentelemetry.io/otel/trace"
)

// Sampling is which calls are traced.
type Sampling struct {
	// ParentBased leaves it to callers who say a trace whether a call is.
	ParentBased bool
	// below is how many of the 1<<63 values that the end of a trace's id can have are sampled. The
	// SDK's sampler by ratio decides by that, so that all who see a trace decide the same.
	below uint64
}

// ParseSampling reads the variables OTEL_TRACES_SAMPLER and OTEL_TRACES_SAMPLER_ARG as OpenTelemetry's SDK
// does, which also tells of what is wrong with them.
func ParseSampling(sampler, arg string) Sampling {
	const all = 1 << 63
	name, parentBased := strings.CutPrefix(strings.ToLower(strings.TrimSpace(sampler)), "parentbased_")
	switch name {
	case "always_on":
		return Sampling{parentBased, all}
	case "always_off":
		return Sampling{parentBased, 0}
	case "traceidratio":
		ratio, err := strconv.ParseFloat(strings.TrimSpace(arg), 64)
		if err != nil || !(ratio >= 0 && ratio < 1) {
			return Sampling{parentBased, all}
		}
		return Sampling{parentBased, uint64(ratio * all)}
	default:
		return Sampling{true, all}
	}
}

// draw reports whether a call that belongs to no trace begins one.
func (s Sampling) draw() bool {
	return rand.Uint64()>>1 < s.below //nolint:gosec // it chooses what is measured, and guards nothing
}

// NewIDs implements the SDK's IDGenerator for traces that were drawn: their ids are among those that the
// sampler takes, so that it does not draw again.
func (s Sampling) NewIDs(ctx context.Context) (trace.TraceID, trace.SpanID) {
	var id trace.TraceID
	for !id.IsValid() {
		end := rand.Uint64() //nolint:gosec // ids are to differ, and are no secrets
		if s.below > 0 {
			end = rand.Uint64N(s.below)<<1 | end&1 //nolint:gosec // the same
		}
		binary.BigEndian.PutUint64(id[:8], rand.Uint64()) //nolint:gosec // the same
		binary.BigEndian.PutUint64(id[8:], end)
	}
	return id, s.NewSpanID(ctx, id)
}

// NewSpanID implements the SDK's IDGenerator.
func (Sampling) NewSpanID(context.Context, trace.TraceID) trace.SpanID {
	var id trace.SpanID
	for !id.IsValid() {
		binary.BigEndian.PutUint64(id[:], rand.Uint64()) //nolint:gosec // ids are to differ, and are no secrets
	}
	return id
}
