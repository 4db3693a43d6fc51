package watchers

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/flotillakv/flotilla/tests/bench/internal/harness"
)

const (
	outageTime = 20 * time.Second
	// recoveryTime is long enough for all clients to reconnect, and for instances whose leases have expired to register again.
	recoveryTime = 25 * time.Second
)

type outageResult struct {
	Server string `json:"server"`
	// Bytes is what all watchers receive from the server's restart until they have seen a change after recoveryTime.
	Bytes int64         `json:"bytes"`
	CPU   time.Duration `json:"cpu_ns"`
}

func (b *Scenario) measureOutages(ctx context.Context) error {
	for _, other := range []bool{false, true} {
		if err := b.withFleet(ctx, "outage", other, b.outage); err != nil {
			return err
		}
	}
	fmt.Fprintf(b.Out, "\n%s watchers of %s instances reconnect after an outage of %v\n", harness.Thousands(float64(b.Opts.Watchers)), harness.Thousands(instances), outageTime)
	var table harness.Table
	table.Row("server", "kB for all watchers", "CPU")
	for _, r := range b.report.Outages {
		table.Row(r.Server, harness.Thousands(float64(r.Bytes)/1e3), harness.Latency(r.CPU))
	}
	table.Print(b.Out)
	return nil
}

func (b *Scenario) outage(f *fleet) error {
	deregister, err := f.registerAll(instances)
	if err != nil {
		return err
	}
	var current atomic.Int64
	err = f.startWatchers(b.Opts.Watchers, func(_ int, ready func()) error {
		return f.watchService(f.ctx, ready, func(number int) {
			if number == 0 {
				current.Add(1)
			}
		})
	})
	b.Progress.Say("%s: stop the server for %v", f.side.Name, outageTime)
	if err = errors.Join(err, harness.Wait(f.ctx, settleTime)); err != nil {
		return err
	}
	f.side.Server.KillOne()
	if err := harness.Wait(f.ctx, outageTime); err != nil {
		return err
	}
	received := f.received.Load()
	if _, err := f.side.Server.Start(f.ctx); err != nil {
		return err
	}
	b.Progress.Say("%s: let the fleet reconnect", f.side.Name)
	if err := errors.Join(harness.Wait(f.ctx, recoveryTime), deregister[0](f.ctx)); err != nil {
		return err
	}
	if err := f.until("the watchers to reconnect", func() bool { return int(current.Load()) == b.Opts.Watchers }); err != nil {
		return err
	}
	usage, err := f.side.Server.Usage()
	b.report.Outages = append(b.report.Outages, outageResult{f.side.Name, f.received.Load() - received, usage.CPU})
	return err
}
