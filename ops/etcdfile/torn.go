package etcdfile

import (
	"bufio"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"os"
)

// A file that is copied while its etcd writes to it has pages of different moments. Each may be whole, and all of them together still look like
// a database, which lacks some keys. A snapshot has a checksum against that. Of a file without one it is seen that
//
//	T1: there is each revision since the last compaction, and no change of it is missing before another one;
//	T2: there is the version before each version that was written since then;
//	T3: no page has a later revision than those that the tree has.
//
// What a compaction has left can still be incomplete, so such a file is only for who knows that it was not written to.

func (f *File) torn(revision uint64) error {
	return f.unusable("was copied while etcd was writing to it: data is missing at or before revision %d. %s", revision, asSnapshot)
}

// sequence is where a look through all changes in their order is (T1).
type sequence struct {
	compacted, revision uint64
	// next is the place of the next change of the revision.
	next uint32
}

// follows reports whether a change is the next one. A revision can be far above the one before if it has no key: see the comment of the package.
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

// lineage has the keys of which an earlier version has to be there (T2), with the change that tells so.
type lineage map[fingerprint]change

// precedes takes the changes of keys from the last one to the first, and reports whether each is what the later ones say.
func (l lineage) precedes(is fingerprint, c *change, compacted uint64) bool {
	later, expected := l[is]
	delete(l, is)
	if !c.deleted && c.version > 1 && c.revision > compacted {
		l[is] = change{revision: c.revision, created: c.created, version: c.version}
	}
	return !expected || later.revision == c.revision || !c.deleted && c.created == later.created && c.version == later.version-1
}

// newest is the newest revision that any page of the file has, also one that is free (T3).
func (f *File) newest(pageBytes int, goOn func() error) (newest uint64, err error) {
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
			if err := goOn(); err != nil {
				return 0, err
			}
			f.progress(number*uint64(pageBytes), uint64(f.bytes), "bytes checked")
		}
	}
}

// newestOf is the newest revision that a page has, 0 if it has none. A page with rows is this, in the byte order of the machine:
//
//	8 B  its number           then for each row:  4 B  flags
//	2 B  2                                        4 B  where its name begins, from here
//	2 B  how many rows                            4 B  how long that is
//	4 B  how many pages more                      4 B  how long the value is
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
