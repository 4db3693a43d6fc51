package mvcctest

import (
	"cmp"
	"errors"
	"fmt"
	"math"
	"slices"

	"github.com/flotillakv/flotilla/shards/mvcc"
)

// Store is an in-memory mvcc.Writer that enforces the storage contract. It returns an error if a version is stored twice, a
// missing row is deleted, or a write happens while an iterator is open. It also overwrites returned slices once they become
// invalid, so that tests notice any later use.
type Store struct {
	keys     []string // sorted; each has at least one version
	versions map[string][]StoredVersion
	events   []StoredEvent // sorted by revision and sub
	deleted  string        // the record of deletions
	open     int           // the number of open iterators
	lent     []byte        // the slice that was returned last

	calls  int
	failAt int // the number of the call that fails, or 0
}

// StoredVersion is one version of a key as it is stored.
type StoredVersion struct {
	Key      string
	Revision mvcc.Revision
	Value    string
}

// StoredEvent is one event of the history as it is stored.
type StoredEvent struct {
	Revision mvcc.Revision
	Sub      uint32
	Key      string
}

// ErrInjected is returned by the call that FailAt selected.
var ErrInjected = errors.New("injected failure of storage")

// NewStore returns an empty store.
func NewStore() *Store { return &Store{versions: map[string][]StoredVersion{}} }

// FailAt makes the n-th call from now fail, counting from 1. If n is 0, no call fails. A failing iterator ends early, and returns
// the error from Close.
func (s *Store) FailAt(n int) { s.calls, s.failAt = 0, n }

// Failed reports whether a call has failed because of FailAt.
func (s *Store) Failed() bool { return s.failAt > 0 && s.calls >= s.failAt }

// Contents returns all stored versions, sorted by key and revision, and all events in order.
func (s *Store) Contents() ([]StoredVersion, []StoredEvent) {
	var versions []StoredVersion
	for _, key := range s.keys {
		versions = append(versions, s.versions[key]...)
	}
	return versions, slices.Clone(s.events)
}

// Version implements mvcc.Reader.
func (s *Store) Version(key []byte, at mvcc.Revision) (mvcc.Revision, []byte, bool, error) {
	if err := s.call(); err != nil {
		return 0, nil, false, err
	}
	v, ok := newest(s.versions[string(key)], at)
	if !ok {
		return 0, nil, false, nil
	}
	return v.Revision, lend(&s.lent, v.Value), true, nil
}

// VersionSize implements mvcc.Reader.
func (s *Store) VersionSize(key []byte, at mvcc.Revision) (mvcc.Revision, int, bool, error) {
	rev, stored, ok, err := s.Version(key, at)
	return rev, len(stored), ok, err
}

// Head implements mvcc.Writer.
func (s *Store) Head(key []byte) (mvcc.Head, error) {
	if err := s.call(); err != nil {
		return mvcc.Head{}, err
	}
	v, ok := newest(s.versions[string(key)], math.MaxUint64)
	if !ok {
		return mvcc.Head{}, nil
	}
	return mvcc.HeadOf(v.Revision, []byte(v.Value))
}

// Versions implements mvcc.Reader.
func (s *Store) Versions(start, end []byte, at mvcc.Revision, descending bool) mvcc.VersionIterator {
	low, _ := slices.BinarySearch(s.keys, string(start))
	high := len(s.keys)
	if len(end) > 0 {
		high, _ = slices.BinarySearch(s.keys, string(end))
	}
	s.open++
	it := &versionIterator{store: s, at: at, keys: s.keys[low:max(low, high)], descending: descending}
	it.err = s.call()
	return it
}

// LiveVersions implements mvcc.Reader.
func (s *Store) LiveVersions(start, end []byte, at mvcc.Revision, descending bool) mvcc.VersionIterator {
	return s.Versions(start, end, at, descending)
}

// KeyHistory implements mvcc.Reader.
func (s *Store) KeyHistory(key []byte, from mvcc.Revision) mvcc.VersionIterator {
	versions := s.versions[string(key)]
	first, _ := findVersion(versions, from)
	s.open++
	return &keyHistory{versionIterator{store: s, err: s.call()}, versions[first:]}
}

// Events implements mvcc.Reader.
func (s *Store) Events(from mvcc.Revision, sub uint32) mvcc.EventIterator {
	i, _ := s.findEvent(from, sub)
	s.open++
	return &eventIterator{store: s, events: s.events[i:], err: s.call()}
}

// Deletions implements mvcc.Reader.
func (s *Store) Deletions() ([]byte, error) {
	if err := s.call(); err != nil || s.deleted == "" {
		return nil, err
	}
	return lend(&s.lent, s.deleted), nil
}

