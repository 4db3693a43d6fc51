package node

import (
	"context"
	"log/slog"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/flotillakv/flotilla/ops/clock"
)

const (
	// certificatesLook is how often it is looked when certificates end.
	certificatesLook = time.Hour
	// CertificatesWarn is how long before a certificate ends a node begins to warn, and certificatesRemind how often it does.
	CertificatesWarn   = 30 * 24 * time.Hour
	certificatesRemind = 24 * time.Hour
)

// endings are when the certificates of a node's ports end. Those of a cluster are mostly made on one day, and end together: no node would accept
// another one from then on.
type endings struct {
	byPort map[string]func() time.Time
	log    *slog.Logger
	warned map[string]time.Time
}

// watchCertificates tells, and warns, when the node's certificates end.
func (n *Node) watchCertificates(ctx context.Context) error {
	e := &endings{byPort: make(map[string]func() time.Time), log: n.cfg.Log, warned: make(map[string]time.Time)}
	for _, port := range []string{"api", "etcd", "ops", "cluster"} {
		if identity := n.tls.shown[port]; identity != nil {
			e.byPort[port] = identity.Ends
		}
	}
	if len(e.byPort) == 0 {
		return nil
	}
	e.register(n.metrics)
	for range clock.Every(ctx, certificatesLook) {
		e.look(time.Now())
	}
	return nil
}

// register has each scrape look at the certificates, so that an alert ends as soon as one is renewed.
func (e *endings) register(metrics prometheus.Registerer) {
	for port, ends := range e.byPort {
		metrics.MustRegister(prometheus.NewGaugeFunc(prometheus.GaugeOpts{
			Name:        "flotilla_node_certificate_end_timestamp_seconds",
			Help:        "When the certificate of a port ends, or the authority that vouches for it, in seconds since 1970.",
			ConstLabels: prometheus.Labels{"port": port},
		}, func() float64 { return float64(ends().Unix()) }))
	}
}

func (e *endings) look(now time.Time) {
	for port, ends := range e.byPort {
		end := ends()
		if end.Sub(now) > CertificatesWarn || now.Sub(e.warned[port]) < certificatesRemind {
			continue
		}
		e.warned[port] = now
		e.log.Warn("a certificate ends soon, or the authority that vouches for it: renew it with 'flotilla cert node --renew', without a restart",
			"port", port, "not_after", end, "days_left", int(end.Sub(now).Hours()/24))
	}
}
