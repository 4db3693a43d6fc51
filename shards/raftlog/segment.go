package raftlog

import (
	"crypto/rand"
	"encoding/binary"
	"errors"
	"fmt"
	"math"
	"sync/atomic"

	"github.com/flotillakv/flotilla/internal/fsync"
)

// A segment is a file of batches. Its name has its number and its salt.
type segment struct {
	number uint32
	salt   uint64
	file
	// size is that of the file, which may be more than was written in this use of it. Readers check it while the writer grows the file.
	size atomic.Int64
	// unreadable is set once the tidier has hit a bad sector. Only the tidier uses it.
	unreadable bool
}

const segmentNameFormat = "%010d-%016x.log"

func (g *segment) name() string { return fmt.Sprintf(segmentNameFormat, g.number, g.salt) }

// parseSegmentName returns the segment of a name, not yet opened; ok is false for other files.
func parseSegmentName(name string) (g *segment, ok bool) {
	g = new(segment)
	_, err := fmt.Sscanf(name, segmentNameFormat, &g.number, &g.salt)
	return g, err == nil && g.name() == name
}

// newSegment makes one that has no batch, of a file that was given up if there is one. Its name is not durable yet.
func newSegment(dir directory, number uint32, spare *segment) (*segment, error) {
	var salt [8]byte
	rand.Read(salt[:]) // it never fails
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

// open opens the segment's file, which is created if it is missing.
func (g *segment) open(dir directory) error {
	f, size, err := dir.open(g.name())
	g.file = f
	g.size.Store(size)
	return err
}

// read fills a buffer from an offset on.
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

// write writes a batch at an offset, and returns where the next one belongs. If the file grows, it does by grow bytes at least.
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
