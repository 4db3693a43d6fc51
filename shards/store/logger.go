package store

import (
	"errors"
	"fmt"
	"log/slog"

	"github.com/cockroachdb/pebble/v2"
)

// engineLogger forwards Pebble's log to the store's logger. Pebble's info messages are logged at debug level.
type engineLogger struct{ store *Store }

// Infof implements pebble.Logger.
func (l *engineLogger) Infof(format string, args ...any) {
	l.store.log.Debug("storage engine", slog.String("text", fmt.Sprintf(format, args...)))
}

// Errorf implements pebble.Logger.
func (l *engineLogger) Errorf(format string, args ...any) {
	l.store.log.Error("storage engine", slog.String("text", fmt.Sprintf(format, args...)))
}

// Fatalf implements pebble.Logger. Pebble requires that Fatalf never returns, and may be holding locks during the call. Fatalf
// therefore reports the error through Store.fail, and then blocks forever.
func (l *engineLogger) Fatalf(format string, args ...any) {
	l.store.fail(&FatalError{Reason: fmt.Sprintf(format, args...)})
	select {}
}

// fail handles a fatal database error. It calls Config.OnFatal, and makes all callers that wait for a flush return the error. If
// the store is still being opened, Open returns the error and OnFatal is not called. Only the first call has an effect.
func (s *Store) fail(err error) {
	s.fatalOnce.Do(func() {
		s.flusher.fail(err)
		s.mu.RLock()
		defer s.mu.RUnlock()
		if !s.opened {
			s.unopened <- err
			return
		}
		s.log.Error("the database cannot continue", slog.Any("err", err))
		s.cfg.OnFatal(err)
	})
}

// eventListener returns the callbacks for Pebble's flush, failure and stall events. Pebble calls them with its locks held.
func (s *Store) eventListener(compactions *scheduler) *pebble.EventListener {
	return &pebble.EventListener{
		FlushBegin: func(pebble.FlushInfo) { s.flushRace.begun.Add(1) },
		FlushEnd: func(info pebble.FlushInfo) {
			s.flushRace.flushEnded(info.Err == nil)
			s.flusher.ended(info.Err)
		},
		// Without this listener, Pebble would treat a corrupt block as a fatal error. With it, only the affected read fails.
		DataCorruption: func(info pebble.DataCorruptionInfo) {
			s.markDamaged(&DamagedError{File: info.Path, Reason: reasonCorruptBlock})
		},
		BlobFileRewriteBegin: func(info pebble.BlobFileRewriteInfo) { s.rewriting.Store(&info.Input) },
		// Pebble does not report a failed blob rewrite to BackgroundError, so check for damage here.
		BlobFileRewriteEnd: func(info pebble.BlobFileRewriteInfo) { s.NoteDamage(info.Err) },
		BackgroundError: func(err error) {
			if errors.Is(err, pebble.ErrCancelledCompaction) {
				return // the store is closing, or a shard was replaced or removed and Pebble will repeat the flush or compaction
			}

			s.flusher.backgroundError(err)
			if s.NoteDamage(err) {
				compactions.backOff()
				return
			}
			s.log.Error("storage engine background work failed", slog.String("err", err.Error())) // slog.Any would print a stack trace
		},
		DiskSlow: func(info pebble.DiskSlowInfo) {
			s.log.Warn("slow disk", slog.String("text", info.String()))
		},
		WriteStallBegin: func(info pebble.WriteStallBeginInfo) {
			s.stalls.Add(1)
			s.log.Warn("storage engine is stalling writes", slog.String("reason", info.Reason))
		},
	}
}
