package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"time"
)

// backupSlice is the minimum length of a slice. Shorter backups are repeated.
const backupSlice = 4 * time.Second

// backupResult is the latency of puts over all slices.
type backupResult struct {
	Without quantiles `json:"without"`
	During  quantiles `json:"during"`
}

// measureBackup writes to a namespace at a fixed rate, in alternating slices with and without full backups of it.
func (b *bench) measureBackup(ctx context.Context) error {
	s, err := b.makeCluster("backup", b.opts.flotillaPath, b.opts.nodes)
	if err != nil {
		return err
	}
	defer s.discard()
	if err := b.startSide(ctx, s, 1); err != nil {
		return err
	}
	if _, err := awaitBalance(ctx, s.server); err != nil {
		return err
	}
	if err := preload(ctx, s, newData(b.opts.keys, b.opts.valueBytes), b.progress); err != nil {
		return err
	}
	slice := func(all *[]time.Duration, during func() error) error {
		if _, err := settle(ctx, s.server, b.opts.pause); err != nil {
			return err
		}
		times, err := callAtRate(ctx, b.opts.backup, during, func(ctx context.Context) error {
			_, err := s.client(0).Put(ctx, keyName(rand.IntN(b.opts.keys)), randomBytes(b.opts.valueBytes))
			return err
		})
		*all = append(*all, times...)
		return err
	}
	backUp := func() error { return b.repeatBackups(ctx, s) }
	var without, during []time.Duration
	for range b.opts.rounds {
		if err := errors.Join(slice(&without, func() error { return wait(ctx, backupSlice) }), slice(&during, backUp)); err != nil {
			return err
		}
	}
	r := &backupResult{Without: quantilesOf(without), During: quantilesOf(during)}
	b.report.Backup = r
	fmt.Fprintf(b.out, "p99 of puts: %s during a backup, %s without, ratio %s (p50: %s and %s)\n", latency(r.During.P99), latency(r.Without.P99),
		ratio(r.During.P99.Seconds(), r.Without.P99.Seconds()), latency(r.During.P50), latency(r.Without.P50))
	return b.diagnose(ctx, "backup", urlOf(s.server, "--listen-ops"), func() error { return slice(&during, backUp) })
}

// repeatBackups takes full backups for one slice. Each goes to a new location, so that none is incremental.
func (b *bench) repeatBackups(ctx context.Context, s *side) error {
	f := &fleet{bench: b, result: &fleetResult{Tenants: 1}}
	if err := f.connect(s.server.members()); err != nil {
		return err
	}
	for began := time.Now(); time.Since(began) < backupSlice; {
		dir, err := os.MkdirTemp(s.dir, "backups-")
		if err != nil {
			return err
		}
		if _, err := f.command(ctx, "a full backup", "backup", "create", "--all", filepath.Join(dir, "full")); err != nil {
			return err
		}
	}
	return nil
}
