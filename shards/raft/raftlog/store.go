package raftlog

import (
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/lni/dragonboat/v4/raftpb"

	"github.com/flotillakv/flotilla/internal/scheduling/waitlock"
)

// sizes holds the size settings of a store. All values are in bytes, and are multiples of blockBytes.
type sizes struct {
	// segment is the size at which a segment is sealed. Startup reads one whole segment.
	segment int64
	// grow is the minimum number of bytes by which a file grows. A sync after the file has grown must wait for the file system
	// journal, so the file grows in large steps, and most small batches avoid that wait.
	grow int64
	// move limits the bytes that the tidier moves at once, because writers wait meanwhile.
	move int64
}

func usualSizes() sizes { return sizes{segment: 16 << 20, grow: 256 << 10, move: 256 << 10} }

// A store holds the logs of a set of replicas, which share its files and syncs. It is safe for concurrent use.
type store struct {
	dir   directory
	log   *slog.Logger
	sizes sizes
	// tornTails is how many incomplete batches were dropped when the store was opened.
	tornTails int

	// writing is a lock that is held from the time a batch is built until the batch is applied to the index. It must be locked
	// before mu.
	writing waitlock.Mutex
	batch   batch
	// writes is incremented before and after each write, so it is odd during one.
	writes    atomic.Uint64
	syncTimes syncTimes
	// active is the segment that batches are written to, and tail is the offset for the next batch. next is the segment that
	// has been prepared to follow it, if any. full is the size at which the store switches to that segment.
	active, next *segment
	tail, full   int64
	length       *lengthFile
	// unsynced is the set of replicas whose commit index has been written but not yet synced.
	unsynced map[replicaID]struct{}
	// changes holds the index of each replica's last entry that may be a membership change.
	changes map[replicaID]uint64
	// failed is the error that stops all further writes. After a failed sync, it is unknown which data was lost.
	failed error

	// mu guards the following fields. Changing the index requires both locks, so either is enough to read it. Readers hold mu
	// while they read a segment.
	mu       sync.RWMutex
	index    index
	segments map[uint32]*segment       // the sealed segments and the active segment
	terms    map[replicaID][]termStart // like the index, this map is changed only while both locks are held

	tidier
}

var errClosed = errors.New("the Raft log is closed")

// save writes the Raft state, snapshots and entries in the updates to the log. It syncs them unless only commit indexes have
// changed and Raft can safely recover those.
func (s *store) save(updates []raftpb.Update) error {
	s.writing.Lock()
	defer s.writing.Unlock()
	s.begin()
	changed, durable := false, false
	for i := range updates {
		u := &updates[i]
		id := replicaID{u.ShardID, u.ReplicaID}
		r := s.index.of(id)
		if !raftpb.IsEmptyState(u.State) && !raftpb.IsStateEqual(u.State, r.state) {
			s.batch.addState(id, u.State)
			s.unsynced[id], changed = struct{}{}, true
			// A new term or vote must be synced, and so must a commit index that may commit a membership change. A replica that
			// forgot that such a change was committed could accept a quorum of the old members.
			durable = durable || u.Term != r.state.Term || u.Vote != r.state.Vote || r.state.Commit < s.changes[id]
		}
		first, end := r.first, r.end()
		if u.Snapshot.Index > r.snapshotIndex { // a snapshot from the leader replaces the log
			first, end, durable = u.Snapshot.Index+1, u.Snapshot.Index+1, true
			s.addSnapshot(id, &u.Snapshot)
			s.batch.addPlaces(id, first, nil)
			s.wakeTidier()
		}
		for j := range u.EntriesToSave {
			entry := &u.EntriesToSave[j]
			if entry.Index < first || entry.Index > end { // writing this entry would make the log impossible to open
				return fmt.Errorf("entry %d does not fit the log of shard %d, which is from %d to %d", entry.Index, id.shard, first, end-1)
			}
			if entry.Type == raftpb.ConfigChangeEntry {
				s.changes[id] = entry.Index
			}
			s.batch.addEntry(id, entry)
			s.noteTerm(id, entry.Index, entry.Term)
			end, durable = entry.Index+1, true
		}
	}

	if !changed && !durable {
		return nil
	}
	return s.write(durable)
}

func (s *store) addSnapshot(id replicaID, snapshot *raftpb.Snapshot) {
	s.batch.add(kindSnapshot, id, raftpb.MustMarshal(snapshot), snapshot.Index)
}

// change calls the given function, which puts records into the batch, and then writes the batch durably. Afterwards it wakes
// the tidier, because the records may have freed space.
func (s *store) change(add func()) error {
	s.writing.Lock()
	defer s.writing.Unlock()
	defer s.wakeTidier()
	s.begin()
	if add(); len(s.batch.records()) == 0 {
		return nil
	}
	return s.write(true)
}

// begin starts a new batch. It first adds the Raft states that were written but not synced, because the new batch overwrites the
// unsynced batch that contains them.
func (s *store) begin() {
	s.batch.reset()
	for id := range s.unsynced {
		s.batch.addState(id, s.index.of(id).state)
	}
}

