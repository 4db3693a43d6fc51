package raftlog

import (
	"cmp"
	"errors"
	"fmt"
	"log/slog"
	"slices"
)

// A DamagedError means that the log has lost data that was durable. An ordinary crash cannot cause it.
type DamagedError struct {
	File, Reason string
}

func (e *DamagedError) Error() string {
	return fmt.Sprintf("the Raft log is damaged: %s: %s. If other nodes have its replicas, move the data directory away and start the node again; "+
		"otherwise restore a backup", e.File, e.Reason)
}

func newStore(dir directory, sizes sizes, log *slog.Logger) *store {
	return &store{
		dir: dir, log: log, sizes: sizes, index: newIndex(), segments: make(map[uint32]*segment),
		unsynced: make(map[replicaID]struct{}), changes: make(map[replicaID]uint64), tidier: newTidier(),
		terms: make(map[replicaID][]termStart),
	}
}

// openStore opens the store in a directory, or creates one. It does not change a log that is damaged.
func openStore(dir directory, sizes sizes, log *slog.Logger) (*store, error) {
	s := newStore(dir, sizes, log)
	found, err := s.scan()
	if err == nil {
		err = s.resume(found)
	}
	if err != nil {
		return nil, errors.Join(err, s.closeFiles())
	}
	for id, r := range s.index.replicas {
		s.changes[id] = r.end() - 1 // any stored entry may be a membership change
		s.loadTerms(id, r)
	}
	s.startTidier()
	return s, nil
}

// scanned holds what store.scan has found out about a log at startup, apart from the index that it builds.
type scanned struct {
	// length is the position in the length file.
	length position
	// last is the last complete batch of the log, which ends at the store's tail offset. lastAt is the offset at which that batch
	// starts.
	last   []byte
	lastAt int64
	// torn reports whether an incomplete batch follows the last complete batch.
	torn bool
	// unused is a segment that was prepared and never started, or nil.
	unused *segment
	// corrupt is a *DamagedError if the scan found a batch whose damage is limited to the contents of log entries. Otherwise, it
	// is nil.
	corrupt error
	// complete is true if the index describes the whole log. The contents of individual entries may still be damaged.
	complete bool
}

// scan builds the index from the newest segment that has a checkpoint. It changes no file. If it returns a *DamagedError, the
// index describes the log up to the damage. If the damage is limited to the contents of entries, the index describes the whole
// log.
func (s *store) scan() (found scanned, err error) {
	names, err := s.dir.list()
	if err != nil {
		return found, err
	}
	if slices.Contains(names, lengthName) {
		if found.length, err = readLength(s.dir); err != nil {
			return found, err
		}
	}

	segments, err := s.openSegments(names)
	if err != nil {
		return found, err
	}
	var damage error // the first damage found
	for _, g := range slices.Backward(segments) {
		err := s.replay(g, &found)
		if _, damaged := errors.AsType[*DamagedError](err); err != nil && !damaged {
			return found, err
		}
		if damage = cmp.Or(damage, err); s.active != nil {
			break
		}
	}

	if n := len(segments); n > 0 && segments[n-1] != s.active {
		found.unused = segments[n-1]
	}
	damage = cmp.Or(damage, s.checkEnd(found))
	found.complete = damage == nil
	return found, cmp.Or(damage, found.corrupt, s.checkPlaces())
}

// openSegments opens the segments among the files, and returns them in the order of their numbers.
func (s *store) openSegments(names []string) (found []*segment, err error) {
	for _, name := range names {
		g, ok := parseSegmentName(name)
		if !ok {
			continue
		}
		if other := s.segments[g.number]; other != nil {
			return nil, &DamagedError{File: s.dir.path(name), Reason: "it has the same segment number as " + other.name()}
		}
		if err := g.open(s.dir); err != nil {
			return nil, err
		}
		s.segments[g.number], found = g, append(found, g)
	}
	slices.SortFunc(found, func(a, b *segment) int { return cmp.Compare(a.number, b.number) })
	return found, nil
}

