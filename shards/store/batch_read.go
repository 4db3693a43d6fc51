package store

import (
	"errors"
	"fmt"
	"math"
	"slices"

	"github.com/cockroachdb/pebble/v2"

	"github.com/flotillakv/flotilla/shards/fault"
	"github.com/flotillakv/flotilla/shards/machine"
	"github.com/flotillakv/flotilla/shards/mvcc"
	"github.com/flotillakv/flotilla/tenancy"
)

func (b *Batch) hash(prefix []byte) uint64 { return b.shard.store.recents.hash(prefix) }

// committedState returns the iterator for looking up a key that the batch has not written.
func (b *Batch) committedState(prefix []byte, hash uint64) (*pebble.Iterator, error) {
	if b.isDropped(prefix) {
		return b.mergedState()
	}
	if b.committed.all == nil {
		var err error
		if b.committed, err = b.shard.newLookups(); err != nil {
			return nil, err
		}
	}
	return b.committed.iterator(b.shard, prefix, hash)
}

// index prepares the batch for iterators. It adds the pending writes, and converts the Pebble batch to an indexed one.
func (b *Batch) index() error {
	if err := b.joinPending(); err != nil || b.indexed {
		return err
	}
	indexed := b.shard.store.db.NewIndexedBatch()
	if err := indexed.Apply(b.writes, nil); err != nil {
		return fmt.Errorf("index a batch: %w", err)
	}
	b.writes, b.plain, b.indexed = indexed, b.writes, true
	return nil
}

// mergedState returns an iterator over the committed state merged with the batch, for lookups that the overlay cannot resolve.
func (b *Batch) mergedState() (*pebble.Iterator, error) {
	if err := b.index(); err != nil {
		return nil, err
	}
	options := b.shard.iterOptions()
	if b.merged != nil {
		b.merged.SetOptions(&options) // refreshes the iterator, so that it sees the batch's latest writes
		return b.merged, nil
	}
	var err error
	b.merged, err = b.writes.NewIter(&options)
	return b.merged, err
}

func (b *Batch) prepareScan() (*scanState, error) {
	if b.err != nil {
		return nil, b.err
	}
	return &b.scanState, b.joinRows() // pending rows are not reflected in the spans
}

func (b *Batch) openScan(lower, upper []byte) (*pebble.Iterator, error) {
	if b.err != nil {
		return nil, b.err
	}
	options := pebble.IterOptions{LowerBound: lower, UpperBound: upper}
	if b.Empty() { // an empty batch can read the database directly, without being indexed
		return b.shard.store.db.NewIter(&options)
	}
	if err := b.index(); err != nil {
		return nil, err
	}
	if it := b.idle.take(); it != nil {
		it.SetOptions(&options) // also refreshes the iterator, so that it sees the batch's latest writes
		return it, nil
	}
	return b.writes.NewIter(&options)
}

func (b *Batch) closeScan(it *pebble.Iterator) error {
	if b.indexed {
		return b.idle.put(it)
	}
	return it.Close()
}

// namespaceBatch implements mvcc.Writer.
type namespaceBatch struct {
	b  *Batch
	ns tenancy.NamespaceID
}

// Reserve implements mvcc.Writer.
func (n *namespaceBatch) Reserve(keys, keyBytes, storedBytes int) error {
	const recordBytes = 8 // the kind and the lengths of a record in a Pebble batch
	b := n.b
	if b.err != nil || b.indexed {
		return b.err
	}
	b.overlay.reserve(keys)
	events := keys*(recordBytes+eventBytes) + keyBytes
	versions := keys*(recordBytes+versionBytes(nil)) + keyBytes + storedBytes
	// The events and the plain rows join the versions at the commit.
	return errors.Join(reserveBytes(b.events, events), reserveBytes(b.writes, versions+events+(versions+events)/32))
}

// reserveBytes grows a batch at once. Pebble would double it several times, and copy it each time.
func reserveBytes(batch *pebble.Batch, bytes int) error {
	data := batch.Repr()
	if bytes <= max(len(data), cap(data)-len(data)) {
		return nil
	}
	return batch.SetRepr(slices.Grow(data, bytes))
}

// Prefetch starts loading the cache entries that a write of the key needs.
func (n *namespaceBatch) Prefetch(key []byte) {
	b := n.b
	if b.err != nil {
		return
	}
	b.key = appendRow(b.key[:0], b.shard.number, n.ns, machine.TableVersions, key)
	hash, s := b.hash(b.key), b.shard.store
	s.heads.Prefetch(hash)
	s.newest.PrefetchIndex(hash)
	s.recents.current().prefetch(hash)
}

