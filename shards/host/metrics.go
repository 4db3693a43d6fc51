package host

import (
	"strconv"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/shards/raft/replica"
	"github.com/flotillakv/flotilla/shards/turns"
)

// metrics has the host's metrics. They are labeled by shard, because a node has only tens of shards, and never by tenant or
// namespace, of which there can be very many. Histograms have the shard label too, because their purpose is to find a slow shard.
// They have few buckets to limit the number of series.
type metrics struct {
	entries, commands, refused, deferred, failed, readRounds, snapshots, expiredLeases, queries, purged *prometheus.CounterVec
	queued, logged, applied, readWait                                                                   *prometheus.HistogramVec
	leader                                                                                              *prometheus.GaugeVec
	leaseDelay                                                                                          prometheus.Histogram
	tornTails, logRepairs, rowMismatches                                                                prometheus.Counter
	reg                                                                                                 prometheus.Registerer
}

type shardMetrics struct {
	entries, commands, refused, deferred, failed, readRounds, snapshots, expiredLeases, queries, purged prometheus.Counter
	queued, logged, applied, readWait                                                                   prometheus.Observer
	leader                                                                                              prometheus.Gauge
	leaseDelay                                                                                          prometheus.Observer // all shards share this metric
}

func newMetrics(reg prometheus.Registerer) *metrics {
	counter := func(name, help string) *prometheus.CounterVec {
		c := prometheus.NewCounterVec(prometheus.CounterOpts{Name: name, Help: help}, []string{"shard"})
		reg.MustRegister(c)
		return c
	}
	gauge := func(name, help string) *prometheus.GaugeVec {
		g := prometheus.NewGaugeVec(prometheus.GaugeOpts{Name: name, Help: help}, []string{"shard"})
		reg.MustRegister(g)
		return g
	}
	histogram := func(name, help string) *prometheus.HistogramVec {
		h := prometheus.NewHistogramVec(prometheus.HistogramOpts{
			Name: name, Help: help, Buckets: prometheus.ExponentialBuckets(0.000_25, 4, 8), // 0.25 ms to 4 s
		}, []string{"shard"})
		reg.MustRegister(h)
		return h
	}
	leaseDelay := prometheus.NewHistogram(prometheus.HistogramOpts{
		Name: "flotilla_lease_end_delay_seconds", Help: "Delay between a lease's deadline and its expiry on shards that this node leads, for the first lease of each batch.",
		Buckets: []float64{0.05, 0.1, 0.2, 0.5, 1, 2, 5, 10, 30},
	})
	tornTails := prometheus.NewCounter(prometheus.CounterOpts{
		Name: "flotilla_raft_log_torn_tails_total", Help: "Incomplete writes that were dropped from the end of the Raft log at startup. Normal after a power failure.",
	})
	logRepairs := prometheus.NewCounter(prometheus.CounterOpts{
		Name: "flotilla_raft_log_repairs_total", Help: "Damaged parts of the Raft log that a scrub found and repaired.",
	})
	rowMismatches := prometheus.NewCounter(prometheus.CounterOpts{
		Name: "flotilla_scrub_row_mismatches_total", Help: "Confirmed mismatches between the rows of this node's replicas and those of other replicas.",
	})
	reg.MustRegister(leaseDelay, tornTails, logRepairs, rowMismatches)
	return &metrics{
		tornTails:     tornTails,
		logRepairs:    logRepairs,
		rowMismatches: rowMismatches,
		queries:       counter("flotilla_shard_queries_total", "Reads sent to this node's replica."),
		queued:        histogram("flotilla_shard_queue_seconds", "Time that commands were queued on the leader before being proposed."),
		logged:        histogram("flotilla_shard_log_seconds", "Time until a log entry was written, synced, committed and ready to apply, on the leader."),
		applied:       histogram("flotilla_shard_apply_seconds", "Time to apply one batch of entries, on each replica. The rate of the sum is the shard's utilization."),
		readWait:      histogram("flotilla_shard_read_wait_seconds", "Time that linearizable reads waited for the replica to catch up. A batch of reads counts once."),
		leaseDelay:    leaseDelay,
		entries:       counter("flotilla_shard_proposed_entries_total", "Log entries proposed by this node."),
		commands:      counter("flotilla_shard_proposed_commands_total", "Commands proposed by this node. Divide by proposed entries for the group commit size."),
		refused:       counter("flotilla_shard_refused_commands_total", "Commands rejected because a queue was full."),
		deferred:      counter("flotilla_shard_deferred_commands_total", "Commands that did not fit into the work budget of their entry, and were proposed again."),
		failed:        counter("flotilla_shard_failed_entries_total", "Entries that were dropped, or whose outcome is unknown."),
		readRounds:    counter("flotilla_shard_read_rounds_total", "ReadIndex rounds. Each round serves all waiting reads."),
		snapshots:     counter("flotilla_shard_bounded_logs_total", "Log compactions triggered by the log's size."),
		expiredLeases: counter("flotilla_shard_expired_leases_total", "Leases expired by this node's commands."),
		purged:        counter("flotilla_shard_purged_versions_total", "Compacted key versions removed by this node's commands."),
		reg:           reg,
		leader:        gauge("flotilla_shard_is_leader", "1 on the node that leads the shard."),
	}
}

