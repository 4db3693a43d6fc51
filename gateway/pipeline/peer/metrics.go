package peer

import "github.com/prometheus/client_golang/prometheus"

type metrics struct {
	streams   prometheus.Gauge
	watches   prometheus.Gauge
	commands  prometheus.Counter
	queries   prometheus.Counter
	malformed prometheus.Counter
}

func newMetrics(reg prometheus.Registerer) *metrics {
	operations := prometheus.NewCounterVec(prometheus.CounterOpts{
		Name: "flotilla_peer_operations_total", Help: "Commands and queries forwarded by other nodes.",
	}, []string{"kind"})
	m := &metrics{
		streams: prometheus.NewGauge(prometheus.GaugeOpts{
			Name: "flotilla_peer_open_streams", Help: "Open operation streams from other nodes.",
		}),
		watches: prometheus.NewGauge(prometheus.GaugeOpts{
			Name: "flotilla_peer_open_watch_streams", Help: "Open watch streams from other nodes.",
		}),
		commands: operations.WithLabelValues("command"), queries: operations.WithLabelValues("query"),
		malformed: prometheus.NewCounter(prometheus.CounterOpts{
			Name: "flotilla_peer_malformed_total", Help: "Malformed operations received from other nodes.",
		}),
	}
	reg.MustRegister(m.streams, m.watches, operations, m.malformed)
	return m
}
