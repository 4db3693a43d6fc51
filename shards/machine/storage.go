package machine

import (
	"bytes"
	"errors"
	"fmt"

	"github.com/flotillakv/flotilla/shards/mvcc"
	"github.com/flotillakv/flotilla/tenancy"
)

// Table identifies a kind of row that belongs to a namespace or to the shard itself. The numbers are stored, so they must never
// change their meaning.
type Table byte

// These are the tables. The rows of namespace 0 belong to the shard itself.
const (
	// TableState holds one row: a NamespaceState for a namespace, or a ShardState for the shard.
	TableState Table = 1
	// TableVersions holds the versions of keys; see mvcc.
	TableVersions Table = 2
	// TableEvents holds the history of changes. It maps a revision and a position within that revision to the key that changed.
	// See package mvcc.
	TableEvents Table = 3
	// TableRequests holds the responses that the shard stores for retries. It maps the index of a log entry to a
	// RequestAnswers message. See requestIndex.
	TableRequests Table = 4
	// TablePurges lists the shard's namespaces that have revisions to purge. The key is the namespace ID, and the value is
	// empty.
	TablePurges Table = 5
	// TableAges records when the shard's namespaces were written. The key is a time bucket and a namespace ID. The value is
	// the namespace's revision before its first write in that bucket.
	TableAges Table = 6
	// TableLeases holds the leases of the shard's namespaces: see
	// lease_record.go.
	TableLeases Table = 7
	// TableLeaseKeys holds which keys of a namespace are attached to its
	// leases: see lease_record.go.
	TableLeaseKeys Table = 8
	// TableStoredHours holds a namespace's storage usage per hour. The key is the number of hours since 1970 in big endian, and
	// the value is a StoredHour message.
	TableStoredHours Table = 9
	// TableProcedures holds the rows of a namespace's procedures. The key starts with the procedure's ID, and the procedure
	// defines the rest of the key and the value.
	TableProcedures Table = 10
	// TableLeaseHeld holds the procedure objects that are attached to a namespace's leases. See lease_record.go.
	TableLeaseHeld Table = 11
	// TableTimers holds the timers that the procedures of the shard's namespaces have set. See timer.go.
	TableTimers Table = 12
	// TableDeletions holds one row, with the key ranges in which a namespace's tombstones were purged. See mvcc.
	TableDeletions Table = 13
	// TableChanges lists the rows of a namespace that have changed while it is being copied. See move_note.go.
	TableChanges Table = 14
	// TableChanged lists the shard's namespaces that have changed since each backup mark. See mark.go.
	TableChanged Table = 15
	// TableProposers records which replica proposed each of the shard's log entries. See proposers.go.
	TableProposers Table = 16
	// TableQuarantined maps the ID of each quarantined namespace to the log entry that failed in it. See quarantine.go.
	TableQuarantined Table = 17
	// TableOverdue lists the due timers that wait for their namespace's turn. See timer_turns.go.
	TableOverdue Table = 18
	// TableHeads holds the metadata of a namespace's large versions. See heads.go.
	TableHeads Table = 19
	// TableKeyLeases holds the leases of a namespace's keys with a TTL. See key_lease_record.go.
	TableKeyLeases Table = 20
	// TableEvicted holds a namespace's request IDs that no longer fit into the shard's memory. See request_evicted.go.
	TableEvicted Table = 21
	// TableTimerIndex lists the timers of TableTimers by namespace. See timer_index.go.
	TableTimerIndex Table = 22
)

// shardRows is the reserved namespace ID under which the shard-wide tables are stored.
const shardRows tenancy.NamespaceID = 0

// Rows reads plain rows, which are the rows of all tables except TableVersions and TableEvents. The returned byte slices are
// valid until the next call.
type Rows interface {
	// Row returns the value of one row. It returns false if the row does not exist.
	Row(table Table, ns tenancy.NamespaceID, key []byte) (value []byte, ok bool, err error)
	// Rows visits the rows with keys in [start, end) in byte order. An empty
	// end is no upper bound. The iterator must be closed before the next
	// write to the same batch.
	Rows(table Table, ns tenancy.NamespaceID, start, end []byte) RowIterator
}

// RowIterator iterates over rows. Call Next before reading the first row.
type RowIterator interface {
	// Next advances to the next row. It returns false at the end or on an error.
	Next() bool
	// Key is the row's key.
	Key() []byte
	// Value is the row's value.
	Value() ([]byte, error)
	// Close releases the iterator, and returns any error that ended the iteration early.
	Close() error
}

// Batch collects the effects of log entries. Its reads see its own writes;
// nothing is visible outside before it is committed.
type Batch interface {
	Rows
	// Namespace is the key space of one namespace.
	Namespace(ns tenancy.NamespaceID) mvcc.Writer
	// NamespacesFrom returns the first namespaces that have rows, in ascending order and starting at the given ID.
	NamespacesFrom(first tenancy.NamespaceID, most int) ([]tenancy.NamespaceID, error)
	// SetRow writes a plain row.
	SetRow(table Table, ns tenancy.NamespaceID, key, value []byte) error
	// DeleteRow deletes a plain row. It is not an error if the row does not exist.
	DeleteRow(table Table, ns tenancy.NamespaceID, key []byte) error
	// DropNamespace deletes all rows of a namespace except its state row, however many there are. Its key space must not be
	// written again until ReopenNamespace is called.
	DropNamespace(ns tenancy.NamespaceID) error
	// ReopenNamespace makes a dropped, empty namespace writable again.
	ReopenNamespace(ns tenancy.NamespaceID) error
	// StoreVersion stores a version of a key. Unlike mvcc.Writer.PutVersion, it accepts versions in any order.
	StoreVersion(ns tenancy.NamespaceID, key []byte, rev mvcc.Revision, value []byte) error
}

// keysIn returns the keys of the first rows in the range [start, end), up to the given number of keys.
func keysIn(rows Rows, table Table, ns tenancy.NamespaceID, start, end []byte, most int) (keys [][]byte, err error) {
	it := rows.Rows(table, ns, start, end)
	for len(keys) < most && it.Next() {
		keys = append(keys, bytes.Clone(it.Key()))
	}
	if err := it.Close(); err != nil {
		return nil, fmt.Errorf("read which rows table %d has: %w", table, err)
	}
	return keys, nil
}

// eachRow visits the rows of a range. It stops when visit returns an error.
func eachRow(rows Rows, table Table, ns tenancy.NamespaceID, start, end []byte, visit func(key, value []byte) error) (err error) {
	it := rows.Rows(table, ns, start, end)
	defer func() {
		if err = errors.Join(err, it.Close()); err != nil {
			err = fmt.Errorf("read the rows of table %d: %w", table, err)
		}
	}()
	for it.Next() {
		value, err := it.Value()
		if err == nil {
			err = visit(it.Key(), value)
		}
		if err != nil {
			return err
		}
	}
	return nil
}
