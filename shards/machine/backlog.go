package machine

import (
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"math"
	"slices"

	"github.com/flotillakv/flotilla/tenancy"
)

// Backlog describes a shard's pending maintenance work.
type Backlog struct {
	// Purges is the number of namespaces with revisions to purge. SinceMS is when that number last rose above 0, in milliseconds
	// since 1970. Both are 0 if there is nothing to purge.
	Purges  int
	SinceMS uint64
	// AgedMS is the earliest cutoff time (before_ms) for which a CompactAged command may find history to compact. It is 0 if
	// no namespace has such history.
	AgedMS uint64
}

// Backlog returns the pending maintenance work as of the entries applied so far.
func (m *Machine) Backlog() (b Backlog) {
	if b.Purges = m.backlog.purges.count(); b.Purges > 0 {
		b.SinceMS = m.backlog.sinceMS
	}
	if m.backlog.oldest != noAge() {
		b.AgedMS = (min(m.backlog.oldest.bucket, math.MaxUint64/AgeBucketMS-1) + 1) * AgeBucketMS
	}
	return b
}

// backlog remembers which rows of TablePurges and TableAges are waiting for maintenance, so that maintenance does not have to
// search for them. Both tables are used as queues, and a scan has to step over deleted rows until LSM compaction removes them. A
// scan from the start of either table would therefore get slower with every row that has been processed and deleted.
type backlog struct {
	// purges holds the keys of TablePurges, and sinceMS is when that table was last empty.
	purges  tenantGroups
	sinceMS uint64
	// oldest is a lower bound for the keys of TableAges, from which scans of that table start. The bound may differ between
	// replicas. That is safe, because a scan finds the same first row from any lower bound.
	oldest age
}

func (m *Machine) loadBacklog(rows Rows) error {
	keys, err := keysIn(rows, TablePurges, shardRows, nil, nil, math.MaxInt)
	if err != nil {
		return err
	}
	for _, key := range keys {
		if len(key) != 8 {
			return errors.New("a purge row is malformed")
		}
		if err := m.addPurge(rows, tenancy.NamespaceID(binary.BigEndian.Uint64(key))); err != nil {
			return err
		}
	}
	m.backlog.oldest = age{}
	_, err = m.backlog.findOldest(rows)
	return err
}

func (m *Machine) addPurge(rows Rows, id tenancy.NamespaceID) error {
	if m.backlog.purges.count() == 0 {
		m.backlog.sinceMS = m.Now()
	}
	return m.addToGroups(rows, &m.backlog.purges, id)
}

// addAge lowers l.oldest to a new row's key if necessary. It must be called for each row that is written to TableAges.
func (l *backlog) addAge(a age) {
	if cmp.Or(cmp.Compare(a.bucket, l.oldest.bucket), cmp.Compare(a.id, l.oldest.id)) < 0 {
		l.oldest = a
	}
}

// findOldest sets l.oldest to the key of the first row of TableAges, and returns that row's value. If the table is empty, it sets
// l.oldest to noAge.
func (l *backlog) findOldest(rows Rows) (value []byte, err error) {
	key, value, ok, err := firstRowFrom(rows, TableAges, l.oldest.key())
	if err != nil {
		return nil, fmt.Errorf("find the oldest age row: %w", err)
	}
	if l.oldest = noAge(); ok {
		l.oldest, err = decodeAge(key)
	}
	return value, err
}

// age is the key of a row of TableAges.
type age struct {
	bucket uint64
	id     tenancy.NamespaceID
}

// noAge returns a key that sorts after all rows of TableAges. It stands for an empty table.
func noAge() age { return age{noBucket, math.MaxUint64} }

func (a age) key() []byte { return AppendAgeKey(make([]byte, 0, 16), a.bucket, a.id) }

var errMalformedAge = errors.New("an age row is malformed")

func decodeAge(key []byte) (age, error) {
	if len(key) != 16 {
		return age{}, errMalformedAge
	}
	return age{binary.BigEndian.Uint64(key), tenancy.NamespaceID(binary.BigEndian.Uint64(key[bucketBytes:]))}, nil
}

// idSet is an ordered set of namespace IDs. It is split into pages, so that an update moves few IDs even in a large set.
type idSet struct {
	pages [][]tenancy.NamespaceID // no page is empty
	count int
}

const idPageMax = 512

// find returns the position of an ID, or where it would be inserted. The set must not be empty.
func (s *idSet) find(id tenancy.NamespaceID) (page, at int, found bool) {
	page, _ = slices.BinarySearchFunc(s.pages[:len(s.pages)-1], id, func(page []tenancy.NamespaceID, id tenancy.NamespaceID) int {
		return cmp.Compare(page[len(page)-1], id)
	})
	at, found = slices.BinarySearch(s.pages[page], id)
	return page, at, found
}

func (s *idSet) add(id tenancy.NamespaceID) {
	if s.count == 0 {
		*s = idSet{pages: [][]tenancy.NamespaceID{{id}}, count: 1}
		return
	}
	page, at, found := s.find(id)
	if found {
		return
	}
	s.count++
	ids := slices.Insert(s.pages[page], at, id)
	s.pages[page] = ids
	if half := len(ids) / 2; len(ids) > idPageMax {
		s.pages = slices.Replace(s.pages, page, page+1, slices.Clone(ids[:half]), slices.Clone(ids[half:]))
	}
}

func (s *idSet) remove(id tenancy.NamespaceID) {
	if s.count == 0 {
		return
	}
	page, at, found := s.find(id)
	if !found {
		return
	}
	s.count--
	if s.pages[page] = slices.Delete(s.pages[page], at, at+1); len(s.pages[page]) == 0 {
		s.pages = slices.Delete(s.pages, page, page+1)
	}
}

// after returns the smallest ID in the set that is greater than id. If there is none, it wraps around and returns the first ID.
// The set must not be empty.
func (s *idSet) after(id tenancy.NamespaceID) tenancy.NamespaceID {
	page, at, found := s.find(id)
	if found {
		at++
	}
	if at < len(s.pages[page]) {
		return s.pages[page][at]
	}
	return s.pages[(page+1)%len(s.pages)][0]
}
