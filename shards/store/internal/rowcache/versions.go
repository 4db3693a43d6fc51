package rowcache

import (
	"encoding/binary"
	"maps"
	"sync"
	"sync/atomic"

	"github.com/flotillakv/flotilla/shards/mvcc"
)

// Versions remembers the newest versions of the keys that were written or read last, with their
// values, so that a read of such a key asks no table: that takes a search in each level, and
// mostly a few blocks that no processor's cache holds.
//
//	N1: what is remembered of a key is its newest committed version, or one of the open
//	    batch, which no view of a committed state has reached. So whoever reads a state of a
//	    revision that is not older finds in it what the state has.
//
// A batch notes what it writes before it is committed, and forgets it if it is given up. A reader
// notes what it found only if no batch was open since before its view was opened: otherwise it might be
// older than what a batch has written, and has been forgotten since.
type Versions struct {
	*slots
	shards [256]Shard // by their numbers; some share one
}

// Shard counts the batches, and other changes, of a shard that have begun and ended.
type Shard struct {
	begun, ended atomic.Uint64
	// generation grows when all that was remembered of the shard is outdated.
	generation atomic.Uint32

	mu sync.Mutex // held to replace dropped
	// dropped are the namespaces of which nothing is remembered any more, although it may be there; nil for none.
	dropped atomic.Pointer[map[Namespace]struct{}]
}

// Namespace is the prefix that all keys of a namespace share: the shard number and the namespace ID.
type Namespace = [4 + 8]byte

// DroppedMax is from how many dropped namespaces of a shard on all that is remembered of it is outdated.
const DroppedMax = 1000

// NewVersions returns a cache that grows to about the given size.
func NewVersions(bytes int64) *Versions { return &Versions{slots: newSlots(bytes)} }

// Shard returns the state for a shard number.
func (v *Versions) Shard(shard uint32) *Shard { return &v.shards[shard%uint32(len(v.shards))] }

// Stamp is what a view notes of its shard before it is opened.
type Stamp struct {
	begun      uint64
	idle       bool // no change was under way
	generation uint32
	dropped    *map[Namespace]struct{}
	// unsure says that a namespace was dropped, or all was replaced, while the view was opened: nothing that is
	// remembered is used then.
	unsure bool
}

// Stamp captures the state of the shard. Call it before opening a view.
func (s *Shard) Stamp() Stamp {
	ended, generation, dropped := s.ended.Load(), s.generation.Load(), s.dropped.Load()
	begun := s.begun.Load()
	return Stamp{begun: begun, idle: begun == ended, generation: generation, dropped: dropped}
}

// Opened notes that the view is open.
func (s *Shard) Opened(stamp *Stamp) {
	stamp.unsure = s.generation.Load() != stamp.generation || s.dropped.Load() != stamp.dropped
}

// covers reports whether what is remembered of a namespace is of the view's state.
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

// Replace runs a change of all that the shard has. Views that are opened meanwhile may have the
// old state or the new one, so they have a generation of their own.
func (s *Shard) Replace(change func() error) error {
	s.begun.Add(1)
	defer s.ended.Add(1)
	s.Invalidate()
	defer s.Invalidate()
	return change()
}

// versionHeaderBytes is what is remembered beside a version: its revision, and the shard's generation.
const versionHeaderBytes = 8 + 4

func versionHeader(rev mvcc.Revision, generation uint32) (b [versionHeaderBytes]byte) {
	binary.BigEndian.PutUint64(b[:], uint64(rev))
	binary.BigEndian.PutUint32(b[8:], generation)
	return b
}

// Find returns a key's newest version, if it is known and not newer than at. It uses the buffer.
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

// Fill notes what a reader found to be the newest version in its view.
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

// DeleteVersion forgets a version.
func (v *Versions) DeleteVersion(hash uint64, prefix []byte, rev mvcc.Revision) {
	v.Remove(hash, prefix, binary.BigEndian.AppendUint64(nil, uint64(rev)))
}

// Drop has nothing remembered of a namespace any more.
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

// Invalidate forgets all that is remembered of the shard, and so what was dropped of it.
func (s *Shard) Invalidate() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.generation.Add(1)
	s.dropped.Store(nil)
}
