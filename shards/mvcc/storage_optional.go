package mvcc

// The interfaces in this file are optional for a Reader or its iterators. They only make reads cheaper: results and counted work
// are the same without them.

// A ReaderWrapper passes all reads on to another Reader, whose optional interfaces are then used.
type ReaderWrapper interface {
	// UnwrapReader returns the other Reader.
	UnwrapReader() Reader
}

// A LiveReader can skip deleted keys.
type LiveReader interface {
	// LiveVersions is like Reader.Versions, but may omit tombstones. It requires that a tombstone is never removed without the
	// older versions of its key.
	LiveVersions(start, end []byte, at Revision, descending bool) VersionIterator
}

// A SizeReader can find a version without loading it.
type SizeReader interface {
	// VersionSize is like Reader.Version, but returns only the size of the stored version.
	VersionSize(key []byte, at Revision) (rev Revision, storedBytes int, ok bool, err error)
}

// An EventSeeker can start reading the history in the middle of a revision.
type EventSeeker interface {
	// EventsFrom is like Reader.Events, but omits the first revision's events before position sub.
	EventsFrom(from Revision, sub uint32) EventIterator
}

// A KeyHistoryReader can read the history of one key.
type KeyHistoryReader interface {
	// KeyHistory visits a key's stored versions from the given revision on, oldest first.
	KeyHistory(key []byte, from Revision) VersionIterator
}

// A BulkWriter is a Writer that takes hints about a large transaction, which blocks its shard until it is stored.
type BulkWriter interface {
	// Reserve announces the number of keys that are about to be written, and the total sizes of the keys and of their versions.
	Reserve(keys, keyBytes, storedBytes int) error
	// Prefetch announces one of the next keys.
	Prefetch(key []byte)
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

// A HeadIterator is a VersionIterator that can often describe its current version without loading it.
type HeadIterator interface {
	// Head returns the version's metadata. Fields beyond the requested detail are unspecified.
	Head(need Detail) (Head, error)
	// StoredBytes returns the size of the stored version.
	StoredBytes() int
}

// Optional finds an optional interface of a Reader.
func Optional[T any](r Reader) (T, bool) {
	for {
		found, ok := r.(T)
		wrapper, wraps := r.(ReaderWrapper)
		if ok || !wraps {
			return found, ok
		}
		r = wrapper.UnwrapReader()
	}
}

func liveVersions(r Reader, start, end []byte, at Revision, descending bool) VersionIterator {
	if live, ok := Optional[LiveReader](r); ok {
		return live.LiveVersions(start, end, at, descending)
	}
	return r.Versions(start, end, at, descending)
}

func versionSize(r Reader, key []byte, at Revision) (rev Revision, storedBytes int, ok bool, err error) {
	if sizes, ok := Optional[SizeReader](r); ok {
		return sizes.VersionSize(key, at)
	}
	rev, stored, ok, err := r.Version(key, at)
	if err == nil && ok {
		_, err = DecodeVersion(stored)
	}
	return rev, len(stored), ok, err
}

// EventsNear is like r.Events, but may omit the first revision's events before position sub.
func EventsNear(r Reader, from Revision, sub uint32) EventIterator {
	if seeker, ok := Optional[EventSeeker](r); ok {
		return seeker.EventsFrom(from, sub)
	}
	return r.Events(from)
}

// NoteGarbage tells the storage that rows of the given size were deleted from a Writer's namespace outside its key space, if the
// Writer has a NoteGarbage method. It affects only when disk space is reclaimed.
func NoteGarbage(w Writer, bytes int) {
	if n, ok := Optional[interface{ NoteGarbage(bytes int) }](w); ok {
		n.NoteGarbage(bytes)
	}
}
