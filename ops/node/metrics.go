package node

import (
	"github.com/prometheus/client_golang/prometheus"

	"github.com/flotillakv/flotilla/ops/data/datadir"
	"github.com/flotillakv/flotilla/shards/store"
)

// storeCollector reads the metrics of the store and its disk at each scrape.
type storeCollector struct {
	metrics func() store.Metrics
	dir     string
	// readOnly reports whether writes are rejected because the disk is nearly full.
	readOnly func() bool
	values   []storeMetric

	reserveBytes uint64

	free, size, reserve, readOnlyDesc *prometheus.Desc
}

type storeMetric struct {
	desc *prometheus.Desc
	kind prometheus.ValueType
	of   func(store.Metrics) float64
}

func newStoreCollector(metrics func() store.Metrics, dir string, reserveBytes uint64, readOnly func() bool) *storeCollector {
	metric := func(name, help string, kind prometheus.ValueType, of func(store.Metrics) float64) storeMetric {
		return storeMetric{prometheus.NewDesc("flotilla_store_"+name, help, nil, nil), kind, of}
	}
	const gauge, counter = prometheus.GaugeValue, prometheus.CounterValue
	return &storeCollector{
		metrics: metrics, dir: dir, reserveBytes: reserveBytes, readOnly: readOnly,
		size:         prometheus.NewDesc("flotilla_disk_size_bytes", "Size of the data directory's disk.", nil, nil),
		reserve:      prometheus.NewDesc("flotilla_disk_reserve_bytes", "Free bytes below which the node rejects writes, set by --disk-reserve-bytes.", nil, nil),
		free:         prometheus.NewDesc("flotilla_disk_free_bytes", "Bytes available on the data directory's disk.", nil, nil),
		readOnlyDesc: prometheus.NewDesc("flotilla_node_read_only", "1 while writes are rejected because the disk is nearly full.", nil, nil),
		values: []storeMetric{
			metric("disk_bytes", "Size of the database's files.", gauge, func(m store.Metrics) float64 { return float64(m.DiskBytes) }),
			metric("memtable_bytes", "Memory used by memtables that are not flushed yet or are still being read.", gauge, func(m store.Metrics) float64 { return float64(m.MemTableBytes) }),
			metric("cache_bytes", "Size of the cache, which holds blocks and the newest versions of keys.", gauge, func(m store.Metrics) float64 { return float64(m.CacheBytes) }),
			metric("cache_max_bytes", "Capacity of the cache while all memtables are full.", gauge, func(m store.Metrics) float64 { return float64(m.CacheBytesMax) }),
			metric("cache_hits_total", "Block reads served from the cache.", counter, func(m store.Metrics) float64 { return float64(m.CacheHits) }),
			metric("cache_misses_total", "Block reads that missed the cache.", counter, func(m store.Metrics) float64 { return float64(m.CacheMisses) }),
			metric("flushes_total", "Memtable flushes.", counter, func(m store.Metrics) float64 { return float64(m.Flushes) }),
			metric("flush_failures_total", "Failed flush attempts.", counter, func(m store.Metrics) float64 { return float64(m.FlushFailures) }),
			metric("flushed_bytes_total", "Bytes written by flushes.", counter, func(m store.Metrics) float64 { return float64(m.FlushedBytes) }),
			metric("compactions_total", "LSM compactions.", counter, func(m store.Metrics) float64 { return float64(m.Compactions) }),
			metric("compacted_bytes_total", "Bytes written by LSM compactions.", counter, func(m store.Metrics) float64 { return float64(m.CompactedBytes) }),
			metric("compaction_debt_bytes", "Estimated bytes of pending LSM compactions.", gauge, func(m store.Metrics) float64 { return float64(m.CompactionDebtBytes) }),
			metric("reclaimed_bytes_total", "Disk space of deleted data that was reclaimed ahead of regular LSM compactions.", counter, func(m store.Metrics) float64 { return float64(m.ReclaimedBytes) }),
			metric("read_amplification", "Number of places that a read must check in the worst case.", gauge, func(m store.Metrics) float64 { return float64(m.ReadAmplification) }),
			metric("write_stalls_total", "Times that writes stalled while waiting for the disk.", counter, func(m store.Metrics) float64 { return float64(m.WriteStalls) }),
		},
	}
}

// Describe implements prometheus.Collector.
func (c *storeCollector) Describe(descs chan<- *prometheus.Desc) {
	for _, f := range c.values {
		descs <- f.desc
	}
	descs <- c.free
	descs <- c.size
	descs <- c.reserve
	descs <- c.readOnlyDesc
}

// Collect implements prometheus.Collector. It omits values that cannot be read.
func (c *storeCollector) Collect(found chan<- prometheus.Metric) {
	m := c.metrics()
	for _, f := range c.values {
		found <- prometheus.MustNewConstMetric(f.desc, f.kind, f.of(m))
	}
	if free, err := datadir.FreeBytes(c.dir); err == nil {
		found <- prometheus.MustNewConstMetric(c.free, prometheus.GaugeValue, float64(free))
	}
	if size, err := datadir.SizeBytes(c.dir); err == nil {
		found <- prometheus.MustNewConstMetric(c.size, prometheus.GaugeValue, float64(size))
	}
	found <- prometheus.MustNewConstMetric(c.reserve, prometheus.GaugeValue, float64(c.reserveBytes))
	found <- prometheus.MustNewConstMetric(c.readOnlyDesc, prometheus.GaugeValue, oneIf(c.readOnly()))
}
