package fleet

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/http"
	"path/filepath"
	"strconv"
	"time"

	adminv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/admin/v1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/tests/bench/internal/harness"
)

const (
	// scaleTenants is the number of tenants. It is chosen so that their namespaces divide evenly among the shards.
	scaleTenants = 256
	scaleIdle    = 10 * time.Second
	scaleLoad    = 8 * time.Second
)

// scaleResult is the cost of a fixed put rate on one cluster. CPU figures are sums over the nodes.
type scaleResult struct {
	Nodes  int `json:"nodes"`
	Shards int `json:"shards"`
	// Leaders is the number of shards that each node led before the load.
	Leaders   []int             `json:"leaders"`
	IdleCores float64           `json:"idle_cpu_cores"`
	Cores     float64           `json:"cpu_cores"`
	Puts      float64           `json:"puts_per_second"`
	Latency   harness.Quantiles `json:"latency"`
}

// MeasureScale sends the same load to a small and a large cluster, one after the other.
func (b *Scenario) MeasureScale(ctx context.Context) error {
	b.report.Scale = []scaleResult{{Nodes: 3, Shards: 16}, {Nodes: 9, Shards: 64}}
	var total, net [2]float64
	for i := range b.report.Scale {
		r := &b.report.Scale[i]
		if err := b.measureClusterSize(ctx, r); err != nil {
			return fmt.Errorf("with %d nodes: %w", r.Nodes, err)
		}
		total[i], net[i] = 1e6*r.Cores/r.Puts, 1e6*(r.Cores-r.IdleCores)/r.Puts
		fmt.Fprintf(b.Out, "%d nodes, %d shards: %.0f µs CPU per put, %.0f µs above idle; %s puts/s, p99 %s; %.2f cores, %.2f when idle; leaders %v\n",
			r.Nodes, r.Shards, total[i], net[i], harness.Thousands(r.Puts), harness.Latency(r.Latency.P99), r.Cores, r.IdleCores, r.Leaders)
	}
	fmt.Fprintf(b.Out, "CPU per put, nine nodes against three: %s, and %s above idle\n", harness.Ratio(total[1], total[0]), harness.Ratio(net[1], net[0]))
	return nil
}

func (b *Scenario) measureClusterSize(ctx context.Context, r *scaleResult) error {
	name := fmt.Sprint("scale-", r.Nodes)
	s, err := b.MakeCluster(name, b.Opts.FlotillaPath, r.Nodes)
	if err != nil {
		return err
	}
	defer s.Discard()
	b.Progress.Say("start %d nodes, and wait until they are balanced", r.Nodes)
	if err := startWithShards(ctx, s.Server, r.Shards); err != nil {
		return err
	}
	if r.Leaders, err = harness.AwaitBalance(ctx, s.Server); err != nil {
		return err
	}
	put, err := b.fillForScale(ctx, s.Server)
	if err != nil {
		return err
	}
	if r.IdleCores, _, err = coresDuring(s.Server, func() error { return harness.Wait(ctx, scaleIdle) }); err != nil {
		return err
	}
	var times []time.Duration
	load := func() (err error) {
		times, err = harness.CallAtRate(ctx, b.Opts.Scale, func() error { return harness.Wait(ctx, scaleLoad) }, func(ctx context.Context) error {
			return put(ctx, rand.IntN(scaleTenants*r.Nodes))
		})
		return err
	}
	cores, took, err := coresDuring(s.Server, load)
	if err != nil {
		return err
	}
	r.Cores, r.Puts, r.Latency = cores, harness.PerSecond(len(times), took), harness.QuantilesOf(times)
	return b.Diagnose(ctx, name, harness.URLOf(s.Server.Others[0], "--listen-ops"), load)
}

// startWithShards adds the shards after all nodes have joined. Otherwise the shards would all start on the first node, and take
// minutes to spread.
func startWithShards(ctx context.Context, cluster *harness.Server, shards int) error {
	cluster.Args = append(cluster.Args, "--data-shards", "1")
	replicated := cluster.Probe
	cluster.Probe = func(ctx context.Context) error {
		err := errors.Join(harness.Wait(ctx, harness.ProbeTimeout/4), replicated(ctx)) // frequent probes would slow down placement
		for _, node := range cluster.Others {
			err = errors.Join(err, harness.Fetch(ctx, harness.URLOf(node, "--listen-ops")+"/readyz", func(*http.Response) error { return nil }))
		}
		return err
	}
	if _, err := cluster.Start(ctx); err != nil {
		return err
	}
	operator, err := harness.NewOperator(harness.DevInfo{OpsURL: harness.URLOf(cluster, "--listen-ops")}, filepath.Join(cluster.Dir, "data"))
	if err != nil {
		return err
	}
	if _, err := operator.AddShards(ctx, &adminv1.AddShardsRequest{Count: uint32(shards - 1)}); err != nil {
		return err
	}
	return cluster.WaitReady(ctx)
}

// fillForScale creates the tenants, and warms up the caches of all nodes. The returned function writes a key using the i-th
// combination of a tenant and a node.
func (b *Scenario) fillForScale(ctx context.Context, cluster *harness.Server) (put func(ctx context.Context, i int) error, err error) {
	f := &fleet{Scenario: b, result: &fleetResult{Tenants: scaleTenants}}
	if err := f.connect(cluster.Members()); err != nil {
		return nil, err
	}
	if err := f.grow(ctx); err != nil {
		return nil, err
	}
	put = func(ctx context.Context, i int) error {
		_, err := f.kv[i%len(f.kv)].Put(f.as(ctx, i/len(f.kv)), &flotillav1.PutRequest{
			Key: fmt.Appendf(nil, "key-%d", rand.IntN(fleetKeys)), Value: harness.RandomBytes(b.Opts.ValueBytes),
			RequestId: strconv.FormatUint(rand.Uint64(), 16), // lets the node retry across a leader transfer
		})
		return err
	}
	return put, harness.InParallel(ctx, harness.TenantCallers, scaleTenants*len(f.kv), put)
}

// coresDuring returns the average CPU use of a cluster while do runs.
func coresDuring(cluster *harness.Server, do func() error) (cores float64, took time.Duration, err error) {
	before, err := cluster.Usage()
	if err != nil {
		return 0, 0, err
	}
	began := time.Now()
	if err := do(); err != nil {
		return 0, 0, err
	}
	took = time.Since(began)
	after, err := cluster.Usage()
	return (after.CPU - before.CPU).Seconds() / took.Seconds(), took, err
}
