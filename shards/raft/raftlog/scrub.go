package raftlog

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/lni/dragonboat/v4/raftio"

	"github.com/flotillakv/flotilla/internal/pacing"
)

// A Finding is damage in a log that is in use.
type Finding struct {
	Damage *DamagedError
	// Shard, Replica and Index identify the last damaged entry of a replica. The caller must drop the entries up to that index
	// from the log. Index is 0 if the damage was in the active segment, which Scrub repairs by itself.
	Shard, Replica, Index uint64
}

// ScrubBytes returns about how many bytes Scrub would read.
func ScrubBytes(db raftio.ILogDB) (total int64) {
	all, _ := db.(logs)
	for _, s := range all {
		s.writing.Lock()
		total += s.tail
		for _, bytes := range s.index.needed {
			total += bytes
		}
		s.writing.Unlock()
	}
	return total
}

// Scrub verifies all data that may still be read from the logs: the active segment, and the live entries in older segments. It
// only works on logs that Factory created. Scrub calls the given function with the size of each read, so that the caller can
// limit the rate, and stops if that function returns an error.
//
// If the active segment is damaged, Scrub repairs it by starting the next segment. That loses nothing, because a new segment
// begins with a checkpoint of the in-memory index, which is complete (J1).
func Scrub(ctx context.Context, db raftio.ILogDB, pace func(bytes int) error) (found []Finding, err error) {
	all, _ := db.(logs)
	for _, s := range all {
		number, damage, err := s.scrubActive(pace)
		if err == nil && damage != nil {
			found, err = append(found, Finding{Damage: damage}), s.leave(ctx, number)
		}
		if err != nil {
			return nil, err
		}
		entries, err := s.scrubEntries(pace)
		if err != nil {
			return nil, err
		}
		found = append(found, entries...)
	}
	return found, nil
}

// scrubActive checks the synced batches of the active segment, and returns its number.
func (s *store) scrubActive(pace func(bytes int) error) (uint32, *DamagedError, error) {
	s.writing.Lock()
	g, tail := s.active, s.tail
	s.writing.Unlock()
	missing, err := s.missingSegments()
	if err != nil {
		return 0, nil, err
	}
	damage := cmp.Or(missing[g.number], s.checkBatches(g, tail))
	s.writing.Lock()
	if s.active != g {
		// The segment was sealed during the check, and its file may have been reused, so the result is meaningless.
		damage = nil
	}
	s.writing.Unlock()
	return g.number, damage, pace(int(tail))
}

func (s *store) checkBatches(g *segment, tail int64) *DamagedError {
	content := make([]byte, min(tail, g.size.Load()))
	if err := g.read(content, 0); err != nil {
		return &DamagedError{File: s.dir.path(g.name()), Reason: err.Error()}
	}
	for at := int64(0); at < tail; {
		records, ok := recordsAt(content, at, g.salt)
		if !ok {
			return &DamagedError{File: s.dir.path(g.name()), Reason: fmt.Sprintf("the write at byte %d is corrupt", at)}
		}
		at += wholeBlocks(batchHeaderBytes + int64(len(records)))
	}
	return nil
}

// missingSegments returns the segments whose files were deleted. The store still has these files open, so it can read them until
// the process restarts.
func (s *store) missingSegments() (map[uint32]*DamagedError, error) {
	s.mu.RLock()
	defer s.mu.RUnlock()
	names, err := s.dir.list()
	missing := make(map[uint32]*DamagedError)
	for number, g := range s.segments {
		if !slices.Contains(names, g.name()) {
			missing[number] = &DamagedError{File: s.dir.path(g.name()), Reason: "the file is missing"}
		}
	}
	return missing, err
}

// leavePoll is how often leave checks whether the tidier has prepared the next segment.
const leavePoll = 10 * time.Millisecond

// leave makes the store switch from the segment with the given number to the next segment, and waits until it has done so.
func (s *store) leave(ctx context.Context, number uint32) error {
	for {
		if left, err := s.tryToLeave(number); left || err != nil {
			return err
		}
		if !pacing.Sleep(ctx, leavePoll) {
			return context.Cause(ctx)
		}
	}
}

func (s *store) tryToLeave(number uint32) (left bool, err error) {
	s.writing.Lock()
	defer s.writing.Unlock()
	switch {
	case s.failed != nil || s.active.number != number:
		return true, s.failed
	case s.next != nil:
		return true, s.rotate()
	default:
		s.full = 0
		s.wakeTidier()
		return false, nil
	}
}

// scrubEntries returns the last damaged entry of each replica.
func (s *store) scrubEntries(pace func(bytes int) error) (found []Finding, err error) {
	missing, err := s.missingSegments()
	if err != nil {
		return nil, err
	}
	s.mu.RLock()
	ids := slices.Collect(maps.Keys(s.index.replicas))
	s.mu.RUnlock()
	var buffer []byte
	for _, id := range ids {
		r := s.replica(id)
		for index := r.end() - 1; index >= r.first; index-- {
			if damage := s.checkEntry(&buffer, id, index, missing); damage != nil {
				found = append(found, Finding{damage, id.shard, id.replica, index})
				break
			}
			if err := pace(len(buffer)); err != nil {
				return nil, err
			}
		}
	}
	return found, nil
}

// checkEntry reads an entry into a buffer and verifies it. It returns nil without reading if the entry is no longer in the log.
func (s *store) checkEntry(buffer *[]byte, id replicaID, index uint64, missing map[uint32]*DamagedError) *DamagedError {
	s.mu.RLock()
	defer s.mu.RUnlock()
	r := s.index.of(id)
	if *buffer = (*buffer)[:0]; index < r.first || index >= r.end() {
		return nil
	}
	p := r.places[index-r.first]
	*buffer = slices.Grow(*buffer, int(p.size))[:p.size]
	if g := s.segments[p.segment]; g == nil || g.read(*buffer, int64(p.offset)) != nil || !isWhole(*buffer) {
		return &DamagedError{File: s.segmentPath(p.segment), Reason: fmt.Sprintf("entry %d of shard %d is corrupt or unreadable", index, id.shard)}
	}
	return missing[p.segment]
}

// CheckEntries verifies the entries after a replica's snapshot, which dragonboat reads when the replica starts.
func (r *Reader) CheckEntries(shard, replica uint64) error {
	s, id := r.logs[0], replicaID{shard, replica}
	return s.checkEntries(id, s.replica(id).snapshotIndex)
}

// checkEntries verifies a replica's entries after an index.
func (s *store) checkEntries(id replicaID, after uint64) error {
	log := s.replica(id)
	var buffer []byte
	for index := max(log.first, after+1); index < log.end(); index++ {
		if damage := s.checkEntry(&buffer, id, index, nil); damage != nil {
			return damage
		}
	}
	return nil
}
