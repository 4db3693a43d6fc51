package worstcase

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	adminv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/admin/v1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	flotilla "github.com/flotillakv/flotilla/sdk/go"
	"github.com/flotillakv/flotilla/shards/work"
	"github.com/flotillakv/flotilla/tests/bench/internal/harness"
)

const (
	// repeatFor is how long an expensive request is repeated, by repeatCallers callers.
	repeatFor     = 10 * time.Second
	repeatCallers = 4
)

// worstCaseResult describes what a quiet tenant experienced during one step of a worst case.
type worstCaseResult struct {
	Step string        `json:"step"`
	Took time.Duration `json:"took_ns"`
	experience
	// Applying is the fraction of time that the shard spent applying log entries for either tenant.
	Applying float64 `json:"applying"`
	Note     string  `json:"note,omitempty"`
}

// worstCaseRun is a cluster with one data shard, which an expensive tenant shares with a quiet tenant.
type worstCaseRun struct {
	*Scenario
	cluster        *harness.Server
	apiURL, opsURL string
	busyKey        string
	busyClient     *flotilla.Client
	busy           *flotilla.Namespace
	quiet          neighbor
	// note is added to the result of the running step.
	note string
}

// Measure runs each case that -worst-cases selects on a new cluster. It fails if the quiet tenant loses a call or its lock.
func (b *Scenario) Measure(ctx context.Context) (err error) {
	cases := worstCases()
	names := slices.Sorted(maps.Keys(cases))
	if b.Opts.WorstCases != "all" {
		selected := strings.Split(b.Opts.WorstCases, ",")
		if i := slices.IndexFunc(selected, func(name string) bool { return cases[name] == nil }); i >= 0 {
			return fmt.Errorf("unknown worst case %q: expected all or any of %s", selected[i], strings.Join(names, ", "))
		}
		names = selected
	}
	for _, name := range names {
		if failure := b.runWorstCase(ctx, name, cases[name]); failure != nil {
			err = errors.Join(err, fmt.Errorf("worst case %s: %w", name, failure))
		}
	}
	var t harness.Table
	t.Row("step", "took", "quiet tenant's longest write", "lock handover", "due message", "failed calls", "lock lost", "shard busy", "")
	for _, r := range b.report.WorstCases {
		t.Row(r.Step, harness.Latency(r.Took), harness.Latency(r.LongestWait), harness.Latency(r.LongestHandover), harness.Latency(r.LatestMessage),
			fmt.Sprint(r.Failed), fmt.Sprint(r.LockLost), fmt.Sprintf("%.0f%%", 100*r.Applying), r.Note)
	}
	t.Print(b.Out)
	return err
}

func (b *Scenario) runWorstCase(ctx context.Context, name string, run worstCase) error {
	path := b.Opts.FlotillaPath
	if b.Opts.BeforePath != "" && strings.HasPrefix(name, "cold-") {
		path = b.Opts.BeforePath
	}
	s, err := b.MakeCluster(name, path, b.Opts.Nodes)
	if err != nil {
		return err
	}
	defer os.RemoveAll(s.Dir)
	defer s.Close()
	s.Server.Args = append(s.Server.Args, "--data-shards", "1")
	if _, err := s.Server.Start(ctx); err != nil {
		return err
	}
	info, err := harness.ReadTenantInfo(s.Server)
	if err != nil {
		return err
	}
	operator, err := harness.NewOperator(info, filepath.Join(s.Server.Dir, "data"))
	if err != nil {
		return err
	}
	// The higher rate limits shorten the preparation. They also ensure that repeated requests are slowed down by the shard, and not
	// by a rate limit.
	limits := &flotillav1.Limits{BytesPerSecond: 1e9, BytesBurst: 1e9}
	switch name {
	case "responses":
		limits.RequestsPerSecond = 20_000
	case "watches":
		limits = nil // only the byte rate keeps the events from using all CPUs
	}
	keys, err := harness.CreateTenants(ctx, operator, &adminv1.NewTenant{Name: "quiet", Plan: "standard"},
		&adminv1.NewTenant{Name: "busy", Plan: "standard", Limits: limits})
	if err != nil {
		return err
	}
	quiet, err := harness.ConnectOnce(info.APIURL, keys[0])
	if err != nil {
		return err
	}
	defer quiet.Close()
	waiter, err := harness.ConnectOnce(info.APIURL, keys[0])
	if err != nil {
		return err
	}
	defer waiter.Close()
	busy, err := flotilla.New(flotilla.Config{URL: info.APIURL, APIKey: keys[1], Timeout: time.Minute})
	if err != nil {
		return err
	}
	defer busy.Close()
	return run(ctx, &worstCaseRun{
		Scenario: b, cluster: s.Server, apiURL: info.APIURL, opsURL: info.OpsURL, busyKey: keys[1], busyClient: busy, busy: busy.Namespace("default"),
		quiet: neighbor{quiet.Namespace("default"), waiter.Namespace("default")},
	})
}

