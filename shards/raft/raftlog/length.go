package raftlog

import (
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/flotillakv/flotilla/internal/disk/fsync"
	"github.com/flotillakv/flotilla/internal/pacing"
	"github.com/flotillakv/flotilla/internal/scheduling/waitlock"
)

// The length file records how much of the log has been synced (J5). It has two slots of one block each. If both slots hold a
// valid position, the greater position applies. Before each sync of the file, later writes switch to the other slot, so a torn
// write never destroys the only valid position.
//
//	slot | segment | offset | checksum |     little endian; the checksum is CRC-32C of the first 12 bytes
//	     | 4 B     | 8 B    | 4 B      |
//
// Release 0.2.0 does not update this file. After a node has been downgraded to that release, the stored position is therefore
// outdated, but it is still a valid lower bound.
const (
	lengthName    = "length"
	lengthSlots   = 2
	positionBytes = 4 + 8

	// lengthSyncDelay is the delay between writing a new position and syncing it. A position must be durable within a second
	// (J5), and this delay leaves most of that second for the sync itself.
	lengthSyncDelay = 250 * time.Millisecond
)

// A position is a byte offset in a segment. The zero value sorts before every real position.
type position struct {
	segment uint32
	offset  int64
}

func (p position) before(other position) bool {
	return cmp.Or(cmp.Compare(p.segment, other.segment), cmp.Compare(p.offset, other.offset)) < 0
}

func (p position) append(b []byte) []byte {
	start := len(b)
	b = binary.LittleEndian.AppendUint32(b, p.segment)
	b = binary.LittleEndian.AppendUint64(b, uint64(p.offset))
	return binary.LittleEndian.AppendUint32(b, checksum(b[start:]))
}

// parseLength returns the position in a length file, or the zero position if no slot is valid.
func parseLength(content []byte) (length position) {
	for at := 0; at+positionBytes+checksumBytes <= len(content); at += blockBytes {
		slot := content[at:]
		p := position{binary.LittleEndian.Uint32(slot), int64(binary.LittleEndian.Uint64(slot[4:]))}
		if checksum(slot[:positionBytes]) == binary.LittleEndian.Uint32(slot[positionBytes:]) && length.before(p) {
			length = p
		}
	}
	return length
}

// readLength reads the length file, which must exist. If the disk cannot read the file, readLength returns the zero position, as
// for a log without a length file.
func readLength(dir directory) (position, error) {
	f, _, err := dir.open(lengthName)
	if err != nil {
		return position{}, err
	}
	content := make([]byte, lengthSlots*blockBytes)
	n, err := f.ReadAt(content, 0)
	if errors.Is(err, io.EOF) || fsync.IsUnreadable(err) {
		err = nil
	}
	return parseLength(content[:n]), errors.Join(err, f.Close())
}

// A lengthFile keeps the length file up to date. Each position is written at once, so it survives a crash of the process.
// It is synced in the background, so a write to the log does not wait for a second sync.
type lengthFile struct {
	file              file
	dirty, quit, done chan struct{}

	mu     waitlock.Mutex // guards the following fields
	slot   int64
	buffer []byte
	failed error
}

// openLength creates or overwrites the length file with the position up to which the log is synced. The caller syncs the
// directory.
func openLength(dir directory, length position) (*lengthFile, error) {
	f, _, err := dir.open(lengthName)
	if err != nil {
		return nil, err
	}
	// Both slots are written now, so that later writes need no free space.
	for slot := range int64(lengthSlots) {
		block := length.append(make([]byte, 0, blockBytes))[:blockBytes]
		if _, err := f.WriteAt(block, slot*blockBytes); err != nil {
			return nil, errors.Join(err, f.Close())
		}
		if err := f.sync(); err != nil {
			return nil, errors.Join(err, f.Close())
		}
	}
	l := &lengthFile{file: f, dirty: make(chan struct{}, 1), quit: make(chan struct{}), done: make(chan struct{})}
	go l.syncChanges()
	return l, nil
}

// set records a position up to which the log is synced. It returns an error if the write fails, or if an earlier background sync
// has failed.
func (l *lengthFile) set(length position) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.failed != nil {
		return l.failed
	}
	l.buffer = length.append(l.buffer[:0])
	if _, err := l.file.WriteAt(l.buffer, l.slot*blockBytes); err != nil {
		return fmt.Errorf("record the length of the Raft log: %w", err)
	}
	select {
	case l.dirty <- struct{}{}:
	default:
	}
	return nil
}

func (l *lengthFile) syncChanges() {
	defer close(l.done)
	for {
		select {
		case <-l.quit:
			return
		case <-l.dirty:
		}
		if !pacing.SleepOrStop(l.quit, lengthSyncDelay) {
			return
		}
		l.sync()
	}
}

func (l *lengthFile) sync() {
	l.mu.Lock()
	l.slot = (l.slot + 1) % lengthSlots
	select {
	case <-l.dirty: // discard a pending request for a sync, because the sync below also covers that write
	default:
	}
	l.mu.Unlock()
	if err := l.file.sync(); err != nil {
		l.mu.Lock()
		l.failed = fmt.Errorf("sync the length of the Raft log: %w", err)
		l.mu.Unlock()
	}
}

// close syncs the last position and closes the file.
func (l *lengthFile) close() error {
	close(l.quit)
	<-l.done
	l.sync()
	return errors.Join(l.failed, l.file.Close())
}
