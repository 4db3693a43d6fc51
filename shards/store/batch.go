package store

import (
	"errors"
	"fmt"
	"time"

	"github.com/cockroachdb/pebble/v2"

	"github.com/flotillakv/flotilla/shards/machine"
	"github.com/flotillakv/flotilla/shards/mvcc"
	"github.com/flotillakv/flotilla/tenancy"
)

// RowBytesMax limits the combined size of a row's key and value, which in turn limits the size of a snapshot frame.
// BatchBytesMax limits the size of a batch.
const (
	RowBytesMax   = 32 << 20
	BatchBytesMax = 1 << 30
)

// batchBytesKept is the largest buffer of a closed batch that is kept for reuse.
const batchBytesKept = 4 << 20

// A Batch collects a shard's changes, which Commit makes visible atomically. Reads through the batch see its own writes, on top
// of the committed state at the time of its first read. A shard has one open batch at a time (S4). A Batch is not safe for
// concurrent use.
//
// Returned byte slices are valid until the next call.
//
// A typical command does one lookup and two writes, on keys that the batch has not touched yet. Writes are therefore appended to
// an unindexed Pebble batch, which is cheap, and recorded in a hash table called the overlay. Lookups use the overlay and one
// long-lived iterator over the committed state. The Pebble batch is converted to an indexed batch only for a range read, or for a
// lookup that the overlay cannot answer, such as one for an older version of a key that the batch has written. From then on,
// Pebble merges the batch with the committed state, and each write also costs a skip-list insertion. DESIGN.md has the
// measurements.
type Batch struct {
	scanState
	*batchMemory

	// writes is the Pebble batch, and indexed reports whether it is an indexed batch. After indexing, plain keeps the original
	// unindexed batch alive, because the overlay points into its bytes.
	writes, plain *pebble.Batch
	indexed       bool
	// events collects the writes to the events table separately. They are appended to writes when the batch is committed or
	// indexed. Keeping them together makes memtable insertion cheaper, because Pebble skips the search for a key that directly
	// follows the previous key.
	events *pebble.Batch
	// eventsPut counts the calls to PutEvent.
	eventsPut int

	committed lookups          // iterators over the committed state, opened on first use
	merged    *pebble.Iterator // for lookups in the committed state merged with the indexed batch
	headRows  headLookups      // for machine.TableHeads
	idle      idleScans        // reusable iterators for scans of the committed state merged with the batch

	dropped []droppedNamespace // namespaces that this batch drops
	garbage []garbageNote      // deleted bytes, by namespace, for Reclaim

	spansBefore *knownSpans // the shard's spans when the batch began
	surveys     []survey    // requested after the commit

	visible bool  // set once Commit has succeeded
	err     error // the reason why the batch cannot be used, or nil
}

// batchMemory holds the allocations that are reused between batches. Without reuse, an overlay would have to grow to thousands
// of entries several times per second.
type batchMemory struct {
	overlay    overlay
	pending    pendingRows
	gap        gap
	namespaces map[tenancy.NamespaceID]*namespaceBatch
	key, row   []byte // scratch buffers
	remembered []byte // scratch buffer for committedNewest
}

var _ machine.Batch = (*Batch)(nil)

// NewBatch starts a batch, which the caller must close. If the store is closed, the batch's operations return ErrClosed.
func (sh *Shard) NewBatch() *Batch {
	b := &Batch{shard: sh}
	if b.err = sh.store.acquire(); b.err != nil {
		return b
	}
	if b.err = sh.valid(); b.err != nil {
		sh.store.release()
		return b
	}
	b.batchMemory, _ = sh.store.batches.Get().(*batchMemory)
	if b.batchMemory == nil {
		b.batchMemory = &batchMemory{overlay: newOverlay(), namespaces: make(map[tenancy.NamespaceID]*namespaceBatch)}
	}
	b.writes = sh.store.db.NewBatch(pebble.WithMaxRetainedSizeBytes(batchBytesKept))
	b.events = sh.store.db.NewBatch(pebble.WithMaxRetainedSizeBytes(batchBytesKept))
	sh.newest().Begin()
	b.spansBefore = sh.spans.beginWrite()
	b.known.sets = b.spansBefore.sets.clone()
	return b
}

// Commit makes the batch's changes visible atomically. They become durable with the next flush (S1, S2). After Commit, only
// Close may be called. Commit blocks if flushing cannot keep up with writes.
func (b *Batch) Commit() error {
	if b.err != nil {
		return b.err
	}
	b.err = errBatchDone
	if b.Empty() {
		return b.shard.spans.commit(b, func() error { return nil })
	}

	s := b.shard.store
	if err := errors.Join(b.joinPending(), s.checkWritable()); err != nil {
		return err
	}
	b.cacheVersions()
	size := b.memTableBytes()
	bytes, err := s.recents.commit(b.overlay.entries, b.dropped, size, func() error {
		return b.shard.spans.commit(b, func() error {
			return s.flushRace.commit(b.shard.committing, func() error { return b.writes.Commit(pebble.NoSync) })
		})
	})
	if err != nil {
		return fmt.Errorf("commit: %w", err)
	}

	b.visible = true
	b.shard.requestSurveys(b.surveys...)
	s.garbage.note(b.shard.number, b.garbage, time.Now())
	s.flusher.commits.Add(1)
	if uint64(bytes) >= s.cfg.MemTableBytes/4*3 || uint64(bytes)+uint64(size) >= s.cfg.MemTableBytes {
		// The memtable is three quarters full, or has no space for another such batch. Start a flush now, before Pebble starts one
		// by itself. The filter of recently written keys (see recents) is cleared only by the flushes that the store starts.
		return s.flusher.begin()
	}
	return nil
}

