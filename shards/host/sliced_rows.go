package host

import (
	"github.com/flotillakv/flotilla/shards/machine"
	"github.com/flotillakv/flotilla/shards/mvcc"
	"github.com/flotillakv/flotilla/tenancy"
)

// sliceRows is the number of rows that an export reads between two pauses.
const sliceRows = 64

// slicedRows splits an export into slices, by calling pause after every sliceRows steps of its iterators. One part of an export
// would otherwise occupy a CPU for up to 20 ms.
type slicedRows struct {
	machine.Stored
	pause func() error
	steps int
}

func (s *slicedRows) step() {
	if s.steps++; s.steps%sliceRows == 0 {
		_ = s.pause() // a part is small enough to be finished even if its caller has gone
	}
}

// Rows implements machine.Rows.
func (s *slicedRows) Rows(table machine.Table, ns tenancy.NamespaceID, start, end []byte) machine.RowIterator {
	return &slicedPlain{s.Stored.Rows(table, ns, start, end), s}
}

// AllVersions implements machine.Stored.
func (s *slicedRows) AllVersions(ns tenancy.NamespaceID, key []byte, at mvcc.Revision) mvcc.VersionIterator {
	return &slicedVersions{s.Stored.AllVersions(ns, key, at), s}
}

// Namespace implements machine.Stored.
func (s *slicedRows) Namespace(ns tenancy.NamespaceID) mvcc.Reader {
	return slicedSpace{s.Stored.Namespace(ns), s}
}

type slicedSpace struct {
	mvcc.Reader
	rows *slicedRows
}

// Events implements mvcc.Reader.
func (s slicedSpace) Events(from mvcc.Revision, sub uint32) mvcc.EventIterator {
	return &slicedEvents{s.Reader.Events(from, sub), s.rows}
}

type slicedPlain struct {
	machine.RowIterator
	rows *slicedRows
}

// Next implements machine.RowIterator.
func (s *slicedPlain) Next() bool { s.rows.step(); return s.RowIterator.Next() }

type slicedVersions struct {
	mvcc.VersionIterator
	rows *slicedRows
}

// Next implements mvcc.VersionIterator.
func (s *slicedVersions) Next() bool { s.rows.step(); return s.VersionIterator.Next() }

type slicedEvents struct {
	mvcc.EventIterator
	rows *slicedRows
}

// Next implements mvcc.EventIterator.
func (s *slicedEvents) Next() bool { s.rows.step(); return s.EventIterator.Next() }
