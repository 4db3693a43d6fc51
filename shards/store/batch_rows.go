package store

import (
	"bytes"
	"slices"

	"github.com/flotillakv/flotilla/shards/machine"
	"github.com/flotillakv/flotilla/tenancy"
)

// pendingRows holds the writes of plain rows that have not been added to the Pebble batch yet. The commands of a batch often
// write the same row many times, such as the state of a queue. Every write in a Pebble batch costs a memtable insert, so only the
// last write of each row is added.
type pendingRows struct {
	entries []int32 // the indexes of the rows' entries in the overlay
	bytes   int     // the size of all pending writes, including those that were superseded
	// buffer holds the keys and values to which the overlay points. It is not reused before the batch is closed.
	buffer []byte
}

func (p *pendingRows) reset() {
	if cap(p.buffer) > batchBytesKept {
		*p = pendingRows{}
		return
	}
	*p = pendingRows{entries: p.entries[:0], buffer: p.buffer[:0]}
}

// Row returns the value of a plain row, which is a row outside the tables of versions and events (see checkPlain). It returns
// false if the row does not exist.
func (b *Batch) Row(table machine.Table, ns tenancy.NamespaceID, key []byte) (value []byte, ok bool, err error) {
	if err := b.usable(table); err != nil {
		return nil, false, err
	}
	b.key = appendRow(b.key[:0], b.shard.number, ns, table, key)
	hash := b.hash(b.key)
	if e := b.overlay.find(hash, b.key); e != nil {
		return e.value, !e.deleted, nil
	}
	return b.findCommittedRow(hash)
}

// SetRow writes a plain row. Its error may be a *TooLargeError.
func (b *Batch) SetRow(table machine.Table, ns tenancy.NamespaceID, key, value []byte) error {
	return b.writeRow(table, ns, key, value, false)
}

// DeleteRow deletes a plain row. Deleting a row that does not exist is not an error.
func (b *Batch) DeleteRow(table machine.Table, ns tenancy.NamespaceID, key []byte) error {
	return b.writeRow(table, ns, key, nil, true)
}

func (b *Batch) writeRow(table machine.Table, ns tenancy.NamespaceID, key, value []byte, deleted bool) error {
	keyBytes := keyBytesMin + len(key)
	size := keyBytes + len(value)
	if err := b.usable(table); err != nil {
		return err
	}
	if err := b.checkCapacity(size); err != nil {
		return err
	}

	b.changes++
	p := &b.pending
	if cap(p.buffer)-len(p.buffer) < size { // earlier rows stay in the old buffer, which the overlay keeps alive
		p.buffer = make([]byte, 0, max(size, min(2*cap(p.buffer), batchBytesKept), 4<<10))
	}
	start := len(p.buffer)
	p.buffer = append(appendRow(p.buffer, b.shard.number, ns, table, key), value...)
	row := slices.Clip(p.buffer[start:])
	prefix := row[:keyBytes:keyBytes]
	hash := b.hash(prefix)

	at := b.overlay.index(hash, prefix)
	e := &b.overlay.entries[at]
	if !e.pending {
		p.entries = append(p.entries, at)
	}
	p.bytes += size
	e.pending, e.deleted, e.value = true, deleted, nil
	if !deleted {
		e.value = row[keyBytes:]
	}
	b.shard.store.fresh.Prefetch(hash)
	b.shard.store.recents.current().prefetch(hash)
	return nil
}

// joinRows adds the last write of each pending row to the Pebble batch and to the row cache. Until then, the overlay hides the
// outdated cache entry. It adds the rows in key order, because Pebble inserts a key into the memtable without a search if it
// directly follows the previous key.
func (b *Batch) joinRows() error {
	p, entries := &b.pending, b.overlay.entries
	slices.SortFunc(p.entries, func(x, y int32) int { return bytes.Compare(entries[x].prefix, entries[y].prefix) })
	for _, at := range p.entries {
		b.cacheRow(&entries[at])
		var err error
		if e := &entries[at]; e.deleted {
			b.known.sets[noRows].Deleted(e.prefix, 0)
			err = b.writes.Delete(e.prefix, nil)
		} else {
			b.known.sets[noRows].Written(e.prefix)
			err = b.writes.Set(e.prefix, e.value, nil)
		}
		if err != nil {
			return err
		}
		entries[at].pending = false
	}
	p.entries, p.bytes = p.entries[:0], 0
	return nil
}

// cacheRow records a write in the row cache. Large values are cached only for procedures. Those of other tables, such as the
// responses that are kept for retries, are rarely read again.
func (b *Batch) cacheRow(e *overlayEntry) {
	fresh := b.shard.store.fresh
	k, anySize := fresh.Key(e.prefix, e.hash), machine.Table(e.prefix[namespaceBytes]) == machine.TableProcedures
	switch {
	case e.deleted:
		if fresh.PutAbsent(k); anySize {
			fresh.Free(k)
		}
	case anySize:
		fresh.PutAnySize(k, e.value)
	default:
		fresh.Put(k, e.value)
	}
}

// Rows iterates over the plain rows with keys in [start, end), in byte order. An empty end means no upper bound. The iterator
// must be closed before the next write.
func (b *Batch) Rows(table machine.Table, ns tenancy.NamespaceID, start, end []byte) machine.RowIterator {
	return newRowIterator(b, b.shard.number, ns, table, start, end)
}

func (b *Batch) usable(table machine.Table) error {
	if b.err != nil {
		return b.err
	}
	return checkPlain(table)
}
