package store

import (
	"bytes"
	"errors"
	"fmt"

	"github.com/flotillakv/flotilla/shards/machine"
	"github.com/flotillakv/flotilla/tenancy"
)

// DropNamespace deletes all of a namespace's rows, except those in TableState. Its cost does not depend on the number of rows:
// unless there are only a few, it writes one range tombstone, and LSM compactions remove the rows later. The caller must call
// ReopenNamespace before writing keys to the namespace again, because the head cache may still hold metadata of the deleted keys.
func (b *Batch) DropNamespace(ns tenancy.NamespaceID) error {
	if b.err != nil {
		return b.err
	}
	start, end := namespaceBounds(b.shard.number, ns)
	if err := b.checkCapacity(len(start) + len(end)); err != nil {
		return err
	}
	// Add the pending writes to the batch first, so that the deletion covers them too.
	if err := b.joinPending(); err != nil {
		return err
	}
	if err := b.hide(ns, start, end); err != nil {
		return fmt.Errorf("drop namespace %d: %w", ns, err)
	}
	b.dropped = append(b.dropped, droppedNamespace(start[:namespaceBytes]))
	b.shard.newest().Drop(droppedNamespace(start[:namespaceBytes]))
	b.changes++
	for i := range b.known.sets {
		b.known.sets[i].Forget(start, end)
	}
	// Clearing the cache also evicts the rows of other namespaces. They are reloaded on demand.
	b.shard.store.fresh.Clear()
	for i := range b.overlay.entries {
		// Mark only the entries of the namespace that is being dropped now. If the batch has dropped another namespace earlier,
		// it may have written new rows to that namespace since, and those rows must stay.
		if e := &b.overlay.entries[i]; isDropped(b.dropped[len(b.dropped)-1:], e.prefix) {
			e.value, e.deleted = nil, true
		}
	}
	return nil
}

// A namespace is deleted row by row if it has at most fewRowsDefault rows and uses at most fewRowsBytes on disk. This avoids a
// range tombstone, which is costly: each new one makes the next iterator sort all range tombstones in memory again, and triggers
// an LSM compaction. Dropping thousands of small namespaces with range tombstones would slow down the whole node.
const (
	fewRowsDefault = 64
	fewRowsBytes   = 64 << 10
)

// hide deletes a namespace's rows in [start, end), either individually or with a range tombstone.
func (b *Batch) hide(ns tenancy.NamespaceID, start, end []byte) error {
	keys, few, err := b.fewKeys(start, end)
	if err != nil {
		return err
	}
	if !few {
		b.garbage = append(b.garbage, garbageNote{ns: ns, dropped: true})
		return b.writes.DeleteRange(start, end, nil)
	}
	for _, key := range keys {
		if err := b.writes.Delete(key, nil); err != nil {
			return err
		}
	}
	return nil
}

// fewKeys returns the keys in a range, and reports whether there are few enough to delete them individually. Before it iterates
// over the range, it checks the range's size on disk, and gives up if that size is large. A range with few live keys can still
// contain many deleted rows, and an iterator would have to step over all of them.
func (b *Batch) fewKeys(start, end []byte) (keys [][]byte, few bool, err error) {
	if onDisk, err := b.shard.store.db.EstimateDiskUsage(start, end); err != nil || onDisk > fewRowsBytes {
		return nil, false, err
	}
	it, err := b.openScan(start, end)
	if err != nil {
		return nil, false, err
	}
	size, more := 0, it.First()
	for ; more && len(keys) < b.shard.store.cfg.fewRows; more = it.Next() {
		keys, size = append(keys, bytes.Clone(it.Key())), size+len(it.Key())
	}
	return keys, !more && b.checkCapacity(size) == nil, errors.Join(it.Error(), b.closeScan(it))
}

// ReopenNamespace allows a dropped, empty namespace to be written again.
func (b *Batch) ReopenNamespace(tenancy.NamespaceID) error {
	if b.err == nil {
		// Clearing the cache also evicts the entries of other namespaces. They are reloaded on demand.
		b.shard.store.heads.Clear()
		b.shard.newest().Invalidate()
	}
	return b.err
}

// namespaceBounds returns the key range that DropNamespace deletes.
func namespaceBounds(shard uint32, ns tenancy.NamespaceID) (start, end []byte) {
	start = append(appendHeader(nil, shard, ns, machine.TableState+1), sentinel)
	return start, append(appendHeader(nil, shard, ns, tableMax+1), sentinel)
}

// namespaceBytes is the length of the prefix that all keys of a namespace share: the shard number and the namespace ID.
const namespaceBytes = headerBytes - 1

// droppedNamespace is the key prefix of a namespace that a batch has dropped.
type droppedNamespace [namespaceBytes]byte

// isDropped reports whether a row is in the range of a namespace that the batch has dropped. It is also true for rows that were
// written after the drop.
func (b *Batch) isDropped(prefix []byte) bool {
	return len(b.dropped) > 0 && isDropped(b.dropped, prefix)
}

func isDropped(dropped []droppedNamespace, prefix []byte) bool {
	if machine.Table(prefix[namespaceBytes]) == machine.TableState {
		return false
	}
	for i := range dropped {
		if bytes.Equal(dropped[i][:], prefix[:namespaceBytes]) {
			return true
		}
	}
	return false
}
