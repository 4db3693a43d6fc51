package mvcc

// Reader is the storage interface for reading one namespace's key space. It shows a consistent state. Inside a batch, it includes
// the batch's earlier writes.
//
// Byte slices that a Reader returns are valid until the next call on it. Those from an iterator are valid until it advances or is
// closed. A Reader is not safe for concurrent use.
type Reader interface {
	// Version returns the newest stored version of a key that is not newer than the given revision. The version may be a
	// tombstone. ok is false if there is none.
	Version(key []byte, at Revision) (rev Revision, value []byte, ok bool, err error)

	// VersionSize is like Version, but returns only the size of the stored version, which it may find without loading it.
	VersionSize(key []byte, at Revision) (rev Revision, storedBytes int, ok bool, err error)

	// Versions visits the keys in [start, end), in byte order or in reverse. For each key, it yields the newest stored version
	// that is not newer than the given revision, even if that version is a tombstone. It skips keys without such a version. An
	// empty end means no upper bound. The iterator must be closed before the next write to the same batch.
	Versions(start, end []byte, at Revision, descending bool) VersionIterator

	// LiveVersions is like Versions, but may omit tombstones. It requires that a tombstone is never removed without the older
	// versions of its key.
	LiveVersions(start, end []byte, at Revision, descending bool) VersionIterator

	// KeyHistory visits a key's stored versions from the given revision on, oldest first.
	KeyHistory(key []byte, from Revision) VersionIterator

	// Events visits the history in order, beginning at position sub of the given revision. The iterator must be closed before the
	// next write to the same batch.
	Events(from Revision, sub uint32) EventIterator

	// Deletions returns the record that was last passed to SetDeletions, or nil if SetDeletions was never called.
	Deletions() ([]byte, error)
}

// VersionIterator iterates over versions of keys. Call Next before reading the first version.
type VersionIterator interface {
	// Next advances to the next version. It returns false at the end or on an error.
	Next() bool
	// Key is the user key.
	Key() []byte
	// Revision is the version's revision.
	Revision() Revision
	// Value returns the stored value, which is read only on demand.
	Value() ([]byte, error)
	// Head returns the version's metadata, often without loading the version. Fields beyond the requested detail are unspecified.
	Head(need Detail) (Head, error)
	// StoredBytes returns the size of the stored version.
	StoredBytes() int
	// Close releases the iterator, and returns any error that ended the iteration early.
	Close() error
}

// Detail says how much of a version a scan needs. Each level includes the earlier ones.
type Detail int

const (
	// DetailRevision is Head.Exists and Head.ModRevision.
	DetailRevision Detail = iota
	// DetailSize adds Head.ValueBytes and Head.Lease.
	DetailSize
	// DetailHead is the whole Head.
	DetailHead
	// detailValue adds the value.
	detailValue
)

// EventIterator iterates over history events, each of which records that a key changed at a revision. Call Next before reading
// the first event.
type EventIterator interface {
	// Next advances to the next event. It returns false at the end or on an error.
	Next() bool
	// Revision is the event's revision.
	Revision() Revision
	// Sub is the event's position within its revision, starting at 0.
	Sub() uint32
	// Key is the key that changed. Its version at Revision describes the change.
	Key() []byte
	// Close releases the iterator, and returns any error that ended the iteration early.
	Close() error
}

// Writer is a Reader that can also change the namespace. Changes are not visible outside the batch until it is committed. A
// Writer does not retain the byte slices that are passed to it.
type Writer interface {
	Reader
	// Head returns the metadata of a key's newest stored version without reading its value. That is all that most puts need. It
	// returns the zero Head if the key has no version, or if the newest is a tombstone.
	Head(key []byte) (Head, error)
	// PutVersion stores a version, which must be newer than all stored versions of the key.
	PutVersion(key []byte, rev Revision, value []byte) error
	// DeleteVersion removes a stored version. valueBytes is its stored size or an estimate, which indicates how much space can be
	// reclaimed.
	DeleteVersion(key []byte, rev Revision, valueBytes int) error
	// PutEvent stores a history event, which records that a key changed at revision rev. It also takes the event's position
	// among the changes of that revision.
	PutEvent(rev Revision, sub uint32, key []byte) error
	// DeleteEvent removes a history event.
	DeleteEvent(rev Revision, sub uint32) error
	// SetDeletions stores the namespace's record of purged deletions, which is at most 20 KiB.
	SetDeletions(record []byte) error

	// The remaining methods affect only performance.

	// Cached returns a key's newest version if it is available without a disk read.
	Cached(key []byte) (rev Revision, stored []byte, ok bool)
	// Prefetch announces that a key is about to be written.
	Prefetch(key []byte)
	// Reserve announces a large transaction: the number of its keys, and the total sizes of the keys and of their versions.
	Reserve(keys, keyBytes, storedBytes int) error
	// NoteGarbage reports that rows of the given size were deleted from the namespace outside its key space.
	NoteGarbage(bytes int)
}
