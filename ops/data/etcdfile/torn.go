package etcdfile

import (
	"bufio"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"os"
)

// A file copied while etcd is writing mixes pages from different times. It can look like a valid database and still
// lack keys. A snapshot's checksum detects that. For a file without a checksum, these conditions are checked:
//
//	T1: every revision since the last compaction is present, with no gaps between its changes.
//	T2: every version written since then has its predecessor.
//	T3: no page has a higher revision than the tree.
//
// Compacted data can still be incomplete, so use such a file only if it was not being written during the copy.

func (f *File) torn(revision uint64) error {
	return f.unusable("was copied while etcd was writing to it: data is missing at or before revision %d. %s", revision, asSnapshot)
}

// sequence tracks the position in an ordered scan of all changes (T1).
type sequence struct {
	compacted, revision uint64
	// next is the expected sub-revision.
	next uint32
}

// follows reports whether c is the expected next change. An empty key may skip revisions (see doc.go).
func (s *sequence) follows(c *change) bool {
	if c.revision <= s.compacted {
		return true
	}
	if c.revision != s.revision {
		if c.revision != s.revision+1 && len(c.key) > 0 {
			return false
		}
		s.revision, s.next = c.revision, 0
	}
	s.next++
	return c.sub == s.next-1
}

// lineage maps each key that must have an earlier version to the change that implies it (T2).
type lineage map[fingerprint]change

// precedes is called with changes from newest to oldest, and reports whether c agrees with the later changes.
func (l lineage) precedes(is fingerprint, c *change, compacted uint64) bool {
	later, expected := l[is]
	delete(l, is)
	if !c.deleted && c.version > 1 && c.revision > compacted {
		l[is] = change{revision: c.revision, created: c.created, version: c.version}
	}
	return !expected || later.revision == c.revision || !c.deleted && c.created == later.created && c.version == later.version-1
}

// newest returns the highest revision on any page, including free pages (T3).
func (f *File) newest(pageBytes int, keepAlive func() error) (newest uint64, err error) {
	file, err := os.Open(f.path)
	if err != nil {
		return 0, err
	}
	defer file.Close()
	all := bufio.NewReaderSize(file, readBytes)
	page := make([]byte, pageBytes)
	for number := uint64(0); ; number++ {
		if _, err := io.ReadFull(all, page); errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) {
			return newest, nil
		} else if err != nil {
			return 0, fmt.Errorf("read a database: %w", err)
		}
		newest = max(newest, newestOf(page, number))
		if number%askedEvery == 0 {
			if err := keepAlive(); err != nil {
				return 0, err
			}
			f.progress(number*uint64(pageBytes), uint64(f.bytes), "bytes checked")
		}
	}
}

// newestOf returns the highest revision on a page, or 0. A leaf page has this layout, in native byte order:
//
//	8 B  page number          then for each row:  4 B  flags
//	2 B  flags (2)                                4 B  key offset, relative to this row
//	2 B  row count                                4 B  key length
//	4 B  overflow pages                           4 B  value length
func newestOf(page []byte, number uint64) (newest uint64) {
	const headBytes, leaf = 16, 2
	order := binary.NativeEndian
	if order.Uint64(page) != number || order.Uint16(page[8:]) != leaf {
		return 0
	}
	for row, left := headBytes, order.Uint16(page[10:]); left > 0 && row+headBytes <= len(page); row, left = row+headBytes, left-1 {
		from, size := uint64(row)+uint64(order.Uint32(page[row+4:])), uint64(order.Uint32(page[row+8:]))
		if from+size > uint64(len(page)) {
			break
		}
		if revision, _, ok := decodeRevision(page[from : from+size]); ok && size <= uint64(revisionBytes)+1 {
			newest = max(newest, revision)
		}
	}
	return newest
}
