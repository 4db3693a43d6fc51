package store

import (
	"bytes"
	"errors"
	"fmt"

	"github.com/cockroachdb/pebble/v2"

	"github.com/flotillakv/flotilla/shards/machine"
	"github.com/flotillakv/flotilla/tenancy"
)

// A Mismatch records that a shard's rows differ from those of other replicas. It is stored outside the shard, so snapshots and hashes
// do not include it. Destroy removes it.
//
//	| outvoted (1 B) | position |
type Mismatch struct {
	// Position is the start of a slice that differs: see View.HashSlice.
	Position []byte
	// Outvoted reports whether a quorum agrees on other rows.
	Outvoted bool
}

// Mismatch returns what SetMismatch has stored, or nil.
func (sh *Shard) Mismatch() (*Mismatch, error) {
	if err := sh.store.acquire(); err != nil {
		return nil, err
	}
	defer sh.store.release()
	value, closer, err := sh.store.db.Get(sh.mismatchKey())
	if errors.Is(err, pebble.ErrNotFound) {
		return nil, nil
	}
	if err != nil {
		return nil, fmt.Errorf("read the mismatch record of shard %d: %w", sh.id, err)
	}
	defer closer.Close()
	if len(value) == 0 {
		return nil, nil
	}
	return &Mismatch{Outvoted: value[0] == 1, Position: bytes.Clone(value[1:])}, nil
}

// SetMismatch stores a mismatch durably, or removes it if m is nil.
func (sh *Shard) SetMismatch(m *Mismatch) error {
	if stored, err := sh.Mismatch(); err != nil || stored == nil && m == nil {
		return err
	}
	if err := sh.store.acquire(); err != nil {
		return err
	}
	defer sh.store.release()
	var value []byte
	if m != nil {
		if value = append([]byte{0}, m.Position...); m.Outvoted {
			value[0] = 1
		}
	}
	if err := sh.store.db.Set(sh.mismatchKey(), value, pebble.NoSync); err != nil {
		return fmt.Errorf("write the mismatch record of shard %d: %w", sh.id, err)
	}
	sh.store.flusher.commits.Add(1)
	return sh.Flush()
}

func (sh *Shard) mismatchKey() []byte {
	return appendRow(nil, storeShard, tenancy.NamespaceID(sh.number), machine.TableState, []byte("mismatch"))
}
