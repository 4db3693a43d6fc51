package watchers

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/flotillakv/flotilla/tests/bench/internal/harness"
)

// A deployment replaces the first instances of a service one by one: it registers a new instance, and then deregisters an old one.
const (
	instances, manyInstances = 1000, 10_000
	replaced                 = 30
	warmUpChanges            = 10
	replaceEvery             = 200 * time.Millisecond
)

type deployResult struct {
	Server    string `json:"server"`
	Instances int    `json:"instances"`
	// Bytes is what one watcher receives for one replacement.
	Bytes int64 `json:"bytes"`
	// CPU is the server's CPU time during the deployment. IdleCPU is that of an equal time without changes, in which leases are
	// still renewed.
	CPU     time.Duration `json:"cpu_ns"`
	IdleCPU time.Duration `json:"idle_cpu_ns"`
	// Staleness is the time from the start of a deregistration until a watcher has seen it.
	Staleness  harness.Quantiles `json:"staleness"`
	Memory     harness.Memory    `json:"memory"`
	Rejections uint64            `json:"rejections"`
}

type serviceWatcher func(ctx context.Context, ready func(), removed func(number int)) error

// measureDeploys compares a deployment on both servers.
func (b *Scenario) measureDeploys(ctx context.Context) error {
	first := len(b.report.Deploys)
	for _, other := range []bool{false, true} {
		err := b.withFleet(ctx, "deploy", other, func(f *fleet) error {
			return b.deploy(f, instances, func() (serviceWatcher, error) { return f.watchService, nil })
		})
		if err != nil {
			return err
		}
	}
	b.printDeploys("a deployment", b.report.Deploys[first:])
	return nil
}

// measureScale compares a deployment of a service with that of one that is ten times as large.
func (b *Scenario) measureScale(ctx context.Context) error {
	first := len(b.report.Deploys)
	for _, count := range []int{instances, manyInstances} {
		err := b.withFleet(ctx, "scale-"+strconv.Itoa(count), false, func(f *fleet) error {
			s, _ := f.system.(*flotillaSystem)
			return b.deploy(f, count, func() (serviceWatcher, error) {
				version, numbers, err := s.firstInstances(f.ctx)
				return func(ctx context.Context, ready func(), removed func(int)) error {
					return s.watchWire(ctx, version, numbers, ready, removed)
				}, err
			})
		})
		if err != nil {
			return err
		}
	}
	b.printDeploys("a deployment, with watchers that keep no list", b.report.Deploys[first:])
	return nil
}

func (b *Scenario) deploy(f *fleet, count int, prepare func() (serviceWatcher, error)) error {
	deregister, err := f.registerAll(count)
	if err != nil {
		return err
	}
	watch, err := prepare()
	if err != nil {
		return err
	}
	var began [replaced]atomic.Int64
	var seen atomic.Int64
	staleness := make([]time.Duration, b.Opts.Watchers*replaced)
	err = f.startWatchers(b.Opts.Watchers, func(i int, ready func()) error {
		return watch(f.ctx, ready, func(number int) {
			staleness[i*replaced+number] = time.Since(time.Unix(0, began[number].Load()))
			seen.Add(1)
		})
	})
	if err == nil {
		err = warmUp(f, count+replaced)
	}
	b.Progress.Say("%s: replace %d of %d instances", f.side.Name, replaced, count)
	if err = errors.Join(err, harness.Wait(f.ctx, settleTime)); err != nil {
		return err
	}
	rejectedBefore, err := f.rejections(f.ctx)
	if err != nil {
		return err
	}

	busy, err := f.measure(func() error {
		var replacing sync.WaitGroup
		defer replacing.Wait()
		for number := range replaced {
			replacing.Go(func() {
				_, err := f.register(f.ctx, count+number)
				began[number].Store(time.Now().UnixNano())
				if err = errors.Join(err, deregister[number](f.ctx)); err != nil {
					f.cancel(err)
				}
			})
			_ = harness.Wait(f.ctx, replaceEvery) // until returns the error
		}
		return f.until("the watchers to see the deployment", func() bool { return int(seen.Load()) == len(staleness) })
	})
	if err != nil {
		return err
	}
	rejected, err := f.rejections(f.ctx)
	if err != nil {
		return err
	}
	idle, err := f.measure(func() error { return harness.Wait(f.ctx, busy.took) })
	b.report.Deploys = append(b.report.Deploys, deployResult{
		Server: f.side.Name, Instances: count, Bytes: busy.bytes / int64(len(staleness)), CPU: busy.cpu, IdleCPU: idle.cpu,
		Staleness: harness.QuantilesOf(staleness), Memory: busy.memory, Rejections: rejected - min(rejectedBefore, rejected),
	})
	return err
}

// warmUp adds and removes an instance a few times. This process then has the memory that the lists of all watchers need. In a virtual
// machine, getting it from the kernel can take seconds.
func warmUp(f *fleet, number int) error {
	for range warmUpChanges {
		deregister, err := f.register(f.ctx, number)
		if err != nil {
			return err
		}
		if err := errors.Join(harness.Wait(f.ctx, 2*replaceEvery), deregister(f.ctx), harness.Wait(f.ctx, 2*replaceEvery)); err != nil {
			return err
		}
	}
	return nil
}

func (b *Scenario) printDeploys(title string, results []deployResult) {
	fmt.Fprintf(b.Out, "\n%s: %d instances are replaced under %s watchers\n", title, replaced, harness.Thousands(float64(b.Opts.Watchers)))
	var table harness.Table
	table.Row("server", "instances", "bytes per watcher and replacement", "CPU", "CPU if idle", "staleness p50", "p99", "RSS", "peak", "rejections")
	for _, r := range results {
		table.Row(r.Server, harness.Thousands(float64(r.Instances)), harness.Thousands(float64(r.Bytes)), harness.Latency(r.CPU), harness.Latency(r.IdleCPU),
			harness.Latency(r.Staleness.P50), harness.Latency(r.Staleness.P99), harness.Megabytes(r.Memory.RSS), harness.Megabytes(r.Memory.Peak),
			strconv.FormatUint(r.Rejections, 10))
	}
	table.Print(b.Out)
}
