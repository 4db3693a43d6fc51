package push

import (
	"github.com/prometheus/client_golang/prometheus"

	"github.com/flotillakv/flotilla/gateway/outbound/webhook"
)

// The reasons for which deliveries are postponed.
const (
	byTenant   = "tenant_limit"
	byNode     = "node_limit"
	byNoSender = "no_sender"
)

type metrics struct {
	requests, delays *prometheus.CounterVec
	duration         prometheus.Histogram
	running, targets prometheus.Gauge
}

func newMetrics(reg prometheus.Registerer) *metrics {
	m := &metrics{
		requests: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "flotilla_push_requests_total", Help: "Finished requests to push targets.",
		}, []string{"outcome"}),
		delays: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "flotilla_push_postponed_total", Help: "Times that push delivery had to wait: tenant_limit, node_limit or no_sender.",
		}, []string{"reason"}),
		duration: prometheus.NewHistogram(prometheus.HistogramOpts{
			Name: "flotilla_push_request_duration_seconds", Help: "Duration of requests to push targets.", Buckets: prometheus.ExponentialBuckets(0.002, 4, 11),
		}),
		running: prometheus.NewGauge(prometheus.GaugeOpts{Name: "flotilla_push_running_requests", Help: "Running requests to push targets."}),
		targets: prometheus.NewGauge(prometheus.GaugeOpts{Name: "flotilla_push_active_targets", Help: "Push targets that this node is delivering to."}),
	}
	m.requests.WithLabelValues(string(webhook.Acked))
	for _, reason := range []string{byTenant, byNode, byNoSender} {
		m.delays.WithLabelValues(reason)
	}
	if reg != nil {
		reg.MustRegister(m.requests, m.delays, m.duration, m.running, m.targets)
	}
	return m
}

func (m *metrics) postponed(reason string) { m.delays.WithLabelValues(reason).Inc() }