func (m *metrics) of(shard shards.ShardID) *shardMetrics {
	label := strconv.FormatUint(uint64(shard), 10)
	return &shardMetrics{
		entries: m.entries.WithLabelValues(label), commands: m.commands.WithLabelValues(label),
		refused: m.refused.WithLabelValues(label), failed: m.failed.WithLabelValues(label),
		deferred:      m.deferred.WithLabelValues(label),
		readRounds:    m.readRounds.WithLabelValues(label),
		snapshots:     m.snapshots.WithLabelValues(label),
		expiredLeases: m.expiredLeases.WithLabelValues(label),
		purged:        m.purged.WithLabelValues(label),
		leader:        m.leader.WithLabelValues(label),
		queries:       m.queries.WithLabelValues(label),
		queued:        m.queued.WithLabelValues(label),
		logged:        m.logged.WithLabelValues(label),
		applied:       m.applied.WithLabelValues(label),
		readWait:      m.readWait.WithLabelValues(label),
		leaseDelay:    m.leaseDelay,
	}
}

// watchReplica registers the metrics that are read from a replica at scrape time. When the replica stops, pass the returned
// collectors to metrics.forget to unregister them.
func (m *metrics) watchReplica(shard shards.ShardID, r *replica.Replica, now func() time.Time) (shown []prometheus.Collector) {
	gauge := func(name, help string, value func() float64) {
		g := prometheus.NewGaugeFunc(prometheus.GaugeOpts{
			Name: name, Help: help, ConstLabels: prometheus.Labels{"shard": strconv.FormatUint(uint64(shard), 10)},
		}, value)
		m.reg.MustRegister(g)
		shown = append(shown, g)
	}
	bytes := prometheus.NewCounterFunc(prometheus.CounterOpts{
		Name: "flotilla_shard_applied_bytes_total", Help: "Bytes of the log entries that the replica applied.",
		ConstLabels: prometheus.Labels{"shard": strconv.FormatUint(uint64(shard), 10)},
	}, func() float64 { return float64(r.AppliedBytes()) })
	m.reg.MustRegister(bytes)
	shown = append(shown, bytes)
	gauge("flotilla_shard_applied_index", "Index of the last applied log entry.",
		func() float64 { return float64(r.AppliedIndex()) })
	gauge("flotilla_shard_leases", "Leases of the shard's namespaces.",
		func() float64 { return float64(r.Leases()) })
	gauge("flotilla_shard_purge_backlog_namespaces", "Namespaces with compacted revisions that are not removed yet.",
		func() float64 { return float64(r.Backlog().Purges) })
	gauge("flotilla_shard_purge_backlog_seconds", "Time since the shard last had no compacted revisions to remove.",
		func() float64 { return behind(r.Backlog(), now()).Seconds() })
	return shown
}

// watchReadSlots registers the gauges for running and waiting long reads.
func (m *metrics) watchReadSlots(t *turns.Turns) {
	gauge := func(name, help string, value func(running, waiting int) int) {
		m.reg.MustRegister(prometheus.NewGaugeFunc(prometheus.GaugeOpts{Name: name, Help: help},
			func() float64 { return float64(value(t.Count())) }))
	}
	gauge("flotilla_shard_running_long_reads", "Long reads running on this node.",
		func(running, _ int) int { return running })
	gauge("flotilla_shard_waiting_long_reads", "Long reads waiting for a slot.",
		func(_, waiting int) int { return waiting })
}

// forget removes a shard's series when its replica stops.
func (m *metrics) forget(shard shards.ShardID, shown []prometheus.Collector) {
	for _, c := range shown {
		m.reg.Unregister(c)
	}
	label := strconv.FormatUint(uint64(shard), 10)
	m.leader.DeleteLabelValues(label)
	for _, c := range []*prometheus.CounterVec{
		m.entries, m.commands, m.refused, m.failed, m.readRounds, m.snapshots, m.expiredLeases, m.queries, m.purged,
	} {
		c.DeleteLabelValues(label)
	}
	for _, h := range []*prometheus.HistogramVec{m.queued, m.logged, m.applied, m.readWait} {
		h.DeleteLabelValues(label)
	}
}
