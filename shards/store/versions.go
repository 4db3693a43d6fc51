package store

import (
	"bytes"
	"errors"
	"math"

	"github.com/cockroachdb/pebble/v2"

	"github.com/flotillakv/flotilla/shards/machine"
	"github.com/flotillakv/flotilla/shards/mvcc"
	"github.com/flotillakv/flotilla/tenancy"
)

// findVersion moves the iterator to the newest version whose revision is at most the revision in key.
func findVersion(it *pebble.Iterator, key []byte) (rev mvcc.Revision, ok bool, err error) {
	if !it.SeekPrefixGE(key) {
		return 0, false, it.Error()
	}
	_, rev, ok = decodeVersion(it.Key())
	if !ok {
		return 0, false, errNotAVersion
	}
	return rev, true, nil
}

// findOlderVersion returns the same result as findVersion, but is faster if the iterator is already on the same key's version at
// revision at+1. That is common while history is being purged. A single step of the iterator is then enough, instead of a seek
// through every LSM level.
func findOlderVersion(it *pebble.Iterator, key []byte, at mvcc.Revision) (rev mvcc.Revision, ok bool, err error) {
	if at == math.MaxUint64 || !it.Valid() {
		return findVersion(it, key)
	}
	current := func() (mvcc.Revision, bool) {
		_, rev, ok := decodeVersion(it.Key())
		return rev, ok && len(it.Key()) == len(key) && bytes.HasPrefix(it.Key(), key[:len(key)-versionSuffixBytes])
	}
	if rev, ok := current(); ok && rev == at+1 {
		if !it.Next() {
			return 0, false, it.Error()
		}
		if rev, ok := current(); ok {
			return rev, true, nil
		}
	}
	return findVersion(it, key)
}

var errNotAVersion = errors.New("invalid row in the versions table")

// stepsBeforeSeek is the number of a key's versions that an iterator steps over before it seeks instead. Skipping thousands of
// versions therefore costs only one seek.
const stepsBeforeSeek = 2

// versionIterator implements mvcc.VersionIterator in ascending key order. versionsDown implements descending order.
type versionIterator struct {
	scan
	view *View // nil when reading from a batch
	at   mvcc.Revision

	key     []byte // user key of the current version; points into the iterator's buffer
	rev     mvcc.Revision
	current []byte // the key prefix that contains key
	info    valueInfo
	// isNewest is set if the key is known to have no newer version.
	isNewest bool
	// seek and apart are scratch buffers. The first holds the key to seek to, and the second holds a value that was read from the
	// version cache.
	seek, apart []byte
}

func newVersionIterator(
	from scanner, shard uint32, ns tenancy.NamespaceID, kind spanKind, start, end []byte, at mvcc.Revision, descending bool,
) mvcc.VersionIterator {
	lower, upper := rangeBounds(shard, ns, machine.TableVersions, start, end)
	v := versionIterator{scan: skippingScan(from, kind, lower, upper, at, descending), at: at}
	v.view, _ = from.(*View)
	if descending {
		return &versionsDown{versionIterator: v}
	}
	return &v
}

// Next implements mvcc.VersionIterator.
func (v *versionIterator) Next() bool {
	for !v.step() {
		if !v.nextSegment() {
			return false
		}
	}
	return v.reached(v.Value)
}

// step moves to the next key in the current segment.
func (v *versionIterator) step() bool {
	valid := v.nextPrefix()
	for steps := 0; valid; steps++ {
		if !v.load() {
			return v.fail(errNotAVersion)
		}
		switch {
		case v.rev <= v.at:
			v.info = infoOf(v.it)
			return true
		case steps < stepsBeforeSeek:
			valid = v.it.Next()
		default:
			valid = v.it.SeekGE(v.versionAt())
		}
	}
	return false
}

// reached adds the current version to the scan's search for spans. It returns false on an error.
func (v *versionIterator) reached(load func() ([]byte, error)) bool {
	v.isNewest = !v.skip.newer
	if v.skip.kind == noKeys && v.info.bytes == mvcc.TombstoneBytes {
		stored, err := load()
		if err != nil {
			return v.fail(err)
		}
		if mvcc.IsTombstone(stored) {
			v.reachedTombstone(v.current, v.rev)
			return true
		}
	}
	v.reachedLive(v.current)
	return true
}

// load decodes the iterator's current key into key and rev.
func (v *versionIterator) load() (ok bool) {
	k := v.it.Key()
	v.key, v.rev, ok = decodeVersion(k)
	v.current = k[:splitKey(k)]
	v.skip.newer = v.skip.newer || v.rev > v.at
	return ok
}

// prefix returns the prefix of the iterator's current key, which sorts before all of that key's versions.
func (v *versionIterator) prefix() []byte {
	k := v.it.Key()
	v.seek = append(v.seek[:0], k[:splitKey(k)]...)
	return v.seek
}

// versionAt returns the seek key for the current user key at revision v.at.
func (v *versionIterator) versionAt() []byte {
	v.seek = appendRevision(v.prefix(), v.at)
	return v.seek
}

// everyVersion iterates over all versions of each key, not only the version that is visible at one revision.
type everyVersion struct{ versionIterator }

// newEveryVersion returns an iterator that starts at the given key, with the newest version that is not newer than the given
// revision.
func newEveryVersion(from scanner, shard uint32, ns tenancy.NamespaceID, key []byte, at mvcc.Revision) *everyVersion {
	lower := appendRow(nil, shard, ns, machine.TableVersions, nil)
	if len(key) > 0 {
		lower = appendVersion(nil, shard, ns, key, at)
	}
	upper := appendTableEnd(nil, shard, ns, machine.TableVersions)
	return &everyVersion{versionIterator{scan: boundedScan(from, lower, upper)}}
}

// Next implements mvcc.VersionIterator.
func (v *everyVersion) Next() bool { return v.next() && (v.load() || v.fail(errNotAVersion)) }

// keyHistory iterates over the versions of one key, oldest first.
type keyHistory struct{ versionIterator }

func newKeyHistory(from scanner, shard uint32, ns tenancy.NamespaceID, key []byte, first mvcc.Revision) *keyHistory {
	lower := appendRow(nil, shard, ns, machine.TableVersions, key)
	upper := appendVersion(nil, shard, ns, key, max(first, 1)-1)
	return &keyHistory{versionIterator{scan: boundedScan(from, lower, upper)}}
}

// Next implements mvcc.VersionIterator.
func (v *keyHistory) Next() bool {
	if v.it == nil {
		return false
	}
	move := v.it.Prev
	if !v.begun {
		v.begun, move = true, v.it.Last
	}
	return move() && (v.load() || v.fail(errNotAVersion))
}

// Key implements mvcc.VersionIterator.
func (v *versionIterator) Key() []byte { return v.key }

// Revision implements mvcc.VersionIterator.
func (v *versionIterator) Revision() mvcc.Revision { return v.rev }

// Value implements mvcc.VersionIterator.
func (v *versionIterator) Value() ([]byte, error) {
	if v.view != nil && v.it != nil && v.it.LazyValue().Fetcher != nil { // the value is stored separately, so try the cache first
		if value, ok := v.view.remembered(&v.apart, v.it.Key(), v.rev); ok {
			return value, nil
		}
	}
	return v.value()
}
