package store

import (
	"bytes"

	"github.com/cockroachdb/pebble/v2"

	"github.com/flotillakv/flotilla/shards/machine"
	"github.com/flotillakv/flotilla/shards/mvcc"
	"github.com/flotillakv/flotilla/shards/work"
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

// Head implements mvcc.VersionIterator.
func (v *versionIterator) Head(need mvcc.Detail) (mvcc.Head, error) { return v.head(need, v.Value) }

// Head implements mvcc.VersionIterator.
func (d *versionsDown) Head(need mvcc.Detail) (mvcc.Head, error) { return d.head(need, d.Value) }

// StoredBytes implements mvcc.VersionIterator.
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
	var head mvcc.Head
	var err error
	if b, ok := v.from.(*Batch); ok {
		head, err = b.storedHead(v.current, v.rev, v.info, true)
	}
	if err == nil && !head.Exists {
		head, err = decode()
	}
	if err == nil && need == mvcc.DetailHead && v.view == nil && v.isNewest && v.skip.changes == state.changes {
		s.heads.Put(key, head)
	}
	return head, err
}

// headAt returns the metadata of a version that a lookup has found.
func (b *Batch) headAt(found versionLocation) (mvcc.Head, error) {
	if found.it != nil {
		key := found.it.Key()
		head, err := b.storedHead(key[:splitKey(key)], found.rev, infoOf(found.it), false)
		if err != nil || head.Exists {
			return head, err
		}
		if found.stored, err = found.it.ValueAndErr(); err != nil {
			return mvcc.Head{}, err
		}
	}
	b.skipped += len(found.stored) / work.UnitBytes
	return mvcc.HeadOf(found.rev, found.stored)
}

// storedHead reads a version's row in machine.TableHeads. It returns the zero Head if there is none, or if the value is already in
// memory. A separated version was committed before the batch began, so the batch's own writes do not matter.
func (b *Batch) storedHead(prefix []byte, rev mvcc.Revision, info valueInfo, scanning bool) (head mvcc.Head, err error) {
	if !info.separated || info.bytes < machine.LargeVersionBytes {
		return head, nil
	}
	h := &b.headRows
	if h.it == nil { // sharing an iterator with the versions would reopen tables at every lookup
		options := b.shard.iterOptions()
		if h.it, err = b.shard.store.db.NewIter(&options); err != nil {
			return head, err
		}
	}
	h.key = append(append(h.key[:0], prefix[:namespaceBytes]...), byte(machine.TableHeads))
	h.key = append(machine.AppendHeadKey(h.key, rowKey(prefix), rev), sentinel)
	row, ok, err := h.find(scanning)
	if err != nil || !ok {
		return head, err
	}
	head, err = mvcc.HeadOf(rev, row)
	head.ValueBytes = info.bytes - len(row)
	return head, err
}

// headLookups finds a batch's rows in machine.TableHeads.
type headLookups struct {
	it         *pebble.Iterator // opened on first use
	key, limit []byte
	// canStep is set while the iterator is on a row that a scan has found.
	canStep bool
	// sparse is set once a step has passed more than headStepRowsMax deleted rows. The batch then only seeks.
	sparse bool
}

const headStepRowsMax = 64

// find returns the row at h.key. For a scan, it first tries the row after the previous result, which is much cheaper than a seek.
func (h *headLookups) find(scanning bool) (value []byte, ok bool, err error) {
	if !scanning || h.sparse {
		h.canStep = false
		return findRow(h.it, h.key)
	}
	h.limit = append(append(h.limit[:0], h.key...), sentinel)
	if h.canStep {
		points := pointsOf(h.it)
		ok = h.found(h.it.NextWithLimit(h.limit))
		h.sparse = pointsOf(h.it)-points > headStepRowsMax
	}
	if h.canStep = ok || h.found(h.it.SeekGEWithLimit(h.key, h.limit)); !h.canStep {
		return nil, false, h.it.Error()
	}
	value, err = h.it.ValueAndErr()
	return value, err == nil, err
}

func (h *headLookups) found(state pebble.IterValidityState) bool {
	return state == pebble.IterValid && bytes.Equal(h.it.Key(), h.key)
}
