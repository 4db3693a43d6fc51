package regions

import (
	"context"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/flotillakv/flotilla/tests/bench/internal/harness"
)

const (
	// regionRate is the number of calls per second under load, and regionKeys the number of keys that they use in turn.
	regionRate = 2000
	regionKeys = 2000
)

// regionResult has the latencies of one kind of call from one region.
type regionResult struct {
	Server string            `json:"server"`
	Region string            `json:"region"`
	Call   string            `json:"call"`
	Alone  harness.Quantiles `json:"alone"`
	Loaded harness.Quantiles `json:"loaded"`
}

// Measure measures one cluster after the other, because each of them needs all CPUs.
func (b *Scenario) Measure(ctx context.Context) error {
	for _, replicas := range []int{3, 5} {
		describe := func(c *regionCluster, o *harness.Options, path, dir string) error {
			return c.describeFlotilla(o, path, dir, replicas)
		}
		if err := b.measureRegionCluster(ctx, fmt.Sprintf("flotilla-%d-replicas", replicas), b.Opts.FlotillaPath, describe); err != nil {
			return err
		}
	}
	if b.Opts.EtcdPath != "" {
		if err := b.measureRegionCluster(ctx, "etcd-5-members", b.Opts.EtcdPath, (*regionCluster).describeEtcd); err != nil {
			return err
		}
	}
	loaded := fmt.Sprintf(" at %s/s", harness.Thousands(regionRate))
	var t harness.Table
	t.Row("server", "region", "call", "p50 alone", "p99 alone", "p50"+loaded, "p99"+loaded)
	for _, r := range b.report.Regions {
		t.Row(r.Server, r.Region, r.Call, harness.Latency(r.Alone.P50), harness.Latency(r.Alone.P99), harness.Latency(r.Loaded.P50), harness.Latency(r.Loaded.P99))
	}
	t.Print(b.Out)
	return nil
}

// measureRegionCluster runs a cluster, and adds its results to the report.
func (b *Scenario) measureRegionCluster(
	ctx context.Context, name, path string, describe func(c *regionCluster, o *harness.Options, path, dir string) error,
) error {
	c := new(regionCluster)
	defer c.links.close()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	s, err := b.MakeSide(name, path, func(o *harness.Options, path, dir string) (*harness.Side, error) {
		sized := *o
		sized.Nodes = len(memberRegions)
		err := describe(c, &sized, path, dir)
		return c.Side, err
	})
	if err != nil {
		return err
	}
	defer s.Discard()
	b.Progress.Say("start %s in three regions", name)
	if err := c.start(ctx); err != nil {
		return err
	}
	for _, region := range regionNames {
		if err := b.measureRegion(ctx, c, name, region); err != nil {
			return fmt.Errorf("measure %s from region %s: %w", name, region, err)
		}
	}
	if err := c.settle(ctx); err != nil {
		b.Progress.Say("%s has changed during the measurement, so its figures are unreliable: %v", name, err)
	}
	return nil
}

// measureRegion measures puts and linearizable gets of a client in one region.
func (b *Scenario) measureRegion(ctx context.Context, c *regionCluster, name, region string) error {
	client, err := c.connectIn(region)
	if err != nil {
		return err
	}
	defer func() { _ = client.Close() }()
	value := make([]byte, b.Opts.ValueBytes)
	var calls atomic.Int64
	nextKey := func() string { return harness.KeyName(int(calls.Add(1) % regionKeys)) }
	put := func(ctx context.Context) error {
		_, err := client.Put(ctx, nextKey(), value)
		return err
	}
	get := func(ctx context.Context) error {
		_, err := client.Get(ctx, nextKey(), false)
		return err
	}
	// Writing every key also opens the connections.
	if err := harness.InParallel(ctx, 200, regionKeys, func(ctx context.Context, _ int) error { return put(ctx) }); err != nil {
		return err
	}

	for _, call := range []struct {
		name string
		do   func(context.Context) error
	}{{"put", put}, {"get", get}} {
		alone, err := callAlone(ctx, b.Opts.Regions, call.do)
		if err != nil {
			return err
		}
		loaded, err := harness.CallAtRate(ctx, regionRate, func() error { return harness.Wait(ctx, b.Opts.Regions) }, call.do)
		if err != nil {
			return err
		}
		r := regionResult{Server: name, Region: region, Call: call.name, Alone: harness.QuantilesOf(alone), Loaded: harness.QuantilesOf(loaded)}
		b.Progress.Say("%s, %s from %s: p50 %s alone, %s under load", name, r.Call, region, harness.Latency(r.Alone.P50), harness.Latency(r.Loaded.P50))
		b.report.Regions = append(b.report.Regions, r)
	}
	return nil
}

// callAlone makes sequential calls for the given time, and returns their latencies. It makes at least one call.
func callAlone(ctx context.Context, duration time.Duration, call func(context.Context) error) (times []time.Duration, err error) {
	for began := time.Now(); err == nil && (len(times) == 0 || time.Since(began) < duration); {
		sent := time.Now()
		err = call(ctx)
		times = append(times, time.Since(sent))
	}
	return times, err
}
