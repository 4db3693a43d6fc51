package store

import (
	"errors"
	"fmt"

	"github.com/cockroachdb/pebble/v2"

	"github.com/flotillakv/flotilla/shards/machine"
	"github.com/flotillakv/flotilla/tenancy"
)

// A scanner opens iterators over one consistent state. A nil iterator represents an empty range. Each opened iterator must be
// passed to closeScan.
type scanner interface {
	// prepareScan brings the known spans up to date.
	prepareScan() (*scanState, error)
	openScan(lower, upper []byte) (*pebble.Iterator, error)
	closeScan(it *pebble.Iterator) error
}

// scansKept is the number of idle iterators that are kept for reuse. Creating an iterator costs several times as much as a seek.
const scansKept = 2

// idleScans is a pool of iterators for reuse.
type idleScans []*pebble.Iterator

func (idle *idleScans) take() *pebble.Iterator {
	n := len(*idle)
	if n == 0 {
		return nil
	}
	it := (*idle)[n-1]
	*idle = (*idle)[:n-1]
	return it
}

// put returns an iterator to the pool. It closes the iterator instead if it has failed or the pool is full.
func (idle *idleScans) put(it *pebble.Iterator) error {
	err := it.Error()
	if err != nil || len(*idle) == scansKept {
		return errors.Join(err, it.Close())
	}
	*idle = append(*idle, it)
	return nil
}

func (idle *idleScans) close() error {
	var err error
	for _, it := range *idle {
		err = errors.Join(err, it.Close())
	}
	*idle = (*idle)[:0]
	return err
}

// A scan iterates over the keys in a range. The iterators for rows, versions and events embed it. It starts before the first
// key, so next must be called first.
type scan struct {
	from scanner
	it   *pebble.Iterator // nil if the range is empty, after an error and after Close
	// begun is set once the iterator has been positioned.
	begun bool
	err   error
	skip  skipping
}

// rangeBounds returns the bounds of a table's rows with keys in [start, end). An empty end means no upper bound.
func rangeBounds(shard uint32, ns tenancy.NamespaceID, table machine.Table, start, end []byte) (lower, upper []byte) {
	lower = appendRow(make([]byte, 0, keyBytesMin+len(start)), shard, ns, table, start)
	upper = make([]byte, 0, keyBytesMin+len(end))
	if len(end) == 0 {
		upper = appendTableEnd(upper, shard, ns, table)
	} else {
		upper = appendRow(upper, shard, ns, table, end)
	}
	return lower, upper
}

func boundedScan(from scanner, lower, upper []byte) scan {
	s := scan{from: from}
	if compareKeys(lower, upper) < 0 {
		s.it, s.err = from.openScan(lower, upper)
	}
	return s
}

// next moves to the next key.
func (s *scan) next() bool {
	if s.it == nil {
		return false
	}
	if !s.begun {
		s.begun = true
		return s.it.First()
	}
	return s.it.Next()
}

// nextPrefix is like next, but seeks past the rest of the current prefix, including a row's superseded writes.
func (s *scan) nextPrefix() bool {
	if s.it != nil && s.begun {
		return s.it.NextPrefix()
	}
	return s.next()
}

// fail ends the iteration with an error, which Close returns.
func (s *scan) fail(err error) bool {
	s.err = errors.Join(err, s.release())
	return false
}

func (s *scan) release() error {
	if s.it == nil {
		return nil
	}
	s.shareSpans()
	err := s.from.closeScan(s.it)
	s.it = nil
	return err
}

// Close ends the iteration, and returns the error that stopped it early, if any. It is safe to call twice.
func (s *scan) Close() error {
	s.err = errors.Join(s.err, s.release())
	if s.err != nil {
		return fmt.Errorf("scan: %w", s.err)
	}
	return nil
}

// value returns the value at the iterator's position.
func (s *scan) value() ([]byte, error) {
	if s.it == nil {
		return nil, errNotPositioned
	}
	return s.it.ValueAndErr()
}

var errNotPositioned = errors.New("the iterator is not positioned at a row")
