package neighbours

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"path/filepath"
	"slices"
	"sync"
	"time"

	adminv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/admin/v1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	flotilla "github.com/flotillakv/flotilla/sdk/go"
	"github.com/flotillakv/flotilla/tests/bench/internal/harness"
)

const (
	// quietPerSecond is the quiet tenant's load, half of it reads.
	quietPerSecond = 100
	// FloodLimit is the default rate limit of the flooding tenant, in requests per second. That tenant attempts floodFactor times as
	// many.
	FloodLimit   = 2_000
	floodFactor  = 10
	floodCallers = 200
	// scanCallers is the number of callers that repeatedly scan all keys of a tenant without rate limits. An equal number of callers
	// repeatedly list another tenant's queues.
	scanCallers  = 4
	listedQueues = 2_000
	rangedKeys   = 20_000
	// neighbourWatches is the number of watches that a noisy tenant opens, each on a different key.
	neighbourWatches = 10_000
	// neighbourSlice is the approximate length of each measurement interval, with or without noisy tenants.
	neighbourSlice = 5 * time.Second
)

// neighboursResult is a quiet tenant's latency at one load of the noisy tenants.
type neighboursResult struct {
	Percent int            `json:"percent"`
	Alone   neighboursCase `json:"alone"`
	Beside  neighboursCase `json:"beside"`
	// Apart is the result with the noisy tenants on a second server. It shows the unavoidable cost of sharing the machine.
	Apart neighboursCase `json:"apart"`
	// Before is the result with all tenants on the older binary that -before specifies.
	Before *neighboursCase `json:"before,omitempty"`
}

// neighboursCase is the result of one setup: the noisy tenants are absent, on the quiet tenant's server, or on a separate server.
type neighboursCase struct {
	quietResult
	Noisy noisyResult `json:"noisy"`

	slices []quietCalls
}

// quietResult holds the quiet tenant's latencies, in total and separately for reads and writes. Each quantile is the median over the
// measurement intervals, so that a single machine stall does not skew it.
type quietResult struct {
	PerSecond float64           `json:"per_second"`
	Latency   harness.Quantiles `json:"latency"`
	Reads     harness.Quantiles `json:"reads"`
	Writes    harness.Quantiles `json:"writes"`
	Failed    int               `json:"failed"`
}

// Measure measures a quiet tenant at each load of the noisy tenants.
func (b *Scenario) Measure(ctx context.Context) error {
	ours, err := b.startNeighbours(ctx, "neighbours", b.Opts.FlotillaPath)
	if err != nil {
		return err
	}
	defer ours.close()
	theirs, err := b.startNeighbours(ctx, "neighbours-apart", b.Opts.FlotillaPath)
	if err != nil {
		return err
	}
	defer theirs.close()
	var before *neighbours
	if b.Opts.BeforePath != "" {
		if before, err = b.startNeighbours(ctx, "neighbours-before", b.Opts.BeforePath); err != nil {
			return err
		}
		defer before.close()
	}
	for _, percent := range b.Opts.NeighbourLoads {
		ours.noisy.Percent, theirs.noisy.Percent = percent, percent
		r, err := b.alternateNeighbours(ctx, ours, theirs, before)
		if err != nil {
			return err
		}
		b.report.Neighbours = append(b.report.Neighbours, r)
		r.print(b.Out)
	}
	if b.Opts.PlotFile != "" && b.Opts.Steady == 0 {
		if err := b.report.drawNeighbours(b.Opts.PlotFile, b.Header.CPUs); err != nil {
			return err
		}
	}
	return b.Diagnose(ctx, "neighbours", ours.opsURL, func() error { return ours.measure(ctx, ours, harness.ProfileLoad, &neighboursCase{}) })
}