// Head implements mvcc.Writer.
func (n *namespaceBatch) Head(key []byte) (mvcc.Head, error) {
	b := n.b
	if b.err != nil {
		return mvcc.Head{}, b.err
	}

	heads := b.shard.store.heads
	b.key = appendRow(b.key[:0], b.shard.number, n.ns, machine.TableVersions, key)
	hash := b.hash(b.key)
	if b.gap.contains(b.key) && b.overlay.find(hash, b.key) == nil {
		return mvcc.Head{}, nil
	}
	known := heads.Key(b.key, hash)
	if head, ok := heads.Find(known); ok {
		return head, nil
	}

	found, err := n.find(key, math.MaxUint64, true)
	if err == nil && !found.ok && b.committed.all != nil {
		err = b.gap.noteAbsent(b.committed.all, b.key[:splitKey(b.key)])
	}
	if err != nil || !found.ok {
		return mvcc.Head{}, err
	}
	head, err := b.headAt(found)
	if err == nil {
		heads.Put(known, head)
	}
	return head, err
}

// Version implements mvcc.Reader.
func (n *namespaceBatch) Version(key []byte, at mvcc.Revision) (mvcc.Revision, []byte, bool, error) {
	found, err := n.find(key, at, true)
	if found.it != nil {
		found.stored, err = found.it.ValueAndErr()
	}
	return found.rev, found.stored, found.ok && err == nil, err
}

// VersionSize implements mvcc.Reader.
func (n *namespaceBatch) VersionSize(key []byte, at mvcc.Revision) (rev mvcc.Revision, storedBytes int, ok bool, err error) {
	found, err := n.find(key, at, false) // the cache would copy the value
	if found.it != nil {
		return found.rev, infoOf(found.it).bytes, true, nil
	}
	return found.rev, len(found.stored), found.ok, err
}

// A versionLocation is either in memory or at the position of an iterator.
type versionLocation struct {
	ok     bool
	rev    mvcc.Revision
	stored []byte
	it     *pebble.Iterator
}

func (n *namespaceBatch) find(key []byte, at mvcc.Revision, useCache bool) (versionLocation, error) {
	b := n.b
	if b.err != nil {
		return versionLocation{}, b.err
	}

	b.key = appendVersion(b.key[:0], b.shard.number, n.ns, key, at)
	prefix := b.key[:len(b.key)-versionSuffixBytes]
	hash := b.hash(prefix)
	e := b.overlay.find(hash, prefix)
	if e == nil && useCache {
		if rev, stored, ok := b.committedNewest(hash, prefix, at); ok {
			return versionLocation{ok: true, rev: rev, stored: stored}, nil
		}
	}

	var it *pebble.Iterator
	var err error
	if e != nil && (e.deleted || at < e.rev) {
		e = nil
		it, err = b.mergedState()
	} else {
		it, err = b.committedState(prefix, hash)
	}
	if err != nil {
		return versionLocation{}, err
	}

	points := pointsOf(it)
	rev, ok, err := findOlderVersion(it, b.key, at)
	b.skipped += max(0, int(pointsOf(it)-points)-1)
	switch {
	case err != nil:
		return versionLocation{}, err
	case e != nil && (!ok || rev < e.rev):
		return versionLocation{ok: true, rev: e.rev, stored: e.value}, nil
	case !ok:
		return versionLocation{}, nil
	}
	return versionLocation{ok: true, rev: rev, it: it}, nil
}

// Cached returns a key's newest version if it is in memory. The bytes are only valid until the next call.
func (n *namespaceBatch) Cached(key []byte) (rev mvcc.Revision, stored []byte, ok bool) {
	b := n.b
	if b.err != nil {
		return 0, nil, false
	}
	b.key = appendVersion(b.key[:0], b.shard.number, n.ns, key, math.MaxUint64)
	prefix := b.key[:len(b.key)-versionSuffixBytes]
	hash := b.hash(prefix)
	if e := b.overlay.find(hash, prefix); e != nil {
		return e.rev, e.value, !e.deleted && e.rev != 0
	}
	return b.committedNewest(hash, prefix, math.MaxUint64)
}

