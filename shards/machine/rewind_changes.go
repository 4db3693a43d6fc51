package machine

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"slices"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards/mvcc"
	"github.com/flotillakv/flotilla/shards/procedure"
	"github.com/flotillakv/flotilla/tenancy"
)

// A namespace can have too many leased keys to compare them all while its callers wait. A rewind therefore compares them once while
// the namespace is served, and then reads the history to find the keys that it must compare again. A position in the history is:
//
//	revision (8 B) | index within the revision (4 B)

const (
	historyPositionBytes = 12
	// changesPageCost limits the total cost of the events in one page of changed keys. See issuedPageCost.
	changesPageCost = 1000
)

func historyPosition(revision mvcc.Revision, sub uint32) []byte {
	return binary.BigEndian.AppendUint32(binary.BigEndian.AppendUint64(nil, uint64(revision)), sub)
}

// listChanges returns a page of the keys that have changed since a position.
func listChanges(history mvcc.Reader, state mvcc.State, from []byte) (*internalv1.ExportNamespaceResponse, error) {
	response := &internalv1.ExportNamespaceResponse{To: historyPosition(state.Revision+1, 0)}
	if len(from) == 0 {
		return response, nil
	}
	if len(from) != historyPositionBytes {
		return nil, &mvcc.InvalidError{Field: "from", Message: "is not a position that an export returned"}
	}
	revision, sub := mvcc.Revision(binary.BigEndian.Uint64(from)), binary.BigEndian.Uint32(from[8:])
	if revision <= state.CompactRevision {
		return &internalv1.ExportNamespaceResponse{}, nil
	}
	it := history.Events(revision, sub)
	for left := changesPageCost; it.Next(); {
		if left <= 0 {
			response.To, response.More = historyPosition(it.Revision(), it.Sub()), true
			break
		}
		left -= 1 + len(it.Key())/costBytes
		response.ChangedKeys = append(response.ChangedKeys, bytes.Clone(it.Key()))
	}
	if err := it.Close(); err != nil {
		return nil, fmt.Errorf("list the changed keys: %w", err)
	}
	slices.SortFunc(response.GetChangedKeys(), bytes.Compare)
	response.ChangedKeys = slices.CompactFunc(response.GetChangedKeys(), bytes.Equal)
	return response, nil
}

// selectRows limits a page to the rows that describe the keys and leases in a request.
func (p *issuedPage) selectRows(state mvcc.State, req *internalv1.ExportNamespace) {
	p.selected = make(map[Table][][]byte)
	add := func(table Table, key []byte) {
		if _, ok, err := p.from.Row(table, p.id, key); err != nil {
			procedure.Fail(err)
		} else if ok {
			p.selected[table] = append(p.selected[table], key)
		}
	}
	leases := slices.Clone(req.GetOnlyLeases())
	for _, key := range req.GetOnlyKeys() {
		one := &flotillav1.RangeRequest{Keys: &flotillav1.KeyRange{Start: key, End: append(slices.Clip(key), 0)}, KeysOnly: true}
		found, err := mvcc.Range(p.from.Namespace(p.id), &state, one, mvcc.ReadLimits{})
		if err != nil {
			procedure.Fail(err)
		}
		if kvs := found.GetKvs(); len(kvs) > 0 && kvs[0].GetLease() != 0 {
			add(TableLeaseKeys, appendAttachedKey(nil, kvs[0].GetLease(), key))
			leases = append(leases, kvs[0].GetLease())
		}
	}
	slices.SortFunc(p.selected[TableLeaseKeys], bytes.Compare)
	slices.Sort(leases)
	for _, id := range slices.Compact(leases) {
		add(TableKeyLeases, binary.BigEndian.AppendUint64([]byte{keyLeaseRows}, uint64(id)))
	}
}

// rowKeys iterates over the keys of a table's rows.
type rowKeys interface {
	Next() bool
	Key() []byte
	Close() error
}

// rows visits the rows in [start, end) that the page may list.
func (p *issuedPage) rows(table Table, of tenancy.NamespaceID, start, end []byte) rowKeys {
	if p.selected == nil {
		return p.from.Rows(table, of, start, end)
	}
	first, _ := slices.BinarySearchFunc(p.selected[table], start, bytes.Compare)
	return &selectedKeys{rest: p.selected[table][first:]}
}

type selectedKeys struct {
	key  []byte
	rest [][]byte
}

func (s *selectedKeys) Next() bool {
	if len(s.rest) == 0 {
		return false
	}
	s.key, s.rest = s.rest[0], s.rest[1:]
	return true
}

func (s *selectedKeys) Key() []byte  { return s.key }
func (s *selectedKeys) Close() error { return nil }

// KeyLeasesIn returns the IDs of the leases of keys with a TTL in a page of issued rows.
func KeyLeasesIn(rows []*internalv1.IssuedRow) (ids []int64) {
	for _, row := range rows {
		if key := row.GetKey(); len(key) == 1+leaseIDBytes && key[0] == issuedKeyLease {
			ids = append(ids, int64(binary.BigEndian.Uint64(key[1:])))
		}
	}
	return ids
}