// SetDeletions implements mvcc.Writer.
func (s *Store) SetDeletions(record []byte) error {
	if err := s.write(); err != nil {
		return err
	}
	s.deleted = string(record)
	return nil
}

// PutVersion implements mvcc.Writer.
func (s *Store) PutVersion(key []byte, rev mvcc.Revision, value []byte) error {
	if err := s.write(); err != nil {
		return err
	}
	k := string(key)
	versions := s.versions[k]
	if len(versions) == 0 {
		i, _ := slices.BinarySearch(s.keys, k)
		s.keys = slices.Insert(s.keys, i, k)
	}
	i, found := findVersion(versions, rev)
	if found {
		return fmt.Errorf("version %q@%d is stored twice", k, rev)
	}
	s.versions[k] = slices.Insert(versions, i, StoredVersion{Key: k, Revision: rev, Value: string(value)})
	return nil
}

// DeleteVersion implements mvcc.Writer.
func (s *Store) DeleteVersion(key []byte, rev mvcc.Revision, _ int) error {
	if err := s.write(); err != nil {
		return err
	}
	k := string(key)
	i, found := findVersion(s.versions[k], rev)
	if !found {
		return fmt.Errorf("version %q@%d is removed and was not there", k, rev)
	}
	s.versions[k] = slices.Delete(s.versions[k], i, i+1)
	if len(s.versions[k]) == 0 {
		delete(s.versions, k)
		place, _ := slices.BinarySearch(s.keys, k)
		s.keys = slices.Delete(s.keys, place, place+1)
	}
	return nil
}

// PutEvent implements mvcc.Writer.
func (s *Store) PutEvent(rev mvcc.Revision, sub uint32, key []byte) error {
	if err := s.write(); err != nil {
		return err
	}
	i, found := s.findEvent(rev, sub)
	if found {
		return fmt.Errorf("event %d of revision %d is stored twice", sub, rev)
	}
	s.events = slices.Insert(s.events, i, StoredEvent{Revision: rev, Sub: sub, Key: string(key)})
	return nil
}

// DeleteEvent implements mvcc.Writer.
func (s *Store) DeleteEvent(rev mvcc.Revision, sub uint32) error {
	if err := s.write(); err != nil {
		return err
	}
	i, found := s.findEvent(rev, sub)
	if !found {
		return fmt.Errorf("event %d of revision %d is removed and was not there", sub, rev)
	}
	s.events = slices.Delete(s.events, i, i+1)
	return nil
}

// Cached implements mvcc.Writer. The store has no cache.
func (*Store) Cached([]byte) (mvcc.Revision, []byte, bool) { return 0, nil, false }

// Prefetch implements mvcc.Writer.
func (*Store) Prefetch([]byte) {}

// Reserve implements mvcc.Writer.
func (*Store) Reserve(_, _, _ int) error { return nil }

// NoteGarbage implements mvcc.Writer.
func (*Store) NoteGarbage(int) {}

// call counts a call and injects the selected failure. It also overwrites the slice that the previous call returned.
func (s *Store) call() error {
	spoil(s.lent)
	if s.calls++; s.calls == s.failAt {
		return ErrInjected
	}
	return nil
}

func (s *Store) write() error {
	if s.open > 0 {
		return errors.New("a write while an iterator is open")
	}
	return s.call()
}

// lend copies stored data into a buffer that the next call overwrites.
func lend(buffer *[]byte, stored string) []byte {
	spoil(*buffer)
	*buffer = append((*buffer)[:0], stored...)
	return *buffer
}

func spoil(b []byte) {
	for done := copy(b, "\xee"); done < len(b); { // doubling the filled part is much faster than a byte loop for large values
		done += copy(b[done:], b[:done])
	}
}

func newest(versions []StoredVersion, at mvcc.Revision) (StoredVersion, bool) {
	i, found := findVersion(versions, at)
	if found {
		return versions[i], true
	}
	if i == 0 {
		return StoredVersion{}, false
	}
	return versions[i-1], true
}

func findVersion(versions []StoredVersion, rev mvcc.Revision) (int, bool) {
	return slices.BinarySearchFunc(versions, rev, func(v StoredVersion, rev mvcc.Revision) int {
		return cmp.Compare(v.Revision, rev)
	})
}

func (s *Store) findEvent(rev mvcc.Revision, sub uint32) (int, bool) {
	return slices.BinarySearchFunc(s.events, StoredEvent{Revision: rev, Sub: sub}, func(a, b StoredEvent) int {
		return cmp.Or(cmp.Compare(a.Revision, b.Revision), cmp.Compare(a.Sub, b.Sub))
	})
}