// write writes the batch and applies it to the index. If the batch need not be durable, it is not synced, and the next batch
// overwrites it.
func (s *store) write(durable bool) error {
	if s.failed != nil {
		return s.failed
	}
	s.writes.Add(1)
	defer s.writes.Add(1)
	if s.tail >= s.full && s.next != nil {
		if err := s.rotate(); err != nil {
			return fmt.Errorf("begin a segment of the Raft log: %w", err)
		}
	}

	at, began := s.tail, time.Now()
	next, err := s.active.write(&s.batch, at, s.sizes.grow)
	if err != nil {
		return fmt.Errorf("write the Raft log: %w", err)
	}

	if durable {
		if err := s.synced(s.active.sync()); err != nil {
			return err
		}
		s.syncTimes.record(began)
		s.tail = next
		clear(s.unsynced)
		if s.failed = s.length.set(s.end()); s.failed != nil {
			return s.failed
		}
	}

	if s.needsNext() {
		s.wakeTidier()
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.failed = s.index.apply(s.batch.records(), s.active.number, at)
	return s.failed
}

// end returns the end of the synced part of the log. The caller must hold s.writing.
func (s *store) end() position {
	if s.active == nil {
		return position{}
	}
	return position{s.active.number, s.tail}
}

// synced records the result of a sync. A failure is permanent (J6). The caller must hold s.writing.
func (s *store) synced(err error) error {
	if err != nil {
		s.failed = fmt.Errorf("sync the Raft log: %w", err)
	}
	return s.failed
}

// needsNext reports whether the next segment should be prepared now. Preparation waits until the active segment is half full, so
// that idle nodes do not keep an extra file.
func (s *store) needsNext() bool { return s.next == nil && s.tail >= s.full/2 }

// checkpointShare is the minimum ratio of a segment's size to the size of its checkpoint. A segment with a large checkpoint may
// grow beyond the usual size, so that checkpoints remain a small part of all writes.
const checkpointShare = 8

// rotate seals the active segment and begins the next.
func (s *store) rotate() error {
	var b batch
	b.reset()
	s.index.checkpoint(&b)
	tail, err := s.next.write(&b, 0, s.sizes.grow)
	if err != nil {
		return err
	}

	if err := s.synced(s.next.sync()); err != nil {
		return err
	}
	sealed, end := s.active, s.tail
	s.mu.Lock()
	s.segments[s.next.number] = s.next
	s.mu.Unlock()
	s.active, s.next = s.next, nil
	s.tail, s.full = tail, max(s.sizes.segment, checkpointShare*tail)
	s.wakeTidier()
	if sealed == nil {
		return nil
	}

	b.reset()
	b.add(kindSealed, replicaID{}, nil) // this end marker lets startup detect that the new segment was lost (J4)
	if _, err := sealed.write(&b, end, 0); err != nil {
		return err
	}
	return s.synced(sealed.sync())
}

// entries appends a replica's entries in [low, high), and stops once the total size exceeds sizeMax. It appends nothing if the
// log does not contain the entry at index low. If an entry is damaged, it returns the preceding entries together with a
// *DamagedError.
func (s *store) entries(entries []raftpb.Entry, size uint64, id replicaID, low, high, sizeMax uint64) ([]raftpb.Entry, uint64, error) {
	s.mu.RLock()
	defer s.mu.RUnlock()
	r := s.index.of(id)
	if low < r.first {
		return entries, size, nil
	}

	var stored []byte
	for at := low; at < min(high, r.end()); at++ {
		p := r.places[at-r.first]
		g, err := s.segmentOf(id, r, at)
		if err != nil {
			return entries, size, err
		}
		stored = slices.Grow(stored[:0], int(p.size))[:p.size]
		if err := g.read(stored, int64(p.offset)); err != nil {
			return entries, size, &DamagedError{File: s.dir.path(g.name()), Reason: err.Error()}
		}
		var entry raftpb.Entry // Unmarshal copies the command, so the buffer can be reused
		if !isWhole(stored) || entry.Unmarshal(stored[checksumBytes:]) != nil || entry.Index != at {
			return entries, size, &DamagedError{File: s.dir.path(g.name()), Reason: fmt.Sprintf("entry %d of shard %d is corrupt", at, id.shard)}
		}
		entries = append(entries, entry)
		if size += uint64(entry.SizeUpperLimit()); size > sizeMax {
			break
		}
	}
	return entries, size, nil
}

// segmentOf returns the segment that holds an entry of a replica.
func (s *store) segmentOf(id replicaID, r *replica, index uint64) (*segment, error) {
	p := r.places[index-r.first]
	g := s.segments[p.segment]
	if g == nil || int64(p.offset)+int64(p.size) > g.size.Load() {
		return nil, &DamagedError{File: s.segmentPath(p.segment), Reason: fmt.Sprintf("it is missing or cut off, and had entry %d of shard %d", index, id.shard)}
	}
	return g, nil
}

// replica returns a copy of a replica's state. The places slice is shared, so only its length may be used without a lock.
func (s *store) replica(id replicaID) replica {
	s.mu.RLock()
	defer s.mu.RUnlock()
	return *s.index.of(id)
}

// close syncs all pending state, and closes the files.
func (s *store) close() error {
	s.stopTidier()
	err := s.change(func() {})
	s.writing.Lock()
	defer s.writing.Unlock()
	s.failed = errClosed
	return errors.Join(err, s.closeFiles())
}

func (s *store) closeFiles() error {
	err := s.dir.Close()
	if s.length != nil {
		err = errors.Join(err, s.length.close())
	}
	for _, g := range s.segments {
		err = errors.Join(err, g.Close())
	}
	for _, g := range append(s.spares, s.next) {
		if g != nil {
			err = errors.Join(err, g.Close())
		}
	}
	return err
}
