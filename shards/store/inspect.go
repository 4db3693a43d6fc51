package store

import (
	"errors"
	"fmt"
	"io/fs"

	"github.com/cockroachdb/pebble/v2"
	"google.golang.org/protobuf/proto"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/shards/machine"
)

// Stored is a read-only view of a store that is being opened. It is valid until Config.Verify returns.
type Stored struct {
	// File is the path of the MANIFEST in use, or of the database's directory if there is no database.
	File string
	// AppliedIndex returns the index of the last Raft entry in a shard's state, or 0 for a shard without state.
	AppliedIndex func(shard uint64) (uint64, error)
}

// inspectCacheBytes is the block cache of the read-only open, which reads one row per shard.
const inspectCacheBytes = 8 << 20

// inspect checks the database in dir without changing it, and calls Config.Verify.
func (s *Store) inspect(dir string) (err error) {
	desc, err := pebble.Peek(dir, s.cfg.FS)
	if errors.Is(err, fs.ErrNotExist) || err == nil && !desc.Exists {
		return s.verify(Stored{File: dir, AppliedIndex: func(uint64) (uint64, error) { return 0, nil }})
	}
	if err != nil {
		return fmt.Errorf("find the MANIFEST: %w", err)
	}
	opts := s.options()
	opts.ReadOnly, opts.FS, opts.CacheSize, opts.EventListener = true, s.cfg.FS, inspectCacheBytes, nil
	db, err := pebble.Open(dir, opts)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, db.Close()) }()
	if _, err := readFormat(db); err != nil {
		return err
	}
	return s.verify(Stored{File: desc.ManifestFilename, AppliedIndex: func(shard uint64) (uint64, error) { return appliedIndex(db, shard) }})
}

func (s *Store) verify(stored Stored) error {
	if s.cfg.Verify == nil {
		return nil
	}
	return s.cfg.Verify(stored)
}

// appliedIndex reads the applied index from the state row that machine.Machine writes with every batch (R1).
func appliedIndex(db *pebble.DB, shard uint64) (uint64, error) {
	if shard < 1 || shard > MaxShardID {
		return 0, &InvalidShardError{Shard: shard}
	}
	value, closer, err := db.Get(appendRow(nil, uint32(shard), 0, machine.TableState, nil))
	if errors.Is(err, pebble.ErrNotFound) {
		return 0, nil
	}
	if err != nil {
		return 0, fmt.Errorf("read the state of shard %d: %w", shard, err)
	}
	defer closer.Close()
	var state internalv1.ShardState
	if err := proto.Unmarshal(value, &state); err != nil {
		return 0, fmt.Errorf("decode the state of shard %d: %w", shard, err)
	}
	return state.GetAppliedIndex(), nil
}