// committedNewest looks up a key that the batch has not written in the cache of newest versions. ok is false if the key is not
// cached, or if its cached version is newer than the given revision.
func (b *Batch) committedNewest(hash uint64, prefix []byte, at mvcc.Revision) (rev mvcc.Revision, stored []byte, ok bool) {
	if b.isDropped(prefix) {
		return 0, nil, false
	}
	seen := b.shard.newest().Stamp()
	return b.shard.store.newest.Find(&seen, &b.remembered, hash, prefix, at)
}

// Versions implements mvcc.Reader.
func (n *namespaceBatch) Versions(start, end []byte, at mvcc.Revision, descending bool) mvcc.VersionIterator {
	return newVersionIterator(n.b, n.b.shard.number, n.ns, noRows, start, end, at, descending)
}

// LiveVersions implements mvcc.Reader.
func (n *namespaceBatch) LiveVersions(start, end []byte, at mvcc.Revision, descending bool) mvcc.VersionIterator {
	return newVersionIterator(n.b, n.b.shard.number, n.ns, noKeys, start, end, at, descending)
}

// KeyHistory implements mvcc.Reader.
func (n *namespaceBatch) KeyHistory(key []byte, from mvcc.Revision) mvcc.VersionIterator {
	return newKeyHistory(n.b, n.b.shard.number, n.ns, key, from)
}

// Events implements mvcc.Reader.
func (n *namespaceBatch) Events(from mvcc.Revision, sub uint32) mvcc.EventIterator {
	return newEventIterator(n.b, n.b.shard.number, n.ns, from, sub)
}

// Deletions implements mvcc.Reader.
func (n *namespaceBatch) Deletions() ([]byte, error) {
	record, _, err := n.b.Row(machine.TableDeletions, n.ns, nil)
	return record, err
}

// SetDeletions implements mvcc.Writer.
func (n *namespaceBatch) SetDeletions(record []byte) error {
	return n.b.SetRow(machine.TableDeletions, n.ns, nil, record)
}

// PutVersion implements mvcc.Writer. Its error may be a *TooLargeError.
func (n *namespaceBatch) PutVersion(key []byte, rev mvcc.Revision, value []byte) error {
	b := n.b
	op, err := b.set(versionBytes(key), len(value))
	if err != nil {
		return err
	}
	k := appendVersion(op.Key[:0], b.shard.number, n.ns, key, rev)
	copy(op.Value, value)
	prefix := k[:len(k)-versionSuffixBytes]
	hash := b.hash(prefix)
	newest := b.overlay.putVersion(hash, prefix, rev, op.Value)
	b.noteVersion(prefix, rev, newest && mvcc.IsTombstone(value))
	if newest {
		b.noteHead(hash, prefix, rev, op.Value)
	}
	return op.Finish()
}

// StoreVersion implements machine.Batch. Unlike PutVersion, it does not assume that the version is the key's newest, so it
// evicts the key from the caches.
func (b *Batch) StoreVersion(ns tenancy.NamespaceID, key []byte, rev mvcc.Revision, value []byte) error {
	op, err := b.set(versionBytes(key), len(value))
	if err != nil {
		return err
	}
	k := appendVersion(op.Key[:0], b.shard.number, ns, key, rev)
	copy(op.Value, value)
	prefix := k[:len(k)-versionSuffixBytes]
	hash := b.hash(prefix)
	b.overlay.deleteVersion(hash, prefix) // forces later lookups of this key to use the indexed batch
	b.overlay.entry(hash, prefix).imported = true
	b.noteVersion(prefix, rev, false)
	heads := b.shard.store.heads
	heads.Remove(heads.Key(prefix, hash))
	b.shard.store.newest.Remove(hash, prefix, nil)
	return op.Finish()
}

// DeleteVersion implements mvcc.Writer.
func (n *namespaceBatch) DeleteVersion(key []byte, rev mvcc.Revision, valueBytes int) error {
	b := n.b
	b.noteGarbage(n.ns, versionBytes(key)+valueBytes)
	op, err := b.delete(versionBytes(key))
	if err != nil {
		return err
	}
	k := appendVersion(op.Key[:0], b.shard.number, n.ns, key, rev)
	prefix := k[:len(k)-versionSuffixBytes]
	hash := b.hash(prefix)
	b.overlay.deleteVersion(hash, prefix)
	b.shard.store.newest.DeleteVersion(hash, prefix, rev)
	heads := b.shard.store.heads
	if known := heads.Key(prefix, hash); heads.IsAt(known, rev) {
		heads.Remove(known)
	}
	return op.Finish()
}

