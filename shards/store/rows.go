package store

import (
	"fmt"

	"github.com/cockroachdb/pebble/v2"

	"github.com/flotillakv/flotilla/shards/machine"
	"github.com/flotillakv/flotilla/tenancy"
)

const tableMax = 0xfe // 0xff is reserved as the upper bound of the last table

// checkPlain returns an error unless a table holds plain rows, which are rows other than key versions and events. Passing any
// other table to the row methods is a programming error.
func checkPlain(table machine.Table) error {
	if table == 0 || table > tableMax || table == machine.TableVersions || table == machine.TableEvents {
		return fmt.Errorf("table %d has no plain rows", table)
	}
	return nil
}

// rowIterator implements RowIterator.
type rowIterator struct{ scan }

func newRowIterator(from scanner, shard uint32, ns tenancy.NamespaceID, table machine.Table, start, end []byte) *rowIterator {
	if err := checkPlain(table); err != nil {
		return &rowIterator{scan{err: err}}
	}
	lower, upper := rangeBounds(shard, ns, table, start, end)
	return &rowIterator{skippingScan(from, noRows, lower, upper, 0, false)}
}

// Next implements RowIterator.
func (r *rowIterator) Next() bool {
	for !r.nextPrefix() {
		if !r.nextSegment() {
			return false
		}
	}
	key := r.it.Key()
	r.reachedLive(key[:splitKey(key)])
	return true
}

// Key implements RowIterator.
func (r *rowIterator) Key() []byte { return rowKey(r.it.Key()) }

// Value implements RowIterator.
func (r *rowIterator) Value() ([]byte, error) { return r.value() }

// findRow looks up an unversioned row by its database key. It returns false if the row does not exist.
func findRow(it *pebble.Iterator, key []byte) (value []byte, ok bool, err error) {
	if !it.SeekPrefixGE(key) {
		return nil, false, it.Error()
	}
	value, err = it.ValueAndErr()
	return value, err == nil, err
}