// eventWrites returns the Pebble batch that receives writes to the events table.
func (b *Batch) eventWrites() *pebble.Batch {
	if b.indexed {
		return b.writes
	}
	return b.events
}

// joinPending appends the pending writes of plain rows and events to the main batch.
func (b *Batch) joinPending() error {
	if err := b.joinRows(); err != nil {
		return fmt.Errorf("add rows to a batch: %w", err)
	}
	if b.events.Empty() {
		return nil
	}
	if err := b.writes.Apply(b.events, nil); err != nil {
		return fmt.Errorf("add events to a batch: %w", err)
	}
	b.events.Reset()
	return nil
}

// memTableBytes estimates how much memtable space the batch needs.
func (b *Batch) memTableBytes() int {
	const nodeBytes = 48 // the approximate size of a node in the memtable's skip list
	return b.writes.Len() + int(b.writes.Count())*nodeBytes
}

var errBatchDone = errors.New("the batch is committed or closed")

// Close discards any uncommitted changes and frees the batch, which must not be used afterward. The caller must close the
// batch's iterators first. It is safe to call Close twice in a row.
func (b *Batch) Close() error {
	if b.writes == nil {
		return nil
	}
	if !b.visible {
		b.forgetWritten() // must run before b.writes is closed, because the overlay points into its bytes
	}
	err := errors.Join(b.idle.close(), b.committed.close())
	if b.headRows.it != nil {
		err = errors.Join(err, b.headRows.it.Close())
	}
	if b.merged != nil {
		err = errors.Join(err, b.merged.Close())
	}
	err = errors.Join(err, b.writes.Close(), b.events.Close())
	if b.plain != nil {
		err = errors.Join(err, b.plain.Close())
	}
	s := b.shard.store
	b.overlay.reset()
	b.pending.reset()
	b.gap.reset()
	clear(b.namespaces)
	b.shard.newest().End()
	b.shard.spans.endWrite()
	s.batches.Put(b.batchMemory)
	*b = Batch{shard: b.shard, err: errBatchDone}
	s.release()
	return err
}

// Empty reports whether nothing was written.
func (b *Batch) Empty() bool {
	return b.writes == nil || b.writes.Empty() && b.events.Empty() && len(b.pending.entries) == 0
}

// Len is the size of the batch in bytes.
func (b *Batch) Len() int {
	if b.writes == nil {
		return 0
	}
	bytes := b.writes.Len() + b.pending.bytes
	if !b.events.Empty() { // do not count the header of an empty batch
		bytes += b.events.Len()
	}
	return bytes
}

// Skipped returns the physical work of the batch's reads that logical work does not count: one step for each deleted or
// superseded row that they passed, and for each KiB of values that was loaded only for its metadata. It depends on caches and
// compactions, so no result may depend on it.
func (b *Batch) Skipped() int { return b.skipped }

// Namespace returns a writer for one namespace's keys. It is valid until the batch is closed.
func (b *Batch) Namespace(ns tenancy.NamespaceID) mvcc.Writer {
	if b.batchMemory == nil { // the batch is unusable, so every call returns b.err
		return &namespaceBatch{b, ns}
	}
	n := b.namespaces[ns]
	if n == nil {
		n = &namespaceBatch{b, ns}
		b.namespaces[ns] = n
	}
	return n
}

// set reserves space for a row, whose key and value are then written in place.
func (b *Batch) set(keyBytes, valueBytes int) (*pebble.DeferredBatchOp, error) {
	if err := b.checkCapacity(keyBytes + valueBytes); err != nil {
		return nil, err
	}
	return b.writes.SetDeferred(keyBytes, valueBytes), nil
}

func (b *Batch) delete(keyBytes int) (*pebble.DeferredBatchOp, error) {
	if err := b.checkCapacity(keyBytes); err != nil {
		return nil, err
	}
	return b.writes.DeleteDeferred(keyBytes), nil
}

func (b *Batch) checkCapacity(bytes int) error {
	switch {
	case b.err != nil:
		return b.err
	case bytes > RowBytesMax:
		return &TooLargeError{What: "row", Bytes: bytes, BytesMax: RowBytesMax}
	case b.Len()+bytes > BatchBytesMax:
		return &TooLargeError{What: "batch", Bytes: b.Len() + bytes, BytesMax: BatchBytesMax}
	}
	return nil
}