// noteHead stores the metadata of a version that the batch has just written in the head cache (see rowcache.Heads).
func (b *Batch) noteHead(hash uint64, prefix []byte, rev mvcc.Revision, stored []byte) {
	heads := b.shard.store.heads
	head, err := mvcc.HeadOf(rev, stored)
	if err != nil {
		head = mvcc.Head{} // evicts the key, so that readers decode the version and get the error
	}
	heads.Put(heads.Key(prefix, hash), head)
}

// forgetWritten evicts every key that the batch wrote from the three row caches. It is called when the batch is discarded.
func (b *Batch) forgetWritten() {
	heads, fresh, newest := b.shard.store.heads, b.shard.store.fresh, b.shard.store.newest
	for i := range b.overlay.entries {
		e := &b.overlay.entries[i]
		heads.Remove(heads.Key(e.prefix, e.hash))
		fresh.Remove(fresh.Key(e.prefix, e.hash))
		newest.Remove(e.hash, e.prefix, nil)
	}
}

// PutEvent implements mvcc.Writer.
func (n *namespaceBatch) PutEvent(rev mvcc.Revision, sub uint32, key []byte) error {
	if err := n.b.checkCapacity(eventBytes + len(key)); err != nil {
		return err
	}
	if err := fault.BeforeEvent(n.b.shard.store.cfg.Dir, key); err != nil {
		return err
	}
	n.b.eventsPut++
	op := n.b.eventWrites().SetDeferred(eventBytes, len(key))
	appendEvent(op.Key[:0], n.b.shard.number, n.ns, rev, sub)
	copy(op.Value, key)
	return op.Finish()
}

// EventsPut returns the number of events that the batch has written. There is one event per changed key and revision.
func (b *Batch) EventsPut() int { return b.eventsPut }

// DeleteEvent implements mvcc.Writer.
func (n *namespaceBatch) DeleteEvent(rev mvcc.Revision, sub uint32) error {
	n.b.noteGarbage(n.ns, eventBytes)
	if err := n.b.checkCapacity(eventBytes); err != nil {
		return err
	}
	op := n.b.eventWrites().DeleteDeferred(eventBytes)
	appendEvent(op.Key[:0], n.b.shard.number, n.ns, rev, sub)
	return op.Finish()
}

// findCommittedRow looks up the plain row with key b.key, which the batch has not written.
func (b *Batch) findCommittedRow(hash uint64) (value []byte, ok bool, err error) {
	// Do not cache the rows of a dropped namespace as absent. They reappear if the batch is discarded, and discarding only
	// evicts the keys that the batch wrote.
	if b.isDropped(b.key) {
		return nil, false, nil
	}

	fresh := b.shard.store.fresh
	k := fresh.Key(b.key, hash)
	if value, ok, cached := fresh.Find(&b.row, k); cached {
		return value, ok, nil
	}

	it, err := b.committedState(b.key, hash)
	if err != nil {
		return nil, false, err
	}
	value, ok, err = findRow(it, b.key)
	// Return without caching the result if the lookup failed, or if it skipped the memtables. A lookup that skips the memtables
	// is already fast.
	if err != nil || it == b.committed.flushed {
		return value, ok, err
	}
	if ok {
		fresh.Put(k, value)
	} else {
		fresh.PutAbsent(k)
	}
	return value, ok, nil
}

// cacheVersions adds the versions that the batch has written to the cache. It runs before the commit.
func (b *Batch) cacheVersions() {
	newest, shard := b.shard.store.newest, b.shard.newest()
	const ahead = 4 // enough rows to cover the time that memory takes to respond
	for i := range b.overlay.entries {
		// The index was prefetched for each write, but a large batch has displaced it from the CPU's cache since.
		if next := i + 3*ahead; len(b.overlay.entries) > overlayKept/8 && next < len(b.overlay.entries) {
			newest.PrefetchIndex(b.overlay.entries[next].hash)
		}
		if next := i + ahead; next < len(b.overlay.entries) && b.overlay.entries[next].rev != 0 {
			newest.PrefetchRow(b.overlay.entries[next].hash)
		}
		switch e := &b.overlay.entries[i]; {
		case e.rev == 0: // the entry is for an unversioned row, or for a key whose versions were only deleted
		case e.deleted:
			newest.Remove(e.hash, e.prefix, nil)
		default:
			newest.Put(shard, e.hash, e.prefix, e.rev, e.value)
		}
	}
}
