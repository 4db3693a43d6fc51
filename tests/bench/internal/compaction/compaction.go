package compaction

import (
	"context"
	"errors"
	"fmt"
	"io"
	"sync/atomic"
	"time"

	flotilla "github.com/flotillakv/flotilla/sdk/go"
	"github.com/flotillakv/flotilla/tests/bench/internal/harness"
)

const (
	// compactionPeriod replaces the five-minute compaction interval of kube-apiserver. A shorter period causes more compactions,
	// but removes the same number of revisions per second.
	compactionPeriod = 10 * time.Second
	// largeRevisions scales the history of the large namespace, which gets this many revisions for each small namespace.
	largeRevisions = 100
	largeKeys      = 100
)

// compactionResult describes a node under load whose namespaces are each compacted by their own client.
type compactionResult struct {
	Namespaces int               `json:"namespaces"`
	Phases     []compactionPhase `json:"phases"`
}

type compactionPhase struct {
	Name   string            `json:"name"`
	Writes harness.CallStats `json:"writes"`
	// Compactions and Purged are rates per second. Purged counts removed versions.
	Compactions float64 `json:"compactions_per_second"`
	Purged      float64 `json:"purged_per_second"`
	// Worst is the largest compaction backlog during the phase. Last is the backlog when the phase ends.
	Worst backlog `json:"worst_backlog"`
	Last  backlog `json:"last_backlog"`
}

// backlog is the pending compaction work in a node's metrics.
type backlog struct {
	Namespaces float64 `json:"namespaces"`
	Seconds    float64 `json:"seconds"`
	purged     float64
}

// compacted is a namespace that the benchmark compacts periodically.
type compacted struct {
	kv *flotilla.KV
	// newest is the revision of the last write. noted is the value that newest had one period ago. done is the revision of the last
	// compaction.
	newest, noted, done atomic.Uint64
}

// compact compacts to the revision of one period ago, as kube-apiserver does.
func (c *compacted) compact(ctx context.Context) error {
	revision := c.noted.Swap(c.newest.Load())
	if revision <= c.done.Swap(revision) {
		return nil
	}
	return c.kv.Compact(ctx, revision)
}

// Measure writes to many namespaces at a fixed rate, in three phases. The first has no compaction, and the second compacts every
// namespace periodically. The third also compacts the whole history of one large namespace.
func (b *Scenario) Measure(ctx context.Context) error {
	s, client, info, err := b.RunFlotilla(ctx, "compaction")
	if err != nil {
		return err
	}
	defer s.Close()
	defer client.Close()
	n := b.Opts.Compaction
	if err := b.FillNamespaces(ctx, client, n); err != nil {
		return err
	}
	large := client.Namespace(info.Namespace).KV
	newest, err := b.fillHistory(ctx, large, n*largeRevisions)
	if err != nil {
		return err
	}
	if _, err := harness.Settle(ctx, s.Server, b.Opts.Pause); err != nil {
		return err
	}
	namespaces := make([]compacted, n)
	for i := range namespaces {
		namespaces[i].kv = client.Namespace(harness.NamespaceName(i)).KV
	}
	r := &compactionResult{Namespaces: n}
	for i, name := range []string{"no compaction", "each compacted", "and a large one"} {
		if i == 2 {
			if err := large.Compact(ctx, newest); err != nil {
				return err
			}
		}
		phase, err := b.loadCompacted(ctx, name, namespaces, i > 0, info.OpsURL)
		if err != nil {
			return fmt.Errorf("compaction, %s: %w", name, err)
		}
		r.Phases = append(r.Phases, phase)
	}
	b.report.Compaction = r
	r.print(b.Out)
	return b.Diagnose(ctx, "compaction", info.OpsURL, func() error {
		_, err := b.loadCompacted(ctx, "profile", namespaces, true, info.OpsURL)
		return err
	})
}

// fillHistory writes a few keys repeatedly, and returns the last revision.
func (b *Scenario) fillHistory(ctx context.Context, kv *flotilla.KV, versions int) (newest uint64, err error) {
	b.Progress.Begin("write the large history", versions, "versions")
	defer b.Progress.End()
	puts := make([]flotilla.Op, largeKeys)
	for i := range puts {
		puts[i] = flotilla.OpPut(harness.NamespaceKey(i), make([]byte, b.Opts.ValueBytes), nil)
	}
	for range versions / largeKeys {
		result, err := kv.Txn(ctx, flotilla.Txn{Then: puts})
		if err != nil {
			return 0, err
		}
		newest = result.Revision
		b.Progress.Add(largeKeys)
	}
	return newest, nil
}