// alternateNeighbours measures all cases in alternating intervals. before is the server with the older binary, and may be nil.
func (b *Scenario) alternateNeighbours(ctx context.Context, ours, theirs, before *neighbours) (*neighboursResult, error) {
	r := &neighboursResult{Percent: ours.noisy.Percent}
	type placement struct {
		quiet, noisy *neighbours
		result       *neighboursCase
	}
	cases := []placement{{ours, nil, &r.Alone}, {ours, ours, &r.Beside}, {ours, theirs, &r.Apart}}
	if before != nil {
		r.Before, before.noisy.Percent = &neighboursCase{}, r.Percent
		cases = append(cases, placement{before, before, r.Before})
	}
	count := max(1, int(b.Opts.Neighbours/neighbourSlice))
	for i := range count {
		b.Progress.Say("neighbors at %d%%: slice %d of %d", r.Percent, i+1, count)
		for _, c := range cases {
			if err := c.quiet.measure(ctx, c.noisy, b.Opts.Neighbours/time.Duration(count), c.result); err != nil {
				return nil, err
			}
		}
	}
	return r, nil
}

// startNeighbours starts a server with all tenants.
func (b *Scenario) startNeighbours(ctx context.Context, name, path string) (*neighbours, error) {
	s, err := b.MakeSide(name, path, harness.NewFlotillaSide)
	if err != nil {
		return nil, err
	}
	if _, err := s.Server.Start(ctx); err != nil {
		s.Close()
		return nil, err
	}
	data := filepath.Join(s.Server.Dir, "data")
	info, err := harness.ReadDevInfo(data)
	if err != nil {
		s.Close()
		return nil, err
	}
	n, err := connectNeighbours(ctx, info, data, b.Opts.NeighbourWrites)
	if err != nil {
		s.Close()
		return nil, err
	}
	n.side, n.opsURL = s, info.OpsURL
	n.noisy.APIURL, n.noisy.EtcdAddress = info.APIURL, s.EtcdAddress
	if err := n.preload(ctx); err != nil {
		n.close()
		return nil, err
	}
	return n, nil
}

// measure measures the quiet tenant for one interval, and adds the latencies to the result. others is the server on which the noisy
// tenants run meanwhile, or nil to measure without them.
func (n *neighbours) measure(ctx context.Context, others *neighbours, during time.Duration, result *neighboursCase) error {
	quiet := func() error {
		calls, err := n.beQuiet(ctx, during)
		result.slices = append(result.slices, calls)
		result.quietResult = resultOfQuiet(result.slices)
		return err
	}
	if others == nil {
		return quiet()
	}
	clients, err := startNoisy(ctx, others.noisy)
	if err != nil {
		return err
	}
	before, err := others.side.Server.Usage()
	if err = errors.Join(err, quiet()); err != nil {
		return errors.Join(err, clients.Kill())
	}
	after, err := others.side.Server.Usage()
	var work noisyResult
	err = errors.Join(err, clients.End(&work))
	work.CPU = after.CPU - before.CPU
	result.Noisy.add(work)
	return err
}

// neighbours is a node with one quiet tenant and three noisy ones, whose clients are in noisy.go.
type neighbours struct {
	side                    *harness.Side
	opsURL                  string
	quiet, ranging, listing *flotilla.Client
	noisy                   noisyConfig
}

func connectNeighbours(ctx context.Context, info harness.DevInfo, data string, writeLimit uint64) (*neighbours, error) {
	operator, err := harness.NewOperator(info, data)
	if err != nil {
		return nil, err
	}
	keys, err := harness.CreateTenants(ctx, operator,
		&adminv1.NewTenant{Name: "quiet", Plan: "standard"},
		&adminv1.NewTenant{Name: "flood", Plan: "standard", Limits: &flotillav1.Limits{RequestsPerSecond: writeLimit, RequestsBurst: writeLimit}},
		&adminv1.NewTenant{Name: "ranges", Plan: "unlimited"},
		&adminv1.NewTenant{Name: "listings", Plan: "unlimited"},
	)
	if err != nil {
		return nil, err
	}
	n := &neighbours{noisy: noisyConfig{FloodKey: keys[1], RangesKey: keys[2], ListingsKey: keys[3]}}
	if n.quiet, err = harness.ConnectOnce(info.APIURL, keys[0]); err != nil {
		return nil, err
	}
	if n.listing, err = harness.ConnectOnce(info.APIURL, keys[3]); err != nil {
		return nil, err
	}
	n.ranging, err = harness.ConnectOnce(info.APIURL, keys[2])
	return n, err
}

