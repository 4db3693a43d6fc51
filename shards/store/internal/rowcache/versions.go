package rowcache

import (
	"encoding/binary"
	"maps"
	"sync"
	"sync/atomic"

	"github.com/flotillakv/flotilla/shards/mvcc"
)

// Versions caches the latest versions of recently used keys, with their values. A hit avoids a search in each LSM
// level, which usually causes several CPU cache misses.
//
// N1: a cached version is either the key's latest committed version, or was written by the open batch. In the second case, its
// revision is higher than that of any view. A cached version is therefore correct for any read at its revision or later.
//
// A batch adds its writes to the cache before it commits, and evicts them if it is discarded. A reader may add a version only if
// no batch was open when its view was opened, and none has been opened since. Otherwise a batch could have written a newer
// version that was then evicted, and the reader would put the outdated version back.
type Versions struct {
	*slots
	shards [256]Shard // indexed by shard number modulo the length, so shards can share an element
}

// Shard is the per-shard state of Versions. It counts how many changes to the shard, such as batches and restores, have begun and
// how many have ended. A reader uses these counts to tell whether its view may be outdated (N1).
type Shard struct {
	begun, ended atomic.Uint64
	// generation is incremented to invalidate all entries of the shard.
	generation atomic.Uint32
	// invalidatedIn is the value of begun at the last call of Invalidate.
	invalidatedIn atomic.Uint64

	mu sync.Mutex // serializes the updates of the dropped field
	// dropped is the set of namespaces that were dropped, and whose cached entries must be ignored. It can be nil.
	dropped atomic.Pointer[map[Namespace]struct{}]
}

// Namespace is the prefix that all keys of a namespace share: the shard number and the namespace ID.
type Namespace = [4 + 8]byte

// DroppedMax limits how many dropped namespaces are tracked per shard. If more are dropped, all cached entries of the shard are
// invalidated instead.
const DroppedMax = 1000

// NewVersions returns a cache that grows to about the given size.
func NewVersions(bytes int64) *Versions { return &Versions{slots: newSlots(bytes)} }

// Shard returns the state for a shard number.
func (v *Versions) Shard(shard uint32) *Shard { return &v.shards[shard%uint32(len(v.shards))] }

// Stamp is the state of a Shard just before a view was opened.
type Stamp struct {
	begun      uint64
	idle       bool // true if no change was in progress
	generation uint32
	dropped    *map[Namespace]struct{}
	// unsure is set if entries were invalidated while the view was being opened. Such a view does not use the cache.
	unsure bool
	// replacing is set if entries were invalidated by a change that had not ended.
	replacing bool
}

// Stamp captures the state of the shard. Call it before opening a view.
func (s *Shard) Stamp() Stamp {
	ended, generation, dropped := s.ended.Load(), s.generation.Load(), s.dropped.Load()
	begun := s.begun.Load()
	return Stamp{begun: begun, idle: begun == ended, generation: generation, dropped: dropped, replacing: s.invalidatedIn.Load() > ended}
}

// Opened must be called with a view's stamp right after the view has been opened. It records in the stamp whether entries were
// invalidated in the meantime.
func (s *Shard) Opened(stamp *Stamp) {
	stamp.unsure = s.generation.Load() != stamp.generation || s.dropped.Load() != stamp.dropped
}

// Unreplaced reports whether no restore or reopened namespace has invalidated the shard's entries since a view was opened.
func (s *Shard) Unreplaced(stamp *Stamp) bool {
	return !stamp.replacing && s.generation.Load() == stamp.generation
}

// covers reports whether the view with this stamp may use the cached entries of a key's namespace.
func (s *Stamp) covers(prefix []byte) bool {
	if s.unsure || s.dropped == nil {
		return !s.unsure
	}
	_, dropped := (*s.dropped)[Namespace(prefix)]
	return !dropped
}

// Begin records that a batch was opened.
func (s *Shard) Begin() { s.begun.Add(1) }

// End records that a batch was committed or discarded.
func (s *Shard) End() { s.ended.Add(1) }

// Replace calls the given function, which replaces all data of the shard, and invalidates the shard's entries both before and
// after. A view that is opened during the change may see either the old or the new data, so entries from that period must not
// be used afterward.
func (s *Shard) Replace(change func() error) error {
	s.begun.Add(1)
	defer s.ended.Add(1)
	s.Invalidate()
	defer s.Invalidate()
	return change()
}

// versionHeaderBytes is the size of the revision and generation that precede a cached value.
const versionHeaderBytes = 8 + 4

func versionHeader(rev mvcc.Revision, generation uint32) (b [versionHeaderBytes]byte) {
	binary.BigEndian.PutUint64(b[:], uint64(rev))
	binary.BigEndian.PutUint32(b[8:], generation)
	return b
}

// Find returns a key's latest version, if it is cached and not newer than the given revision. The returned bytes are stored in
// buffer.
func (v *Versions) Find(stamp *Stamp, buffer *[]byte, hash uint64, prefix []byte, at mvcc.Revision) (rev mvcc.Revision, stored []byte, ok bool) {
	if !stamp.covers(prefix) {
		return 0, nil, false
	}
	if *buffer, ok = v.get((*buffer)[:0], hash, prefix); !ok {
		return 0, nil, false
	}
	b := *buffer
	rev = mvcc.Revision(binary.BigEndian.Uint64(b))
	return rev, b[versionHeaderBytes:], rev <= at && binary.BigEndian.Uint32(b[8:]) == stamp.generation
}

// Fill caches the latest version that a reader found in its view. It does nothing if a batch may have written a newer version in
// the meantime (N1).
func (v *Versions) Fill(s *Shard, stamp *Stamp, hash uint64, prefix []byte, rev mvcc.Revision, stored []byte) {
	if !stamp.idle || !stamp.covers(prefix) {
		return
	}
	header := versionHeader(rev, stamp.generation)
	v.set(hash, prefix, header[:], stored, func() bool { return s.begun.Load() == stamp.begun })
}

// Put caches a version that a batch has written. Call it before the batch is committed.
func (v *Versions) Put(s *Shard, hash uint64, prefix []byte, rev mvcc.Revision, stored []byte) {
	header := versionHeader(rev, s.generation.Load())
	v.set(hash, prefix, header[:], stored, nil)
}

// DeleteVersion evicts a key if its cached version has the given revision.
func (v *Versions) DeleteVersion(hash uint64, prefix []byte, rev mvcc.Revision) {
	v.Remove(hash, prefix, binary.BigEndian.AppendUint64(nil, uint64(rev)))
}

// Drop invalidates the entries of a namespace.
func (s *Shard) Drop(ns Namespace) {
	s.mu.Lock()
	defer s.mu.Unlock()
	dropped := make(map[Namespace]struct{})
	if before := s.dropped.Load(); before != nil && len(*before) < DroppedMax {
		maps.Copy(dropped, *before)
	} else if before != nil {
		s.generation.Add(1)
	}
	dropped[ns] = struct{}{}
	s.dropped.Store(&dropped)
}

// Invalidate invalidates all entries of the shard, and clears its set of dropped namespaces.
func (s *Shard) Invalidate() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.invalidatedIn.Store(s.begun.Load())
	s.generation.Add(1)
	s.dropped.Store(nil)
}
