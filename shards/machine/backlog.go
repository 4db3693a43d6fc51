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

// Backlog is what waits for a shard's maintenance.
type Backlog struct {
	// Purges is the number of namespaces with revisions to purge, and SinceMS is when there last
	// was none, in milliseconds since 1970. SinceMS is 0 while there is none.
	Purges  int
	SinceMS uint64
	// AgedMS is the lowest before_ms with which CompactAged may find work; 0 if it finds none with any.
	AgedMS uint64
}

// Backlog returns what waits for maintenance as of the entries applied so far.
func (m *Machine) Backlog() (b Backlog) {
	if b.Purges = m.backlog.purges.count; b.Purges > 0 {
		b.SinceMS = m.backlog.sinceMS
	}
	if m.backlog.oldest != noAge() {
		b.AgedMS = (min(m.backlog.oldest.bucket, math.MaxUint64/AgeBucketMS-1) + 1) * AgeBucketMS
	}
	return b
}

// backlog remembers where maintenance has work. TablePurges and TableAges are queues, and the store steps
// over a removed row for as long as it has not compacted it away. So a search from the beginning of either
// table would cost as much as all the work that was done before.
type backlog struct {
	// purges are the keys of TablePurges, and sinceMS is when it last was empty.
	purges  idSet
	sinceMS uint64
	// oldest is not after any row of TableAges. Replicas may differ in how far before the first one it is.
	oldest age
}

func (l *backlog) load(rows Rows, nowMS uint64) error {
	err := eachRow(rows, TablePurges, shardRows, nil, nil, func(key, _ []byte) error {
		if len(key) != 8 {
			return errors.New("a purge row is malformed")
		}
		l.addPurge(tenancy.NamespaceID(binary.BigEndian.Uint64(key)), nowMS)
		return nil
	})
	if err != nil {
		return err
	}
	l.oldest = age{}
	_, err = l.findOldest(rows)
	return err
}

func (l *backlog) addPurge(id tenancy.NamespaceID, nowMS uint64) {
	if l.purges.count == 0 {
		l.sinceMS = nowMS
	}
	l.purges.add(id)
}

// addAge must be called for each row that is written to TableAges.
func (l *backlog) addAge(a age) {
	if cmp.Or(cmp.Compare(a.bucket, l.oldest.bucket), cmp.Compare(a.id, l.oldest.id)) < 0 {
		l.oldest = a
	}
}

// findOldest moves oldest to the first row of TableAges and returns its value, or to noAge if there is none.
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

// noAge comes after all rows.
func noAge() age { return age{noBucket, math.MaxUint64} }

func (a age) key() []byte { return AppendAgeKey(make([]byte, 0, 16), a.bucket, a.id) }

var errMalformedAge = errors.New("an age row is malformed")

func decodeAge(key []byte) (age, error) {
	if len(key) != 16 {
		return age{}, errMalformedAge
	}
	return age{binary.BigEndian.Uint64(key), tenancy.NamespaceID(binary.BigEndian.Uint64(key[bucketBytes:]))}, nil
}

// idSet is an ordered set of namespaces. It is kept in pages, so that a change moves few ids, however many there are.
type idSet struct {
	pages [][]tenancy.NamespaceID // none is empty
	count int
}

const idPageMax = 512

// find returns where an id is, or belongs. The set must not be empty.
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

// after returns the next id, or the first one if there is no greater one. The set must not be empty.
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
