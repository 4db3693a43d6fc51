package store

import (
	"errors"
	"fmt"
	"io/fs"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/flotillakv/flotilla/internal/disk/fsync"
)

// quarantinedName is the directory of a damaged database that was replaced.
const quarantinedName = databaseName + ".damaged"

// OpenPlaceholder returns an empty in-memory store, for use when the real store is too damaged to open. Its Damage method returns
// the given error. The placeholder lets the node start, and ask the other nodes whether it is safe to replace the real store.
func OpenPlaceholder(damage *DamagedError) (*Store, error) {
	s, err := Open(Config{Dir: "placeholder", FS: vfs.NewMem(), CacheBytes: 1 << 20, HeadBytes: 1 << 20, MemTableBytes: memTableBytesMin})
	if err != nil {
		return nil, err
	}
	s.placeholder = true
	s.markDamaged(damage)
	return s, nil
}

// IsPlaceholder reports whether the store came from OpenPlaceholder.
func (s *Store) IsPlaceholder() bool { return s.placeholder }

// Quarantine durably moves the database of a closed store aside, so that Open creates an empty one. It replaces a database
// that was quarantined before.
func Quarantine(cfg Config) error {
	cfg = cfg.WithDefaults()
	dir := cfg.FS.PathJoin(cfg.Dir, databaseName)
	if _, err := cfg.FS.Stat(dir); errors.Is(err, fs.ErrNotExist) {
		return makeDir(cfg.FS, quarantinedDir(cfg)) // the empty directory records that a repair is in progress
	}
	if err := RemoveQuarantined(cfg); err != nil {
		return err
	}
	if err := cfg.FS.Rename(dir, quarantinedDir(cfg)); err != nil {
		return fmt.Errorf("move the damaged store aside: %w", err)
	}
	return fsync.DirWith(cfg.FS.OpenDir, cfg.Dir)
}

// HasQuarantined reports whether a quarantined database exists.
func HasQuarantined(cfg Config) bool {
	cfg = cfg.WithDefaults()
	_, err := cfg.FS.Stat(quarantinedDir(cfg))
	return err == nil
}

// RemoveQuarantined deletes the quarantined database, if there is one.
func RemoveQuarantined(cfg Config) error {
	cfg = cfg.WithDefaults()
	if err := cfg.FS.RemoveAll(quarantinedDir(cfg)); err != nil {
		return fmt.Errorf("delete the damaged store: %w", err)
	}
	return nil
}

func quarantinedDir(cfg Config) string { return cfg.FS.PathJoin(cfg.Dir, quarantinedName) }
