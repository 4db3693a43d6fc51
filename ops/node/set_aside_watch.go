package node

import (
	"context"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/flotillakv/flotilla/internal/pacing"
	"github.com/flotillakv/flotilla/ops/data/setaside"
	"github.com/flotillakv/flotilla/shards"
)

const (
	// setAsidePoll is how often the node looks for set-aside replicas that lack the names of their namespaces.
	setAsidePoll = time.Second
	// setAsideLookupMax limits one lookup of names, and setAsideBackoffMax the delay after a failed one.
	setAsideLookupMax  = 5 * time.Minute
	setAsideBackoffMax = time.Minute
)

// setAsideWatcher tracks the replicas that were set aside.
type setAsideWatcher struct {
	*localNode
	routing *routing
}

// start reports the set-aside replicas in a metric, and stores the names of their namespaces.
// The node does that because it can reach the catalog wherever the system shard is. An export then
// requires neither a credential nor a running cluster.
func (w *setAsideWatcher) start(ctx context.Context) (func() error, error) {
	w.metrics.MustRegister(newSetAsideCollector(w.dir.Path()))
	return w.life.background(ctx, func(ctx context.Context) error {
		var retry time.Time
		backoff, failures := pacing.Backoff{First: setAsidePoll, Max: setAsideBackoffMax}, 0
		for range pacing.Every(ctx, setAsidePoll) {
			if !w.isRegistered() || time.Now().Before(retry) {
				continue
			}
			if err := w.saveNames(ctx); err == nil {
				failures = 0
			} else if ctx.Err() == nil {
				w.log.Warn("cannot store the namespace names of a set-aside replica, will retry", "err", err)
				retry = time.Now().Add(backoff.Delay(failures))
				failures++
			}
		}
		return nil
	}), nil
}

func (w *setAsideWatcher) saveNames(ctx context.Context) error {
	replicas, err := setaside.List(w.dir.Path())
	if err != nil {
		return err
	}
	for _, r := range replicas {
		// The numbers of another cluster's namespaces mean nothing in this catalog.
		if r.Err != nil || r.ClusterID != w.clusterID() || r.HasNames() {
			continue
		}
		limited, cancel := context.WithTimeout(ctx, setAsideLookupMax)
		names, err := w.routing.catalog.NamesOnShard(limited, shards.ShardID(r.Shard))
		cancel()
		if err != nil {
			return err
		}
		if err := r.SaveNames(names); err != nil {
			return err
		}
	}
	return nil
}

// setAsideCollector counts the files at each scrape, so the metric survives restarts and drops
// when the operator deletes a replica.
type setAsideCollector struct {
	dataDir string
	desc    *prometheus.Desc
}

func newSetAsideCollector(dataDir string) *setAsideCollector {
	return &setAsideCollector{dataDir: dataDir, desc: prometheus.NewDesc("flotilla_set_aside_replicas",
		"Replicas that this node has set aside because they hold committed writes that their shard lost.", nil, nil)}
}

// Describe implements prometheus.Collector.
func (c *setAsideCollector) Describe(descs chan<- *prometheus.Desc) { descs <- c.desc }

// Collect implements prometheus.Collector. It omits the metric if the directory cannot be read.
func (c *setAsideCollector) Collect(found chan<- prometheus.Metric) {
	if replicas, err := setaside.List(c.dataDir); err == nil {
		found <- prometheus.MustNewConstMetric(c.desc, prometheus.GaugeValue, float64(len(replicas)))
	}
}
