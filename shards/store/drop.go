package store

import (
	"bytes"
	"errors"
	"fmt"

	"github.com/flotillakv/flotilla/shards/machine"
	"github.com/flotillakv/flotilla/tenancy"
)

// DropNamespace removes all rows of a namespace but those of TableState. It takes
// no time in proportion to them: unless they are few, a range tombstone hides them, and Pebble's
// compactions remove them with the tables that they are in. Nothing may be written
// to the namespace's key space before ReopenNamespace: the heads of its keys are
// remembered until others push them out.
func (b *Batch) DropNamespace(ns tenancy.NamespaceID) error {
	if b.err != nil {
		return b.err
	}
	start, end := namespaceBounds(b.shard.number, ns)
	if err := b.checkCapacity(len(start) + len(end)); err != nil {
		return err
	}
	if err := b.joinEvents(); err != nil { // which it hides, too
		return err
	}
	if err := b.hide(ns, start, end); err != nil {
		return fmt.Errorf("drop namespace %d: %w", ns, err)
	}
	b.dropped = append(b.dropped, droppedNamespace(start[:namespaceBytes]))
	b.shard.newest().Drop(droppedNamespace(start[:namespaceBytes]))
	b.shard.store.fresh.Clear() // also of others, which find theirs again
	for i := range b.overlay.entries {
		// Not those that were written to a namespace after an earlier drop.
		if e := &b.overlay.entries[i]; isDropped(b.dropped[len(b.dropped)-1:], e.prefix) {
			e.value, e.deleted = nil, true
		}
	}
	return nil
}

// A namespace is deleted row by row if it has at most fewRowsDefault, and takes at most fewRowsBytes in tables. Each new range tombstone has
// the next iterator sort all of those in memory again, and has Pebble compact: thousands of small namespaces would slow the whole node.
const (
	fewRowsDefault = 64
	fewRowsBytes   = 64 << 10
)

// hide deletes the rows of a namespace, which lie between two keys.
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

// fewKeys lists a range's keys if there are few. Deleted rows count by size, because the scan would step over them.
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

// ReopenNamespace has a namespace that was dropped, and is empty, be written again.
func (b *Batch) ReopenNamespace(tenancy.NamespaceID) error {
	if b.err == nil {
		b.shard.store.heads.Clear() // also of others, which find theirs again
		b.shard.newest().Invalidate()
	}
	return b.err
}

// namespaceBounds are the bounds of what DropNamespace removes.
func namespaceBounds(shard uint32, ns tenancy.NamespaceID) (start, end []byte) {
	start = append(appendHeader(nil, shard, ns, machine.TableState+1), sentinel)
	return start, append(appendHeader(nil, shard, ns, tableMax+1), sentinel)
}

// namespaceBytes is how long the beginning of a key is that all of a namespace
// have.
const namespaceBytes = headerBytes - 1

// droppedNamespace is that beginning.
type droppedNamespace [namespaceBytes]byte

// isDropped reports whether a row was removed with its namespace by the batch, or
// was written after that.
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
