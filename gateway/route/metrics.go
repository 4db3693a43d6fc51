package route

import (
	"sync/atomic"
	"time"

	"connectrpc.com/connect"
	"github.com/prometheus/client_golang/prometheus"

	"github.com/flotillakv/flotilla/gateway/apierr"
	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/shards/machine"
	"github.com/flotillakv/flotilla/shards/procedure"
)

// Metrics are the figures of operations that come with others, on a stream or in a batch: the
// call that brings them says nothing of how long each took. A nil one counts nothing.
type Metrics struct {
	duration *prometheus.HistogramVec
	// kinds are those of all operations, and of nil for calls that are none.
	kinds map[*procedure.Op]*operationKind
}

// operationKind is one kind of operation, with the histogram of each code, found once: there
// are so many operations that looking for it would cost more than they do.
type operationKind struct {
	name      string
	histogram [codesMax]atomic.Pointer[prometheus.Observer]
}

// codesMax is one for each connect.Code, and 0 for success.
const codesMax = connect.CodeUnauthenticated + 1

// NewMetrics makes and registers them.
func NewMetrics(reg prometheus.Registerer) *Metrics {
	m := &Metrics{
		duration: prometheus.NewHistogramVec(prometheus.HistogramOpts{
			Name:    "flotilla_gateway_operation_duration_seconds",
			Help:    "Time from the arrival of a pipelined or batched operation to its response.",
			Buckets: prometheus.ExponentialBuckets(0.000_25, 2, 18), // as those of requests
		}, []string{"operation", "code"}),
		kinds: map[*procedure.Op]*operationKind{nil: {name: "unknown"}},
	}
	for _, op := range machine.Requests() {
		m.kinds[op] = &operationKind{name: shards.OperationName(op.Request())}
	}
	reg.MustRegister(m.duration)
	return m
}

// observe counts an operation, nil if it is none that this version knows.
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