func (n *neighbours) close() {
	_ = n.quiet.Close()
	_ = n.ranging.Close()
	_ = n.listing.Close()
	n.side.Close()
}

func (n *neighbours) preload(ctx context.Context) error {
	kv, value := n.ranging.Namespace("default").KV, make([]byte, 256)
	return harness.InParallel(ctx, 64, rangedKeys, func(ctx context.Context, i int) error {
		_, err := kv.Put(ctx, rangedKey(i), value, nil)
		if err == nil && i < listedQueues {
			_, err = n.listing.Namespace("default").Queue(rangedKey(i)).Send(ctx, value, nil)
		}
		return err
	})
}

func rangedKey(i int) string { return fmt.Sprintf("key-%06d", i) }

// quietCalls holds the quiet tenant's calls during one measurement interval.
type quietCalls struct {
	reads, writes []time.Duration
	failed        int
	during        time.Duration
}

func resultOfQuiet(list []quietCalls) quietResult {
	r, during, made := quietResult{}, time.Duration(0), 0
	var all, reads, writes []harness.Quantiles
	for _, calls := range list {
		both := slices.Concat(calls.reads, calls.writes)
		all = append(all, harness.QuantilesOf(both))
		reads = append(reads, harness.QuantilesOf(calls.reads))
		writes = append(writes, harness.QuantilesOf(calls.writes))
		during += calls.during
		made += len(both)
		r.Failed += calls.failed
	}
	r.PerSecond = float64(made) / during.Seconds()
	r.Latency, r.Reads, r.Writes = medianOf(all), medianOf(reads), medianOf(writes)
	return r
}

// medianOf is the median of each quantile.
func medianOf(list []harness.Quantiles) harness.Quantiles {
	median := func(of func(harness.Quantiles) time.Duration) time.Duration {
		var times []time.Duration
		for _, q := range list {
			times = append(times, of(q))
		}
		return harness.QuantilesOf(times).P50
	}
	return harness.Quantiles{P50: median(func(q harness.Quantiles) time.Duration { return q.P50 }), P99: median(func(q harness.Quantiles) time.Duration { return q.P99 })}
}

// beQuiet runs the quiet tenant's open-loop load for the given time.
func (n *neighbours) beQuiet(ctx context.Context, during time.Duration) (quietCalls, error) {
	kv, value := n.quiet.Namespace("default").KV, make([]byte, 256)
	if _, err := kv.Put(ctx, "quiet-0", value, nil); err != nil { // opens the connection
		return quietCalls{}, err
	}
	var mu sync.Mutex
	var done quietCalls
	var calls sync.WaitGroup
	began := time.Now()
	ticker := time.NewTicker(time.Second / quietPerSecond)
	defer ticker.Stop()
	for i := 0; time.Since(began) < during && ctx.Err() == nil; i++ {
		<-ticker.C
		calls.Go(func() {
			key := fmt.Sprintf("quiet-%d", rand.IntN(1000))
			start := time.Now()
			var err error
			times := &done.writes
			if i%2 == 0 {
				_, err = kv.Put(ctx, key, value, nil)
			} else {
				times = &done.reads
				_, err = kv.Get(ctx, key, nil)
			}
			took := time.Since(start)
			mu.Lock()
			defer mu.Unlock()
			if err != nil && !errors.Is(err, flotilla.ErrKeyNotFound) {
				done.failed++
			}
			*times = append(*times, took)
		})
	}
	calls.Wait()
	done.during = time.Since(began)
	return done, ctx.Err()
}
