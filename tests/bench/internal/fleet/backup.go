package fleet

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"time"

	"github.com/flotillakv/flotilla/tests/bench/internal/harness"
)

// backupSlice is the minimum duration of one measurement. Backups are repeated until this time has passed.
const backupSlice = 4 * time.Second

// backupResult holds the put latencies with and without a running backup.
type backupResult struct {
	Without harness.Quantiles `json:"without"`
	During  harness.Quantiles `json:"during"`
}

// MeasureBackup measures how full backups affect put latency. It writes to a namespace at a fixed rate, and alternates between
// intervals with and without backups.
func (b *Scenario) MeasureBackup(ctx context.Context) error {
	s, err := b.MakeCluster("backup", b.Opts.FlotillaPath, b.Opts.Nodes)
	if err != nil {
		return err
	}
	defer s.Discard()
	if err := b.StartSide(ctx, s, 1); err != nil {
		return err
	}
	if _, err := harness.AwaitBalance(ctx, s.Server); err != nil {
		return err
	}
	if err := harness.Preload(ctx, s, harness.NewData(b.Opts.Keys, b.Opts.ValueBytes), b.Progress); err != nil {
		return err
	}
	slice := func(all *[]time.Duration, during func() error) error {
		if _, err := harness.Settle(ctx, s.Server, b.Opts.Pause); err != nil {
			return err
		}
		times, err := harness.CallAtRate(ctx, b.Opts.Backup, during, func(ctx context.Context) error {
			_, err := s.Client(0).Put(ctx, harness.KeyName(rand.IntN(b.Opts.Keys)), harness.RandomBytes(b.Opts.ValueBytes))
			return err
		})
		*all = append(*all, times...)
		return err
	}
	backUp := func() error { return b.repeatBackups(ctx, s) }
	var without, during []time.Duration
	for range b.Opts.Rounds {
		if err := errors.Join(slice(&without, func() error { return harness.Wait(ctx, backupSlice) }), slice(&during, backUp)); err != nil {
			return err
		}
	}
	r := &backupResult{Without: harness.QuantilesOf(without), During: harness.QuantilesOf(during)}
	b.report.Backup = r
	fmt.Fprintf(b.Out, "p99 of puts: %s during a backup, %s without, ratio %s (p50: %s and %s)\n", harness.Latency(r.During.P99), harness.Latency(r.Without.P99),
		harness.Ratio(r.During.P99.Seconds(), r.Without.P99.Seconds()), harness.Latency(r.During.P50), harness.Latency(r.Without.P50))
	return b.Diagnose(ctx, "backup", harness.URLOf(s.Server, "--listen-ops"), func() error { return slice(&during, backUp) })
}

// repeatBackups takes full backups for one measurement interval. Each goes to a new location, so that none is incremental.
func (b *Scenario) repeatBackups(ctx context.Context, s *harness.Side) error {
	f := &fleet{Scenario: b, result: &fleetResult{Tenants: 1}}
	if err := f.connect(s.Server.Members()); err != nil {
		return err
	}
	for began := time.Now(); time.Since(began) < backupSlice; {
		dir, err := os.MkdirTemp(s.Dir, "backups-")
		if err != nil {
			return err
		}
		if _, err := f.command(ctx, "a full backup", "backup", "create", "--all", filepath.Join(dir, "full")); err != nil {
			return err
		}
	}
	return nil
}
