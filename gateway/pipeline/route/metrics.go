package route

import (
	"sync/atomic"
	"time"

	"connectrpc.com/connect"
	"github.com/prometheus/client_golang/prometheus"

	"github.com/flotillakv/flotilla/gateway/pipeline/apierr"
	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/shards/machine"
	"github.com/flotillakv/flotilla/shards/procedure"
)

// Metrics measures each operation in a stream or batch, which call metrics cannot. A nil Metrics is a
// no-op.
type Metrics struct {
	duration *prometheus.HistogramVec
	// kinds has an entry per operation, and a nil key for unknown calls.
	kinds map[*procedure.Op]*operationKind
}

// operationKind caches an operation's histogram for each code, because the lookup would cost more than the
// operation.
type operationKind struct {
	name      string
	histogram [codesMax]atomic.Pointer[prometheus.Observer]
}

// codesMax is one for each connect.Code, and 0 for success.
const codesMax = connect.CodeUnauthenticated + 1

// NewMetrics creates and registers the metrics.
func NewMetrics(reg prometheus.Registerer) *Metrics {
	m := &Metrics{
		duration: prometheus.NewHistogramVec(prometheus.HistogramOpts{
			Name:    "flotilla_gateway_operation_duration_seconds",
			Help:    "Time from the arrival of a pipelined or batched operation to its response.",
			Buckets: prometheus.ExponentialBuckets(0.000_25, 2, 18), // same as for requests
		}, []string{"operation", "code"}),
		kinds: map[*procedure.Op]*operationKind{nil: {name: "unknown"}},
	}
	for _, op := range machine.Requests() {
		m.kinds[op] = &operationKind{name: shards.OperationName(op.Request())}
	}
	reg.MustRegister(m.duration)
	return m
}

// observe counts an operation. op is nil if unknown to this version.
func (m *Metrics) observe(op *procedure.Op, took time.Duration, err error) {
	if m == nil {
		return
	}
	code := connect.Code(0)
	if err != nil {
		code = min(apierr.CodeOf(err), codesMax-1)
	}
	k := m.kinds[op]
	histogram := k.histogram[code].Load()
	if histogram == nil {
		name := "ok"
		if code != 0 {
			name = code.String()
		}
		found := m.duration.WithLabelValues(k.name, name)
		histogram = &found
		k.histogram[code].Store(histogram)
	}
	(*histogram).Observe(took.Seconds())
}
