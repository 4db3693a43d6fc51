package raftlog

import (
	"crypto/rand"
	"encoding/binary"
	"errors"
	"fmt"
	"math"
	"sync/atomic"

	"github.com/flotillakv/flotilla/internal/disk/fsync"
)

// A segment is a file of batches. The file's name contains the segment's number and its salt, which is the random value that each
// of its batches starts with.
type segment struct {
	number uint32
	salt   uint64
	file
	// size is the file's size, which can exceed the data written if the file was reused. It is atomic because readers check it
	// while the writer grows the file.
	size atomic.Int64
	// unreadable is set once the background cleanup (see tidier) has hit a bad sector in this segment. Only the tidier uses
	// this field.
	unreadable bool
}

const segmentNameFormat = "%010d-%016x.log"

func (g *segment) name() string { return fmt.Sprintf(segmentNameFormat, g.number, g.salt) }

// parseSegmentName returns the unopened segment for a file name. ok is false for other files.
func parseSegmentName(name string) (g *segment, ok bool) {
	g = new(segment)
	_, err := fmt.Sscanf(name, segmentNameFormat, &g.number, &g.salt)
	return g, err == nil && g.name() == name
}

// newSegment creates an empty segment. If it is given a spare (released) segment, it reuses that segment's file. The caller
// must sync the directory.
func newSegment(dir directory, number uint32, spare *segment) (*segment, error) {
	var salt [8]byte
	rand.Read(salt[:]) // rand.Read never fails
	g := &segment{number: number, salt: binary.LittleEndian.Uint64(salt[:])}
	if spare == nil {
		return g, g.open(dir)
	}
	g.file = spare.file
	g.size.Store(spare.size.Load())
	if err := dir.rename(spare.name(), g.name()); err != nil {
		return nil, errors.Join(err, spare.Close())
	}
	return g, nil
}

// open opens the segment's file, and creates it if it is missing.
func (g *segment) open(dir directory) error {
	f, size, err := dir.open(g.name())
	g.file = f
	g.size.Store(size)
	return err
}

// read fills a buffer with the data at an offset.
func (g *segment) read(buffer []byte, offset int64) error {
	if n, err := g.ReadAt(buffer, offset); n < len(buffer) {
		return fmt.Errorf("read %s: %w", g.name(), err)
	}
	return nil
}

// readAll returns the whole file with zeros in place of unreadable blocks, and the offsets of those blocks.
func (g *segment) readAll() (content []byte, unreadable []int64, err error) {
	content = make([]byte, g.size.Load())
	if err := g.read(content, 0); !fsync.IsUnreadable(err) {
		return content, nil, err
	}
	for at, size := int64(0), int64(len(content)); at < size; at += blockBytes {
		block := content[at:min(at+blockBytes, size)]
		if err := g.read(block, at); fsync.IsUnreadable(err) {
			clear(block)
			unreadable = append(unreadable, at)
		} else if err != nil {
			return nil, nil, err
		}
	}
	return content, unreadable, nil
}

// write writes a batch at an offset, and returns the offset for the next batch. If the file has to grow, the write is padded
// with zeros to at least the given growth size.
func (g *segment) write(b *batch, offset, grow int64) (next int64, err error) {
	size := wholeBlocks(int64(len(b.bytes)))
	if next = offset + size; next > math.MaxUint32 {
		return 0, fmt.Errorf("write %s: %d bytes more would make it larger than 4 GiB", g.name(), size)
	}
	if next > g.size.Load() {
		size = max(size, grow)
	}
	if _, err := g.WriteAt(b.seal(g.salt, size), offset); err != nil {
		return 0, err
	}
	g.size.Store(max(g.size.Load(), offset+size))
	return next, nil
}

func (g *segment) remove(dir directory) error { return errors.Join(g.Close(), dir.remove(g.name())) }
