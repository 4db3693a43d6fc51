package compare

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/flotillakv/flotilla/tests/bench/internal/harness"
)

// withSides starts both servers without data, calls do, and then stops them and deletes their data.
func (b *Scenario) withSides(ctx context.Context, do func(harness.Both[*harness.Side]) error) error {
	ours, err := b.MakeFlotilla("flotilla")
	if err != nil {
		return err
	}
	defer ours.Discard()
	if b.Opts.Traces > 0 {
		stop, err := harness.SendTraces(ours.Server, b.Opts.Traces)
		if err != nil {
			return err
		}
		defer stop() //nolint:errcheck // the collector discards all spans anyway
	}
	if b.Opts.Scrub > 0 {
		for _, member := range ours.Server.Members() {
			member.Args = append(member.Args, "--scrub-interval", b.Opts.Scrub.String())
		}
	}
	theirs, err := b.MakeOther(b.Opts.Other())
	if err != nil {
		return err
	}
	defer theirs.Discard()
	err = b.StartSide(ctx, ours, b.Opts.FlotillaClients)
	if err == nil && b.Opts.Scrub > 0 {
		b.Progress.Say("wait for the first scrub")
		first := min(b.Opts.Scrub, 5*time.Minute)
		b.FirstScrub = time.Now().Add(first)
		err = harness.Wait(ctx, first/2) // so that the other side's first scrub starts after the measurement
	}
	err = errors.Join(err, b.StartSide(ctx, theirs, b.Opts.EtcdClients))
	if err != nil {
		return err
	}

	return do(harness.Both[*harness.Side]{Flotilla: ours, Etcd: theirs})
}

// Measure runs both servers under the same load and prints the results.
func (b *Scenario) Measure(ctx context.Context) error {
	return b.withSides(ctx, func(sides harness.Both[*harness.Side]) error { return b.compareSides(ctx, sides) })
}

func (b *Scenario) compareSides(ctx context.Context, sides harness.Both[*harness.Side]) error {
	d := harness.NewData(b.Opts.Keys, b.Opts.ValueBytes)
	d.Spread = b.Opts.Spread
	if err := b.noteMemory("empty", sides); err != nil {
		return err
	}
	if err := b.preload(ctx, sides, d); err != nil {
		return err
	}
	if err := b.noteMemory("after preload", sides); err != nil {
		return err
	}
	if err := harness.Wait(ctx, time.Until(b.FirstScrub)); err != nil {
		return err
	}
	for _, w := range b.Opts.Workloads {
		for _, callers := range b.Opts.Callers {
			row, err := b.measureWorkload(ctx, sides, d, w, callers)
			if err != nil {
				return err
			}
			b.report.Comparison = append(b.report.Comparison, row)
		}
	}
	if len(b.Opts.Workloads) > 0 {
		if err := b.noteMemory("after the run", sides); err != nil {
			return err
		}
	}
	if b.Opts.Steady > 0 {
		if err := b.measureSteady(ctx, sides, d); err != nil {
			return err
		}
	}
	if b.Opts.Watches > 0 {
		if err := b.measureFanOut(ctx, sides, d); err != nil {
			return err
		}
	}
	if b.Opts.IdleWatches > 0 {
		if err := b.measureIdleWatches(ctx, sides); err != nil {
			return err
		}
	}
	if b.Opts.Restart {
		if err := b.measureRestart(ctx, sides); err != nil {
			return err
		}
	}
	b.report.printComparison(b.Out, b.Opts)
	return nil
}

// preload writes all keys to both servers.
func (b *Scenario) preload(ctx context.Context, sides harness.Both[*harness.Side], d harness.Data) error {
	for _, s := range sides.List() {
		if err := harness.Preload(ctx, s, d, b.Progress); err != nil {
			return err
		}
	}
	return nil
}

// measureWorkload measures one workload with one number of callers.
func (b *Scenario) measureWorkload(ctx context.Context, sides harness.Both[*harness.Side], d harness.Data, w harness.Workload, n int) (row comparison, err error) {
	var callers harness.Both[[]*harness.Caller]
	for i, s := range sides.List() {
		*callers.At(i) = harness.NewCallers(s, d, n)
		if err := harness.PrepareCallers(ctx, w, *callers.At(i)); err != nil {
			return row, fmt.Errorf("prepare %s of %s: %w", w.Name, s.Name, err)
		}
		if _, err := harness.RunSlice(ctx, s, w, *callers.At(i), b.Opts.WarmUp); err != nil {
			return row, err
		}
		if _, err := harness.Settle(ctx, s.Server, b.Opts.Pause); err != nil {
			return row, err
		}
	}
	var results harness.Both[[]harness.SliceResult]
	for range b.Opts.Rounds {
		for i, s := range sides.List() {
			r, err := harness.RunSlice(ctx, s, w, *callers.At(i), b.Opts.Slice)
			if err != nil {
				return row, err
			}
			putOff, err := harness.Settle(ctx, s.Server, b.Opts.Pause)
			if err != nil {
				return row, err
			}
			r.ServerCPU += putOff
			*results.At(i) = append(*results.At(i), r)
		}
	}
	row = comparison{
		Workload: w.Name, Callers: n, Keys: d.Keys, ValueBytes: d.ValueBytes,
		Flotilla: harness.Summarize(results.Flotilla), Etcd: harness.Summarize(results.Etcd),
	}
	b.Progress.Say("%s, %d callers: flotilla %s/s, %s %s/s", w.Name, n,
		harness.Thousands(row.Flotilla.OpsPerSecond), b.Opts.Other(), harness.Thousands(row.Etcd.OpsPerSecond))
	for i, s := range sides.List() {
		if b.Opts.ProfileDir != "" {
			if err := b.Profile(ctx, s, w, *callers.At(i)); err != nil {
				return row, err
			}
		}
		if err := harness.FinishCallers(ctx, w, *callers.At(i)); err != nil {
			return row, fmt.Errorf("finish %s of %s: %w", w.Name, s.Name, err)
		}
	}
	return row, nil
}

// noteMemory records the current memory use of both servers.
func (b *Scenario) noteMemory(moment string, sides harness.Both[*harness.Side]) error {
	row := memoryRow{Moment: moment}
	for i, s := range sides.List() {
		u, err := s.Server.Usage()
		if err != nil {
			return err
		}
		disk, err := harness.DiskBytes(s.Server.Dir)
		if err != nil {
			return err
		}
		*row.At(i) = footprint{Memory: u.Memory, Disk: disk}
	}
	b.report.Memory = append(b.report.Memory, row)
	return nil
}
