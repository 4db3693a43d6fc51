package model

import (
	"maps"
	"slices"

	"google.golang.org/protobuf/proto"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
)

// snapshot is all keys of one revision.
type snapshot map[string]*flotillav1.KeyValue

// Model is one namespace.
type Model struct {
	// Leases is the set of existing lease IDs.
	Leases map[int64]bool
	// Tokens are the fencing tokens of the locks that are held.
	Tokens map[string]uint64
	// KeysMax limits the number of keys, and BytesMax the total size of the keys and their latest values. 0 means unlimited.
	KeysMax, BytesMax int
	// Writable lists the prefixes that the caller may write. nil allows every key.
	Writable []string

	// snapshots and changes are indexed by revision. There is no revision 0, and revision 1 is empty.
	snapshots []snapshot
	changes   [][]string
	compact   uint64
	buckets   map[bucketID]bucket
	// leased is nil if the namespace does not support TTLs.
	leased *Leased
}

// New returns an empty namespace without leases or locks.
func New() *Model {
	return &Model{
		Leases:    map[int64]bool{},
		Tokens:    map[string]uint64{},
		buckets:   map[bucketID]bucket{},
		snapshots: []snapshot{nil, {}},
		changes:   [][]string{nil, nil},
	}
}

// Revision is the namespace's revision.
func (m *Model) Revision() uint64 { return uint64(len(m.snapshots) - 1) }

// CompactRevision is the oldest readable revision, 0 before any compaction.
func (m *Model) CompactRevision() uint64 { return m.compact }

// Keys are the newest versions of all keys, in key order.
func (m *Model) Keys() []*flotillav1.KeyValue {
	return m.newest().inOrder(func(string) bool { return true })
}

// Changes are the keys that a revision wrote or removed, in order.
func (m *Model) Changes(revision uint64) []string { return m.changes[revision] }

// Get is KVService.Get.
func (m *Model) Get(req *flotillav1.GetRequest) (*flotillav1.GetResponse, error) {
	if err := formOfGet(req); err != nil {
		return nil, err
	}
	return m.begin().get(req)
}

// Range models KVService.Range. Only the request's limit bounds the response.
func (m *Model) Range(req *flotillav1.RangeRequest) (*flotillav1.RangeResponse, error) {
	if err := formOfRange(req); err != nil {
		return nil, err
	}
	return m.begin().rangeKeys(req)
}

// Put is KVService.Put.
func (m *Model) Put(req *flotillav1.PutRequest) (*flotillav1.PutResponse, error) {
	if err := formOfPut(req); err != nil {
		return nil, err
	}
	d := m.begin()
	response, err := d.put(req)
	return response, m.end(d, err)
}

// Add is KVService.Add.
func (m *Model) Add(req *flotillav1.AddRequest) (*flotillav1.AddResponse, error) {
	if err := formOfAdd(req); err != nil {
		return nil, err
	}
	d := m.begin()
	response, err := d.add(req)
	return response, m.end(d, err)
}

// Delete is KVService.Delete.
func (m *Model) Delete(req *flotillav1.DeleteRequest) (*flotillav1.DeleteResponse, error) {
	if err := formOfDelete(req); err != nil {
		return nil, err
	}
	d := m.begin()
	response, err := d.delete(req)
	return response, m.end(d, err)
}

// Txn is KVService.Txn.
func (m *Model) Txn(req *flotillav1.TxnRequest) (*flotillav1.TxnResponse, error) {
	if err := formOfTxn(req); err != nil {
		return nil, err
	}
	if writesTwice(req) {
		return nil, &RefusalError{Kind: DuplicateKey}
	}
	d := m.begin()
	if err := d.decide(req); err != nil {
		return nil, err
	}
	response, err := d.txn(req)
	return response, m.end(d, err)
}

// Compact is KVService.Compact.
func (m *Model) Compact(req *flotillav1.CompactRequest) (*flotillav1.CompactResponse, error) {
	revision := req.GetRevision()
	switch {
	case revision == 0:
		return nil, &RefusalError{Kind: Invalid}
	case revision > m.Revision():
		return nil, &RefusalError{Kind: Future, Revision: m.Revision()}
	case revision <= m.compact:
		return nil, &RefusalError{Kind: Compacted, Revision: m.compact}
	}
	m.compact = revision
	return &flotillav1.CompactResponse{Revision: m.Revision(), CompactRevision: m.compact}, nil
}

func (m *Model) newest() snapshot { return m.snapshots[m.Revision()] }

// begin starts a request on a copy of the newest keys.
func (m *Model) begin() *draft {
	return &draft{model: m, buckets: maps.Clone(m.buckets), before: m.newest(), keys: maps.Clone(m.newest()), started: map[int64]lease{}}
}

// end commits a request's changes as a new revision, unless the request was rejected.
func (m *Model) end(d *draft, err error) error {
	if err == nil {
		err = m.quota(d)
	}
	if err == nil {
		m.buckets = d.buckets
	}
	if err == nil && len(d.changes) > 0 {
		m.snapshots = append(m.snapshots, d.keys)
		m.changes = append(m.changes, d.changes)
	}
	if err == nil && m.leased != nil {
		return m.leased.commitTTLs(d)
	}
	return err
}

// quota rejects a request that increases usage and exceeds the quota.
func (m *Model) quota(d *draft) error {
	if m.KeysMax > 0 && len(d.keys) > m.KeysMax && len(d.keys) > len(d.before) {
		return &RefusalError{Kind: KeysQuota}
	}
	if m.BytesMax > 0 && d.keys.bytes() > m.BytesMax && d.keys.bytes() > d.before.bytes() {
		return &RefusalError{Kind: BytesQuota}
	}
	return nil
}

// bytes returns the total size of the keys and values.
func (s snapshot) bytes() (sum int) {
	for key, kv := range s { //tidy:order it is a sum
		sum += len(key) + len(kv.GetValue())
	}
	return sum
}

// inOrder returns copies of the chosen keys, in key order.
func (s snapshot) inOrder(choose func(key string) bool) []*flotillav1.KeyValue {
	var kvs []*flotillav1.KeyValue
	for _, key := range slices.Sorted(maps.Keys(s)) {
		if choose(key) {
			kvs = append(kvs, proto.CloneOf(s[key]))
		}
	}
	return kvs
}