// loadCompacted writes to the namespaces for two compaction periods, and measures those writes.
func (b *Scenario) loadCompacted(ctx context.Context, name string, namespaces []compacted, compact bool, opsURL string) (compactionPhase, error) {
	phase, rate := compactionPhase{Name: name}, len(namespaces) // one write per namespace per second
	first, err := readBacklog(ctx, opsURL)
	if err != nil {
		return phase, err
	}
	load := &harness.OpenLoad{Began: time.Now(), During: 2 * compactionPeriod, WaitingMax: 5 * rate, Answered: func() { b.Progress.Add(1) }}
	b.Progress.Begin(name, harness.TimesDue(rate, time.Second, load.During), "writes")
	defer b.Progress.End()
	value := make([]byte, b.Opts.ValueBytes)
	write := func(ctx context.Context, i int, due time.Duration) {
		ns := &namespaces[i%len(namespaces)]
		_, _ = load.Call(ctx, harness.RenewLease, due, func(ctx context.Context) (int64, error) { // the load records the error
			put, err := ns.kv.Put(ctx, harness.NamespaceKey(i/len(namespaces)%harness.KeysPerNamespace), value, nil)
			if err != nil {
				return 0, err
			}
			for known := ns.newest.Load(); known < put.Revision && !ns.newest.CompareAndSwap(known, put.Revision); {
				known = ns.newest.Load()
			}
			return int64(put.Revision), nil
		})
	}
	var compactions atomic.Int64
	compactOne := func(ctx context.Context, i int, _ time.Duration) {
		ns := &namespaces[i%len(namespaces)]
		if !compact {
			ns.noted.Store(ns.newest.Load())
		} else if err := ns.compact(ctx); err != nil {
			load.GiveUp(err)
		} else {
			compactions.Add(1)
		}
	}
	look := func(ctx context.Context) {
		// The node runs maintenance once per second. Sample at a different interval, so that the samples cover all parts of that cycle.
		for due := time.Duration(0); load.Reach(ctx, due); due += 1300 * time.Millisecond {
			now, err := readBacklog(ctx, opsURL)
			if err != nil {
				load.GiveUp(err)
			}
			phase.Worst = backlog{Namespaces: max(phase.Worst.Namespaces, now.Namespaces), Seconds: max(phase.Worst.Seconds, now.Seconds)}
		}
	}
	err = load.Run(ctx, look,
		func(ctx context.Context) { load.Each(ctx, rate, time.Second, write) },
		func(ctx context.Context) { load.Each(ctx, len(namespaces), compactionPeriod, compactOne) })
	if err := errors.Join(err, load.Failure); err != nil {
		return phase, err
	}
	phase.Last, err = readBacklog(ctx, opsURL)
	phase.Writes = harness.StatsOf(load.Calls, 0, load.During)
	phase.Writes.Kind, phase.Writes.Asked = "put", float64(rate)
	phase.Compactions = harness.PerSecond(int(compactions.Load()), load.During)
	phase.Purged = (phase.Last.purged - first.purged) / load.Ended.Seconds()
	return phase, err
}

// readBacklog sums up the metrics of all shards.
func readBacklog(ctx context.Context, opsURL string) (b backlog, err error) {
	metrics, err := harness.Metrics(ctx, opsURL)
	if err != nil {
		return b, err
	}
	shards := metrics["flotilla_shard_purge_backlog_namespaces"]
	if len(shards) == 0 {
		return b, errors.New("the node's metrics have no backlog of compaction")
	}
	for _, sample := range shards {
		b.Namespaces += float64(sample.Value)
	}
	for _, sample := range metrics["flotilla_shard_purge_backlog_seconds"] {
		b.Seconds = max(b.Seconds, float64(sample.Value))
	}
	for _, sample := range metrics["flotilla_shard_purged_versions_total"] {
		b.purged += float64(sample.Value)
	}
	return b, nil
}

func (r *compactionResult) print(out io.Writer) {
	var t harness.Table
	t.Row(harness.Thousands(float64(r.Namespaces))+" namespaces", "writes/s", "p50", "p99", "compactions/s", "purged/s", "worst backlog", "at the end")
	text := func(b backlog) string { return fmt.Sprintf("%s, %.1f s", harness.Thousands(b.Namespaces), b.Seconds) }
	for _, p := range r.Phases {
		t.Row(p.Name, harness.Thousands(p.Writes.Reached), harness.AnswerTime(p.Writes.P50), harness.AnswerTime(p.Writes.P99),
			harness.Thousands(p.Compactions), harness.Thousands(p.Purged), text(p.Worst), text(p.Last))
	}
	fmt.Fprintln(out)
	t.Print(out)
	fmt.Fprintf(out, "Each namespace is compacted every %v; the large one drops %s versions at once. The backlog is in namespaces, and in how long a shard has had one.\n",
		compactionPeriod, harness.Thousands(float64(r.Namespaces*largeRevisions)))
}
