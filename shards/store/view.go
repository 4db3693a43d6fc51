package store

import (
	"errors"

	"github.com/cockroachdb/pebble/v2"

	"github.com/flotillakv/flotilla/shards/machine"
	"github.com/flotillakv/flotilla/shards/mvcc"
	"github.com/flotillakv/flotilla/shards/store/internal/rowcache"
	"github.com/flotillakv/flotilla/tenancy"
)

// A View reads one consistent state of a shard: the state after the last batch that was committed before NewView. Later writes,
// restores and Destroy calls do not affect it. It pins that state in memory and on disk, so it should be closed promptly. It is
// not safe for concurrent use.
//
// Returned byte slices are valid until the next call.
type View struct {
	scanState
	lookups
	idle idleScans
	seen rowcache.Stamp
	// key and newest are scratch buffers.
	key, newest []byte
	err         error // the reason why the view cannot be used, or nil
}

var _ machine.Stored = (*View)(nil)

// NewView opens a view, which the caller must close. Opening a view costs about as much as two reads, and one view can serve
// thousands. If the store is closed, the view's reads return ErrClosed.
func (sh *Shard) NewView() *View {
	v := &View{shard: sh}
	if v.err = sh.store.acquire(); v.err != nil {
		return v
	}
	v.seen = sh.newest().Stamp()
	if v.err = v.open(); v.err != nil {
		sh.store.release()
	}
	sh.newest().Opened(&v.seen)
	return v
}

// open pins the shard's current state, together with the spans that describe it. It tries again if the spans change in the
// meantime, and does without them if that keeps happening.
func (v *View) open() (err error) {
	const attemptsMax = 4
	for attempt := 1; ; attempt++ {
		known := v.shard.spans.current.Load()
		if v.lookups, err = v.shard.newLookups(); err != nil {
			return err
		}
		if v.shard.spans.current.Load() == known {
			v.known = *known
			return nil
		}
		if attempt == attemptsMax {
			return nil
		}
		if err := v.close(); err != nil {
			return err
		}
	}
}

// Close releases the view. The caller must close the view's iterators first. It is safe to call twice.
func (v *View) Close() error {
	if v.all == nil {
		return nil
	}
	err := errors.Join(v.idle.close(), v.close())
	v.err = ErrClosed
	v.shard.store.release()
	return err
}

// Namespace returns a reader for one namespace's keys.
func (v *View) Namespace(ns tenancy.NamespaceID) mvcc.Reader { return v.NamespaceAt(ns, 0) }

// NamespaceAt is like Namespace, for callers that know the namespace's revision in this view. That allows recently written or
// read keys to be served from the version cache.
func (v *View) NamespaceAt(ns tenancy.NamespaceID, present mvcc.Revision) mvcc.Reader {
	return &namespaceView{v, ns, present}
}

// AllVersions implements machine.Stored.
func (v *View) AllVersions(ns tenancy.NamespaceID, key []byte, at mvcc.Revision) mvcc.VersionIterator {
	return newEveryVersion(v, v.shard.number, ns, key, at)
}

// Row returns the value of a plain row (see checkPlain). It returns false if the row does not exist.
func (v *View) Row(table machine.Table, ns tenancy.NamespaceID, key []byte) (value []byte, ok bool, err error) {
	if err := errors.Join(v.err, checkPlain(table)); err != nil {
		return nil, false, err
	}
	v.key = appendRow(v.key[:0], v.shard.number, ns, table, key)
	it, err := v.iterator(v.shard, v.key, v.shard.store.recents.hash(v.key))
	if err != nil {
		return nil, false, err
	}
	return findRow(it, v.key)
}

// Rows iterates over the plain rows with keys in [start, end), in byte order. An empty end means no upper bound.
func (v *View) Rows(table machine.Table, ns tenancy.NamespaceID, start, end []byte) machine.RowIterator {
	return newRowIterator(v, v.shard.number, ns, table, start, end)
}

