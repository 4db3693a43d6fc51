package intercept

import (
	"sync"
	"time"

	"connectrpc.com/connect"
	"github.com/prometheus/client_golang/prometheus"
)

// Metrics records the duration and outcome of calls.
type Metrics struct {
	duration *prometheus.HistogramVec
	streams  *prometheus.GaugeVec
	labels   [connect.CodeUnauthenticated + 1]string // by code
	// observers caches the children of duration by outcome, which is faster than a lookup by labels.
	observers *sync.Map
}

type outcome struct {
	procedure string
	code      connect.Code
}

// NewMetrics registers the metrics that all protocols except etcd share.
func NewMetrics(reg prometheus.Registerer) *Metrics {
	return NewNamedMetrics(reg, "flotilla_gateway_request_duration_seconds", "flotilla_gateway_open_streams", codeName)
}

// NewNamedMetrics registers the same metrics under other names. label formats a code, where 0 means success.
func NewNamedMetrics(reg prometheus.Registerer, duration, streams string, label func(connect.Code) string) *Metrics {
	m := &Metrics{
		duration: prometheus.NewHistogramVec(prometheus.HistogramOpts{
			Name: duration, Help: "Time from a request to its response, or to the end of its stream.",
			Buckets: prometheus.ExponentialBuckets(0.000_25, 2, 18), // 0.25 ms to 33 s
		}, []string{"procedure", "code"}),
		streams:   prometheus.NewGaugeVec(prometheus.GaugeOpts{Name: streams, Help: "Number of open streams."}, []string{"procedure"}),
		observers: new(sync.Map),
	}
	for code := range m.labels {
		m.labels[code] = label(connect.Code(code))
	}
	reg.MustRegister(m.duration, m.streams)
	return m
}

// Observe records a call that did not pass through the middleware. The procedure must come from a fixed set.
func (m *Metrics) Observe(procedure, code string, duration time.Duration) {
	m.duration.WithLabelValues(procedure, code).Observe(duration.Seconds())
}

func (m *Metrics) observe(procedure string, code connect.Code, duration time.Duration) {
	cached, _ := m.observers.Load(outcome{procedure, code})
	observer, ok := cached.(prometheus.Observer)
	if !ok {
		observer = m.duration.WithLabelValues(procedure, m.labels[min(code, connect.CodeUnauthenticated)])
		m.observers.Store(outcome{procedure, code}, observer)
	}
	observer.Observe(duration.Seconds())
}

func codeName(code connect.Code) string {
	if code == 0 {
		return "ok"
	}
	return code.String()
}
