package store

import (
	"github.com/cockroachdb/pebble/v2"

	"github.com/flotillakv/flotilla/internal/work"
	"github.com/flotillakv/flotilla/shards/mvcc"
)

// A version's metadata is stored in front of its value, so Pebble moves both to a blob file. This file finds the metadata that a
// scan needs without reading that file.

// Pebble keeps a three-bit attribute with the reference to a separated value. For a version without a lease, the attribute is the
// size of the metadata minus attributeOffset, which is all that a deletion needs. Zero means unknown.
const (
	attributeOffset = 3
	attributeMax    = 7
)

// attributeOf implements pebble.ShortAttributeExtractor. Only the attributes of versions are ever read.
func attributeOf(key []byte, _ int, stored []byte) (pebble.ShortAttribute, error) {
	if splitKey(key) == len(key) {
		return 0, nil
	}
	if v, err := mvcc.DecodeVersion(stored); err == nil && !v.Tombstone && v.Lease == 0 {
		if attribute := len(stored) - len(v.Value) - attributeOffset; attribute <= attributeMax {
			return pebble.ShortAttribute(attribute), nil
		}
	}
	return 0, nil
}

// valueInfo is what is known about a stored version without loading it.
type valueInfo struct {
	bytes     int
	separated bool
	attribute pebble.ShortAttribute
}

func infoOf(it *pebble.Iterator) valueInfo {
	lazy := it.LazyValue()
	attribute, separated := lazy.TryGetShortAttribute()
	return valueInfo{bytes: lazy.Len(), separated: separated, attribute: attribute}
}

// Head implements mvcc.HeadIterator.
func (v *versionIterator) Head(need mvcc.Detail) (mvcc.Head, error) { return v.head(need, v.Value) }

// Head implements mvcc.HeadIterator.
func (d *versionsDown) Head(need mvcc.Detail) (mvcc.Head, error) { return d.head(need, d.Value) }

// StoredBytes implements mvcc.HeadIterator.
func (v *versionIterator) StoredBytes() int { return v.info.bytes }

func (v *versionIterator) head(need mvcc.Detail, load func() ([]byte, error)) (mvcc.Head, error) {
	if v.it == nil {
		return mvcc.Head{}, errNotPositioned
	}
	state := v.skip.state
	decode := func() (mvcc.Head, error) {
		stored, err := load()
		if err != nil {
			return mvcc.Head{}, err
		}
		state.skipped += len(stored) / work.UnitBytes
		return mvcc.HeadOf(v.rev, stored)
	}
	switch {
	case !v.info.separated || v.info.bytes <= mvcc.TombstoneBytes:
		return decode()
	case need == mvcc.DetailRevision:
		return mvcc.Head{Exists: true, ModRevision: v.rev}, nil
	case need == mvcc.DetailSize && v.info.attribute != 0:
		return mvcc.Head{Exists: true, ModRevision: v.rev, ValueBytes: v.info.bytes - attributeOffset - int(v.info.attribute)}, nil
	}

	s := state.shard.store
	key := s.heads.Key(v.current, s.recents.hash(v.current))
	// A key and a revision identify a version, unless the data was replaced after the view was opened.
	if head, ok := s.heads.Find(key); ok && head.ModRevision == v.rev && (v.view == nil || state.shard.newest().Unreplaced(&v.view.seen)) {
		return head, nil
	}
	head, err := decode()
	if err == nil && v.view == nil && v.isNewest && v.skip.changes == state.changes {
		s.heads.Put(key, head)
	}
	return head, err
}
