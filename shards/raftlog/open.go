package raftlog

import (
	"cmp"
	"errors"
	"fmt"
	"log/slog"
	"slices"
)

// A DamagedError says that the log lacks something that was durable. A crash does not do that.
type DamagedError struct {
	File, Reason string
}

func (e *DamagedError) Error() string {
	return fmt.Sprintf("the Raft log is damaged: %s: %s. If other nodes have its replicas, move the data directory away and start the node again; "+
		"otherwise restore a backup", e.File, e.Reason)
}

// openStore opens the store in a directory, or begins one. It reads the segment that was written to last.
func openStore(dir directory, sizes sizes, log *slog.Logger) (*store, error) {
	s := &store{
		dir: dir, log: log, sizes: sizes, index: newIndex(), segments: make(map[uint32]*segment),
		unsynced: make(map[replicaID]struct{}), changes: make(map[replicaID]uint64), tidier: newTidier(),
	}
	if err := s.recover(); err != nil {
		return nil, errors.Join(err, s.closeFiles())
	}
	for id, r := range s.index.replicas {
		s.changes[id] = r.end() - 1 // any stored entry may change the members
	}
	s.startTidier()
	return s, nil
}

func (s *store) recover() error {
	found, err := s.openSegments()
	if err != nil {
		return err
	}
	// The last one may have been made ready and never begun. Then the one before it is the active one.
	var unused *segment
	for _, g := range slices.Backward(found) {
		if unused != nil && g.number != unused.number-1 {
			break
		}
		if err := s.replay(g); err != nil {
			return err
		}
		if s.active != nil || unused != nil {
			break
		}
		unused = g
	}
	if s.active == nil && len(found) > 0 && found[len(found)-1].number > 1 {
		return &DamagedError{File: s.dir.path(unused.name()), Reason: "neither it nor the segment before it has a checkpoint"}
	}
	if s.index.sealed {
		return &DamagedError{File: s.dir.path(s.active.name()), Reason: "the segment that follows it is missing or empty"}
	}
	if err := s.checkPlaces(); err != nil {
		return err
	}
	if unused != nil { // its salt may be in a torn checkpoint
		delete(s.segments, unused.number)
		if err := unused.remove(s.dir); err != nil {
			return err
		}
	}
	if s.active == nil {
		if err := s.prepareNext(1); err != nil {
			return err
		}
		return s.rotate()
	}
	// What a process that was killed has written can be read, and may not be durable.
	return errors.Join(s.active.sync(), s.dir.sync())
}

// openSegments returns all, in the order of their numbers.
func (s *store) openSegments() (found []*segment, err error) {
	names, err := s.dir.list()
	if err != nil {
		return nil, err
	}
	for _, name := range names {
		g, ok := parseSegmentName(name)
		if !ok {
			continue
		}
		if other := s.segments[g.number]; other != nil {
			return nil, &DamagedError{File: s.dir.path(name), Reason: "it has the number of " + other.name()}
		}
		if g.file, g.size, err = s.dir.open(name); err != nil {
			return nil, err
		}
		s.segments[g.number], found = g, append(found, g)
	}
	slices.SortFunc(found, func(a, b *segment) int { return cmp.Compare(a.number, b.number) })
	return found, nil
}

// replay applies the batches of a segment, which is the active one if it has any.
func (s *store) replay(g *segment) error {
	content := make([]byte, g.size)
	if err := g.read(content, 0); err != nil {
		return err
	}
	for {
		records, ok := recordsAt(content, s.tail, g.salt)
		if !ok {
			break
		}
		if err := s.index.apply(records, g.number, s.tail); err != nil {
			return fmt.Errorf("read the Raft log: %s at byte %d: %w", s.dir.path(g.name()), s.tail, err)
		}
		s.tail += wholeBlocks(batchHeaderBytes + int64(len(records)))
		if s.active == nil {
			s.active, s.full = g, max(s.sizes.segment, checkpointShare*s.tail)
		}
	}
	for at := s.tail + blockBytes; at < g.size; at += blockBytes { // J2
		if _, ok := recordsAt(content, at, g.salt); ok {
			return &DamagedError{File: s.dir.path(g.name()), Reason: fmt.Sprintf("what was written at byte %d is not whole, and more follows", s.tail)}
		}
	}
	return nil
}

// checkPlaces sees that the files are there in which entries lie.
func (s *store) checkPlaces() error {
	for id, r := range s.index.replicas {
		for i, p := range r.places {
			if g := s.segments[p.segment]; g == nil || int64(p.offset)+int64(p.size) > g.size {
				return &DamagedError{
					File:   s.dir.path(fmt.Sprintf("%010d-*.log", p.segment)),
					Reason: fmt.Sprintf("it is missing or cut off, and had entry %d of shard %d", r.first+uint64(i), id.shard),
				}
			}
		}
	}
	return nil
}