// replay applies the batches of a segment to the index. If the segment has at least one batch, it becomes the active segment.
func (s *store) replay(g *segment, found *scanned) error {
	content, unreadable, err := g.readAll()
	if err != nil {
		return err
	}
	for {
		records, ok := recordsAt(content, s.tail, g.salt)
		if !ok {
			records, ok = recordsAroundDamage(content, s.tail, g.salt)
			_, followed := recordsAt(content, s.tail+wholeBlocks(batchHeaderBytes+int64(len(records))), g.salt)
			// A damaged batch counts as corrupt only if it was synced. That is the case if an intact batch follows it (J2), or if
			// the length file covers it (J5). Otherwise, it is an ordinary torn write.
			if synced := followed || (position{g.number, s.tail}).before(found.length); !ok || !synced {
				break
			}
			found.corrupt = &DamagedError{File: s.dir.path(g.name()), Reason: fmt.Sprintf("an entry of the write at byte %d is corrupt", s.tail)}
		}
		if err := s.index.apply(records, g.number, s.tail); err != nil {
			return fmt.Errorf("read the Raft log: %s at byte %d: %w", s.dir.path(g.name()), s.tail, err)
		}
		found.lastAt = s.tail
		s.tail += wholeBlocks(batchHeaderBytes + int64(len(records)))
		found.last = content[found.lastAt:min(s.tail, g.size.Load())]
		if s.active == nil {
			s.active, s.full = g, max(s.sizes.segment, checkpointShare*s.tail)
		}
	}

	for _, at := range unreadable {
		// An unreadable block at the end of the log may hide a write that was synced, so it counts as damage.
		if at == s.tail || at > s.tail && startsBatch(content, s.tail, g.salt) {
			return &DamagedError{File: s.dir.path(g.name()), Reason: fmt.Sprintf("the disk cannot read it at byte %d", at)}
		}
	}

	found.torn = s.active != nil && startsBatch(content, s.tail, g.salt)
	// Only the last batch can be torn, so an intact batch after the end of the log proves corruption (J2).
	for at := s.tail + blockBytes; at < g.size.Load(); at += blockBytes {
		if _, ok := recordsAt(content, at, g.salt); ok {
			return &DamagedError{File: s.dir.path(g.name()), Reason: fmt.Sprintf("the write at byte %d is corrupt, and complete writes follow it", s.tail)}
		}
	}
	return nil
}

// checkEnd checks that nothing is missing at the end of the log (J4, J5).
func (s *store) checkEnd(found scanned) error {
	end := s.end()
	switch {
	case found.unused != nil && found.unused.number != end.segment+1:
		return &DamagedError{File: s.dir.path(found.unused.name()), Reason: "neither it nor the segment before it has a checkpoint"}
	case s.index.sealed:
		return &DamagedError{File: s.dir.path(s.active.name()), Reason: "the segment that follows it is missing or empty"}
	case !end.before(found.length):
		return nil
	case end.segment < found.length.segment:
		return &DamagedError{File: s.segmentPath(found.length.segment), Reason: fmt.Sprintf("it is missing or empty, but %d bytes of it were synced", found.length.offset)}
	default:
		return &DamagedError{File: s.segmentPath(end.segment), Reason: fmt.Sprintf("it ends at byte %d, but %d bytes of it were synced", end.offset, found.length.offset)}
	}
}

// segmentPath is the path of a segment, or a pattern for it if it is missing.
func (s *store) segmentPath(number uint32) string {
	if g := s.segments[number]; g != nil {
		return s.dir.path(g.name())
	}
	return s.dir.path(fmt.Sprintf("%010d-*.log", number))
}

// checkPlaces checks that the files which hold entries exist and are long enough.
func (s *store) checkPlaces() error {
	for id, r := range s.index.replicas {
		for i := range r.places {
			if _, err := s.segmentOf(id, r, r.first+uint64(i)); err != nil {
				return err
			}
		}
	}
	return nil
}

// resume makes a scanned log durable and ready for writes.
func (s *store) resume(found scanned) (err error) {
	if found.unused != nil {
		// The segment is removed rather than used, because it may hold a torn checkpoint that was written with its salt.
		delete(s.segments, found.unused.number)
		if err := found.unused.remove(s.dir); err != nil {
			return err
		}
	}
	if found.torn {
		s.tornTails++
		s.log.Warn("dropped an incomplete write at the end of the Raft log; this is normal after a crash or a power failure",
			"file", s.dir.path(s.active.name()), "offset", s.tail)
	}
	if err := s.makeDurable(found); err != nil {
		return err
	}
	if s.length, err = openLength(s.dir, s.end()); err != nil {
		return fmt.Errorf("record the length of the Raft log: %w", err)
	}
	return s.dir.sync()
}

// makeDurable syncs the active segment and its directory entry. If the log is new, it first creates that segment.
func (s *store) makeDurable(found scanned) error {
	if s.active == nil {
		if err := s.prepareNext(1); err != nil {
			return err
		}
		return s.rotate()
	}
	if found.length.before(s.end()) {
		// The length file does not cover the last batch, so the batch may be only in the page cache after a failed sync. Write it
		// again (J6).
		if _, err := s.active.WriteAt(found.last, found.lastAt); err != nil {
			return fmt.Errorf("write the Raft log: %w", err)
		}
	}
	return s.synced(errors.Join(s.active.sync(), s.dir.sync()))
}