func (v *View) prepareScan() (*scanState, error) { return &v.scanState, v.err }

func (v *View) openScan(lower, upper []byte) (*pebble.Iterator, error) {
	if v.err != nil {
		return nil, v.err
	}
	if it := v.idle.take(); it != nil {
		it.SetBounds(lower, upper)
		return it, nil
	}
	return v.all.Clone(pebble.CloneOptions{IterOptions: &pebble.IterOptions{LowerBound: lower, UpperBound: upper}})
}

func (v *View) closeScan(it *pebble.Iterator) error { return v.idle.put(it) }

// namespaceView implements mvcc.Reader.
type namespaceView struct {
	v  *View
	ns tenancy.NamespaceID
	// present is the namespace's revision; 0 if it is not known.
	present mvcc.Revision
}

// Version implements mvcc.Reader.
func (n *namespaceView) Version(key []byte, at mvcc.Revision) (rev mvcc.Revision, value []byte, ok bool, err error) {
	v := n.v
	if v.err != nil {
		return 0, nil, false, v.err
	}

	v.key = appendVersion(v.key[:0], v.shard.number, n.ns, key, at)
	prefix := v.key[:len(v.key)-versionSuffixBytes]
	hash, newest := v.shard.store.recents.hash(prefix), v.shard.store.newest
	if n.present > 0 {
		if rev, value, ok = newest.Find(&v.seen, &v.newest, hash, prefix, min(at, n.present)); ok {
			return rev, value, true, nil
		}
	}

	it, err := v.iterator(v.shard, prefix, hash)
	if err != nil {
		return 0, nil, false, err
	}
	if rev, ok, err = findVersion(it, v.key); !ok {
		return 0, nil, false, err
	}
	if value, err = it.ValueAndErr(); err != nil {
		return 0, nil, false, err
	}

	if n.present > 0 && at >= n.present {
		newest.Fill(v.shard.newest(), &v.seen, hash, prefix, rev, value)
	}
	return rev, value, true, nil
}

// VersionSize implements mvcc.Reader.
func (n *namespaceView) VersionSize(key []byte, at mvcc.Revision) (rev mvcc.Revision, storedBytes int, ok bool, err error) {
	rev, stored, ok, err := n.Version(key, at)
	return rev, len(stored), ok, err
}

// remembered returns the value of a version in this view, if the version cache has exactly that version. The value is stored in
// buffer.
func (v *View) remembered(buffer *[]byte, key []byte, rev mvcc.Revision) (value []byte, ok bool) {
	prefix := key[:len(key)-versionSuffixBytes]
	found, value, ok := v.shard.store.newest.Find(&v.seen, buffer, v.shard.store.recents.hash(prefix), prefix, rev)
	return value, ok && found == rev
}

// Versions implements mvcc.Reader.
func (n *namespaceView) Versions(start, end []byte, at mvcc.Revision, descending bool) mvcc.VersionIterator {
	return newVersionIterator(n.v, n.v.shard.number, n.ns, noRows, start, end, at, descending)
}

// LiveVersions implements mvcc.Reader.
func (n *namespaceView) LiveVersions(start, end []byte, at mvcc.Revision, descending bool) mvcc.VersionIterator {
	return newVersionIterator(n.v, n.v.shard.number, n.ns, noKeys, start, end, at, descending)
}

// KeyHistory implements mvcc.Reader.
func (n *namespaceView) KeyHistory(key []byte, from mvcc.Revision) mvcc.VersionIterator {
	return newKeyHistory(n.v, n.v.shard.number, n.ns, key, from)
}

// Events implements mvcc.Reader.
func (n *namespaceView) Events(from mvcc.Revision, sub uint32) mvcc.EventIterator {
	return newEventIterator(n.v, n.v.shard.number, n.ns, from, sub)
}

// Deletions implements mvcc.Reader.
func (n *namespaceView) Deletions() ([]byte, error) {
	record, _, err := n.v.Row(machine.TableDeletions, n.ns, nil)
	return record, err
}
