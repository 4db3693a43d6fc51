package meter

import (
	"github.com/prometheus/client_golang/prometheus"

	"github.com/flotillakv/flotilla/tenancy"
)

// These are the names of the limits that a meter enforces, as they appear in errors and metrics.
const (
	limitRequests    = "requests_per_second"
	limitBytes       = "bytes_per_second"
	limitConnections = "connections_max"
)

type metrics struct {
	rejected *prometheus.CounterVec
}

func newMetrics(reg prometheus.Registerer, tenants func() float64) *metrics {
	refused := prometheus.NewCounterVec(prometheus.CounterOpts{
		Name: "flotilla_gateway_refused_requests_total", Help: "Requests rejected because a tenant reached a limit.",
	}, []string{"limit"})
	reg.MustRegister(refused, prometheus.NewGaugeFunc(prometheus.GaugeOpts{
		Name: "flotilla_gateway_active_tenants", Help: "Tenants that this gateway served in about the last minute.",
	}, tenants))
	for _, limit := range []string{limitRequests, limitBytes, limitConnections} {
		refused.WithLabelValues(limit) // export the series before the first rejection
	}
	return &metrics{rejected: refused}
}

// count counts a rejection, and returns it.
func (m *metrics) count(rejection *tenancy.QuotaError) error {
	m.rejected.WithLabelValues(rejection.Limit).Inc()
	return rejection
}
