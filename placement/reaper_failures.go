package placement

import (
	"log/slog"
	"time"
)

// warnAfter is how long a cleanup may keep failing before a warning is logged. Shorter failures are normal during a failover.
const warnAfter = 5 * time.Minute

// cleanupFailures logs the failures of the reaper's cleanups.
type cleanupFailures struct {
	log *slog.Logger
	// since has the time of the first failure, or of the last warning, of each cleanup that is failing.
	since map[string]time.Time
}

func newCleanupFailures(log *slog.Logger) *cleanupFailures {
	return &cleanupFailures{log: log, since: make(map[string]time.Time)}
}

// record notes the result of a cleanup, and logs a warning if it has been failing for warnAfter.
func (f *cleanupFailures) record(what string, err error) {
	since, failing := f.since[what]
	switch {
	case err == nil:
		delete(f.since, what)
	case failing && time.Since(since) >= warnAfter:
		f.log.Warn("catalog cleanup keeps failing", "of", what, "err", err)
		f.since[what] = time.Now()
	default:
		f.log.Debug("catalog cleanup failed", "of", what, "err", err)
		if !failing {
			f.since[what] = time.Now()
		}
	}
}