// step runs a function, and records what the quiet tenant experiences meanwhile.
func (w *worstCaseRun) step(ctx context.Context, name string, do func() error) error {
	w.Progress.Say("%s", name)
	applied, err := w.shardMetric(ctx, "apply_seconds_sum")
	if err != nil {
		return err
	}
	r, began := worstCaseResult{Step: name}, time.Now()
	r.experience, err = w.quiet.during(ctx, do)
	total, metricErr := w.shardMetric(ctx, "apply_seconds_sum")
	r.Took, r.Note, w.note = time.Since(began), w.note, ""
	r.Applying = (total - applied) / r.Took.Seconds()
	w.report.WorstCases = append(w.report.WorstCases, r)
	return errors.Join(err, metricErr)
}

// repeat is a step in which several callers send a transaction repeatedly.
func (w *worstCaseRun) repeat(ctx context.Context, name string, txn flotilla.Txn) error {
	return w.step(ctx, name, func() error {
		var requests atomic.Int64
		defer func() { w.note = fmt.Sprint(requests.Load(), " requests") }()
		end := time.Now().Add(repeatFor)
		return harness.InParallel(ctx, repeatCallers, repeatCallers, func(ctx context.Context, _ int) (err error) {
			for ; err == nil && time.Now().Before(end); requests.Add(1) {
				_, err = w.busy.KV.Txn(ctx, txn)
			}
			return err
		})
	})
}

// emptyCaches restarts the cluster to empty its caches. If the older binary (-before) wrote the data, emptyCaches first measures the
// upgrade.
func (w *worstCaseRun) emptyCaches(ctx context.Context) error {
	if w.cluster.Path != w.Opts.FlotillaPath {
		if err := w.upgrade(ctx); err != nil {
			return err
		}
	}
	return errors.Join(w.restart(ctx), w.awaitIdle(ctx))
}

func (w *worstCaseRun) upgrade(ctx context.Context) error {
	for _, member := range w.cluster.Members() {
		member.Path = w.Opts.FlotillaPath
	}
	if err := w.restart(ctx); err != nil {
		return err
	}
	return w.step(ctx, "upgrade", func() error {
		raised := await(ctx, func() (bool, error) {
			level, err := w.metric(ctx, "flotilla_cluster_feature_level", "")
			return level >= work.Level, err
		})
		return errors.Join(raised, w.awaitIdle(ctx))
	})
}

func (w *worstCaseRun) restart(ctx context.Context) error {
	w.Progress.Say("restart")
	w.cluster.Stop()
	if _, err := w.cluster.Start(ctx); err != nil {
		return err
	}
	_, err := w.busy.KV.Put(ctx, "done", nil, nil)
	return err
}

// shardMetric returns a metric of the data shard on the first node.
func (w *worstCaseRun) shardMetric(ctx context.Context, name string) (float64, error) {
	return w.metric(ctx, "flotilla_shard_"+name, fmt.Sprint(harness.LoadedShard))
}

// metric returns a metric of the first node. shard is empty for a metric without that label.
func (w *worstCaseRun) metric(ctx context.Context, name, shard string) (float64, error) {
	metrics, err := harness.Metrics(ctx, w.opsURL)
	if err != nil {
		return 0, err
	}
	for _, sample := range metrics[name] {
		if string(sample.Metric["shard"]) == shard {
			return float64(sample.Value), nil
		}
	}
	return 0, fmt.Errorf("the node has no metric %s", name)
}

// awaitIdle waits for a second in which the shard has had little more to apply than the quiet tenant's writes.
func (w *worstCaseRun) awaitIdle(ctx context.Context) error {
	for before := math.Inf(-1); ; {
		total, err := w.shardMetric(ctx, "apply_seconds_sum")
		if err != nil || total-before < 0.15 {
			return err
		}
		before = total
		if err := harness.Wait(ctx, time.Second); err != nil {
			return err
		}
	}
}

// await polls a condition until it holds or fails.
func await(ctx context.Context, holds func() (bool, error)) error {
	for {
		if ok, err := holds(); ok || err != nil {
			return err
		}
		if err := harness.Wait(ctx, 250*time.Millisecond); err != nil {
			return err
		}
	}
}

// fill commits count operations that each have about size bytes, in transactions.
func (w *worstCaseRun) fill(ctx context.Context, count, size int, op func(i int) flotilla.Op) error {
	per := max(1, min(125, 1<<20/size))
	w.Progress.Begin("prepare", count, "operations")
	defer w.Progress.End()
	return harness.InParallel(ctx, 8, (count+per-1)/per, func(ctx context.Context, batch int) error {
		var txn flotilla.Txn
		for i := batch * per; i < min(count, (batch+1)*per); i++ {
			txn.Then = append(txn.Then, op(i))
		}
		_, err := w.busy.KV.Txn(ctx, txn)
		w.Progress.Add(len(txn.Then))
		return err
	})
}
