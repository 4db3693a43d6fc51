package store

import (
	"fmt"
	"log/slog"
	"time"

	"github.com/cockroachdb/pebble/v2"

	"github.com/flotillakv/flotilla/internal/pacing"
)

const (
	// rewriteCheckInterval is how often awaitRewrite checks Pebble's progress.
	rewriteCheckInterval = 50 * time.Millisecond
	// rewriteStallMax is how long awaitRewrite waits without progress. An older snapshot that is still open prevents the rewrite.
	rewriteStallMax = 15 * time.Second
)

// FinishRestores makes the restores that only wait for the rewrite of large values return now.
func (s *Store) FinishRestores() { s.rewriteInterrupts.Add(1) }

// awaitRewrite waits until Pebble has moved a restored shard's large values to blob files (see markForRewrite). Until then, deleting
// them takes seconds per gigabyte, which would stall the shard if this replica led it. A replica cannot lead while it restores.
func (sh *Shard) awaitRewrite(stop <-chan struct{}) error {
	s, span := sh.store, sh.span()
	interrupts := s.rewriteInterrupts.Load()
	s.pace.awaited.Add(1)
	defer s.pace.awaited.Add(-1)

	inShard := pebble.WithKeyRangeFilter(span.Start, span.End)
	levels, err := s.db.SSTables(inShard, pebble.WithProperties())
	if err != nil {
		return fmt.Errorf("list the restored tables: %w", err)
	}
	marked := make(map[uint64]bool)
	for _, table := range levels[lowestLevel] {
		marked[uint64(table.FileNum)] = !table.Virtual && 10*table.Properties.NumDeletions > table.Properties.NumEntries
	}

	for before, progressed := 0, time.Now(); ; {
		left := 0
		for _, table := range levels[lowestLevel] {
			if marked[uint64(table.FileNum)] {
				left++
			}
		}
		switch {
		case left == 0:
			return nil
		case left != before:
			before, progressed = left, time.Now()
		case time.Since(progressed) > rewriteStallMax, s.rewriteInterrupts.Load() != interrupts:
			s.log.Info("large values of a restored shard will be rewritten in the background", slog.Uint64("shard_id", sh.id), slog.Int("tables", left))
			return nil
		}
		if !pacing.SleepOrStop(stop, rewriteCheckInterval) {
			return nil // the data is already replaced
		}
		if levels, err = s.db.SSTables(inShard); err != nil {
			return fmt.Errorf("list the restored tables: %w", err)
		}
	}
}
